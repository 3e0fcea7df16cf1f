//! The reason codes of MQTT 5.

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reason(pub u8);

#[allow(missing_docs)]
impl Reason {
    pub const SUCCESS: Self = Self(0);
    pub const NO_SUBSCRIPTION: Self = Self(0x11);
    pub const UNSPECIFIED: Self = Self(0x80);
    pub const MALFORMED: Self = Self(0x81);
    pub const PROTOCOL_ERROR: Self = Self(0x82);
    pub const IMPLEMENTATION: Self = Self(0x83);
    pub const BAD_CLIENT_ID: Self = Self(0x85);
    pub const BAD_CREDENTIALS: Self = Self(0x86);
    pub const NOT_AUTHORIZED: Self = Self(0x87);
    pub const UNAVAILABLE: Self = Self(0x88);
    pub const BUSY: Self = Self(0x89);
    pub const SHUTTING_DOWN: Self = Self(0x8b);
    pub const BAD_AUTH_METHOD: Self = Self(0x8c);
    pub const KEEP_ALIVE_TIMEOUT: Self = Self(0x8d);
    pub const TAKEN_OVER: Self = Self(0x8e);
    pub const BAD_FILTER: Self = Self(0x8f);
    pub const BAD_TOPIC: Self = Self(0x90);
    pub const UNKNOWN_IDENTIFIER: Self = Self(0x92);
    pub const RECEIVE_MAXIMUM: Self = Self(0x93);
    pub const BAD_ALIAS: Self = Self(0x94);
    pub const TOO_LARGE: Self = Self(0x95);
    pub const QUOTA: Self = Self(0x97);
    pub const ADMINISTRATIVE: Self = Self(0x98);
    pub const QOS_UNSUPPORTED: Self = Self(0x9b);
    pub const USE_ANOTHER_SERVER: Self = Self(0x9c);
    pub const CONNECTION_RATE: Self = Self(0x9f);
    pub const MAXIMUM_CONNECT_TIME: Self = Self(0xa0);

    /// Whether the operation has failed.
    pub fn is_error(self) -> bool {
        self.0 >= 0x80
    }
}
