//! Decodes a client's DISCONNECT.

use super::{Fields, Malformed, Place, Property, Reason};

/// A DISCONNECT packet. That of MQTT 3.1.1 is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disconnect {
    /// Only success cancels the will.
    pub reason: Reason,
    /// Replaces the interval of the CONNECT.
    pub session_expiry_s: Option<u32>,
}

impl Disconnect {
    /// Reads a packet's body.
    ///
    /// # Errors
    /// If the packet is malformed.
    pub fn read(body: &[u8]) -> Result<Self, Malformed> {
        let known = [0, 4, 0x80, 0x81, 0x82, 0x83, 0x90, 0x93, 0x94, 0x95, 0x96, 0x97, 0x98, 0x99];
        let (reason, properties) = Fields::new(body).outcome(&known, Place::Disconnect)?;
        let session_expiry_s = properties.iter().find_map(|property| match property {
            Property::SessionExpiry(seconds) => Some(seconds),
            _ => None,
        });
        Ok(Self { reason, session_expiry_s })
    }
}
