//! The policies of streams and consumers, with their names in JSON.

use crate::base::text::quote;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// Declares a policy: its values with their names in JSON, aliases, and the error for an unknown
/// name. Names are case-sensitive unless `any_case` is given.
macro_rules! choice {
    (
        $(#[$doc:meta])*
        $name:ident, refused $refusal:expr $(, $case:ident)?; {
            $($(#[$variant_doc:meta])* $variant:ident = $text:literal $(| $other:literal)*,)+
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl $name {
            /// The name in JSON.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                }
            }

            fn from_name(text: &str) -> Option<Self> {
                $(let folded = choice!(@$case text); let text = folded.as_str();)?
                match text {
                    $($text $(| $other)* => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let value = Value::deserialize(deserializer)?;
                let refusal: fn(&Value) -> String = $refusal;
                let known = value.as_str().and_then(Self::from_name);
                known.ok_or_else(|| D::Error::custom(refusal(&value)))
            }
        }
    };
    (@any_case $text:ident) => { $text.to_ascii_lowercase() };
}

/// Upstream's error for an unknown policy. It quotes the raw JSON, so a string is quoted twice.
fn not_unmarshalled(value: &Value) -> String {
    format!("can not unmarshal {}", quote(value.to_string().as_bytes()))
}

fn unknown_compression(value: &Value) -> String {
    let kind = match value {
        Value::Null | Value::String(_) => return "unknown compression algorithm".to_owned(),
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    format!("json: cannot unmarshal {kind} into Go value of type string")
}

choice! {
    /// When a stream removes messages.
    RetentionPolicy, refused not_unmarshalled; {
        /// Only when a limit is reached.
        #[default]
        Limits = "limits",
        /// Once every consumer has acknowledged them.
        Interest = "interest",
        /// Once one consumer has acknowledged them.
        WorkQueue = "workqueue",
    }
}

choice! {
    /// What happens when a limit is reached.
    DiscardPolicy, refused not_unmarshalled, any_case; {
        /// The oldest messages are removed.
        #[default]
        Old = "old",
        /// New messages are refused.
        New = "new",
    }
}

choice! {
    /// Where messages are kept.
    StorageType, refused not_unmarshalled; {
        /// On disk.
        #[default]
        File = "file",
        /// In memory.
        Memory = "memory",
    }
}

choice! {
    /// How blocks are compressed.
    StoreCompression, refused unknown_compression; {
        /// No compression.
        #[default]
        None = "none",
        /// S2.
        S2 = "s2",
    }
}

choice! {
    /// When a publish is acknowledged.
    PersistMode, refused not_unmarshalled; {
        /// Acknowledge a message after it was written.
        #[default]
        Default = "default" | "",
        /// Acknowledge without waiting for the write; a killed server loses unwritten messages.
        Async = "async",
    }
}

choice! {
    /// Which messages have to be acknowledged.
    AckPolicy, refused not_unmarshalled; {
        /// No acks are required.
        #[default]
        None = "none",
        /// An acknowledgement also covers all earlier messages.
        All = "all",
        /// Every message needs its own ack.
        Explicit = "explicit",
        /// Flow control replies acknowledge all earlier messages.
        FlowControl = "flow_control",
    }
}

choice! {
    /// How fast stored messages are delivered.
    ReplayPolicy, refused not_unmarshalled; {
        /// As fast as possible.
        #[default]
        Instant = "instant",
        /// With the original intervals between messages.
        Original = "original",
    }
}

choice! {
    /// Where a consumer begins.
    DeliverPolicy, refused not_unmarshalled; {
        /// At the first message.
        #[default]
        All = "all" | "undefined",
        /// At the last message.
        Last = "last",
        /// After the last message.
        New = "new",
        /// At `opt_start_seq`.
        ByStartSequence = "by_start_sequence",
        /// At `opt_start_time`.
        ByStartTime = "by_start_time",
        /// With the last message of each subject.
        LastPerSubject = "last_per_subject",
    }
}

choice! {
    /// Whether a request may create a consumer, update one, or both.
    ConsumerAction, refused |value| format!("unknown consumer action: {value}"); {
        /// Create the consumer, or update it if it exists.
        #[default]
        CreateOrUpdate = "",
        /// Create a consumer; an existing one must have the same configuration.
        Create = "create",
        /// Update an existing consumer.
        Update = "update",
    }
}

choice! {
    /// How a pull consumer chooses among waiting clients.
    PriorityPolicy, refused |value| format!("unknown priority policy: {value}"); {
        /// No client is preferred.
        #[default]
        None = "none",
        /// Requests with thresholds are served only while the backlog exceeds them.
        Overflow = "overflow",
        /// One client gets the messages while the others stand by.
        PinnedClient = "pinned_client",
        /// Requests with the lowest priority number are served first.
        Prioritized = "prioritized",
    }
}
