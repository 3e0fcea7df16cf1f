//! The fields that packets consist of.

use super::Malformed;

/// The fields of a packet that are not read yet. Errors name the field.
pub(super) struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn new(body: &'a [u8]) -> Self {
        Self(body)
    }

    /// Everything that is left.
    pub(super) fn rest(self) -> &'a [u8] {
        self.0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn byte(&mut self, field: &'static str) -> Result<u8, Malformed> {
        let (byte, rest) = self.0.split_first().ok_or(Malformed::Missing(field))?;
        self.0 = rest;
        Ok(*byte)
    }

    pub(super) fn number(&mut self, field: &'static str) -> Result<u16, Malformed> {
        let (number, rest) = self.0.split_first_chunk().ok_or(Malformed::Cut(field))?;
        self.0 = rest;
        Ok(u16::from_be_bytes(*number))
    }

    /// Reads a length-prefixed string or binary field.
    pub(super) fn bytes(&mut self, field: &'static str) -> Result<&'a [u8], Malformed> {
        let len = usize::from(self.number(field)?);
        let (bytes, rest) = self.0.split_at_checked(len).ok_or(Malformed::Cut(field))?;
        self.0 = rest;
        Ok(bytes)
    }

    /// Reads a packet identifier, which must not be 0.
    pub(super) fn identifier(&mut self) -> Result<u16, Malformed> {
        match self.number("packet identifier")? {
            0 => Err(Malformed::Identifier),
            identifier => Ok(identifier),
        }
    }
}

/// Validates an MQTT string: UTF-8 without NUL.
pub(super) fn text<'a>(bytes: &'a [u8], field: &'static str) -> Result<&'a str, Malformed> {
    let text =
        std::str::from_utf8(bytes).map_err(|_| Malformed::Utf8 { field, text: bytes.to_vec() })?;
    match text.contains('\0') {
        true => Err(Malformed::Null { field, text: bytes.to_vec() }),
        false => Ok(text),
    }
}

/// Appends a length-prefixed string. Callers pass a subject or a field of another packet, so the
/// length fits in 16 bits.
pub(super) fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let len = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    out.extend_from_slice(&len.to_be_bytes());
    out.extend_from_slice(&bytes[..usize::from(len)]);
}
