//! MQTT clients are bound by the same permissions and limits as others.
