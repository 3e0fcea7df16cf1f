//! The fields that packets consist of.

use super::packet::{length, length_size};
use super::{Malformed, Place, Properties, Reason, Version};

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

    pub(super) fn array<const N: usize>(
        &mut self,
        field: &'static str,
    ) -> Result<[u8; N], Malformed> {
        let (array, rest) = self.0.split_first_chunk().ok_or(Malformed::Cut(field))?;
        self.0 = rest;
        Ok(*array)
    }

    pub(super) fn number(&mut self, field: &'static str) -> Result<u16, Malformed> {
        self.array(field).map(u16::from_be_bytes)
    }

    /// Reads a variable byte integer, which must have its shortest form.
    pub(super) fn varint(&mut self, field: &'static str) -> Result<u32, Malformed> {
        let (value, size) = length(self.0)?.ok_or(Malformed::Cut(field))?;
        self.0 = &self.0[size..];
        if size == length_size(value) { Ok(value as u32) } else { Err(Malformed::Length) }
    }

    pub(super) fn take(&mut self, len: usize, field: &'static str) -> Result<&'a [u8], Malformed> {
        let (bytes, rest) = self.0.split_at_checked(len).ok_or(Malformed::Cut(field))?;
        self.0 = rest;
        Ok(bytes)
    }

    /// Reads a length-prefixed string or binary field.
    pub(super) fn bytes(&mut self, field: &'static str) -> Result<&'a [u8], Malformed> {
        let len = self.number(field)?;
        self.take(len.into(), field)
    }

    /// Reads the properties, if the version has them.
    #[inline]
    pub(super) fn properties(
        &mut self,
        version: Version,
        place: Place,
    ) -> Result<Option<Properties<'a>>, Malformed> {
        match (version, self.0) {
            (Version::V3, _) => Ok(None),
            // Most messages have none.
            (Version::V5, [0, rest @ ..]) => {
                self.0 = rest;
                Ok(Some(Properties::default()))
            }
            (Version::V5, _) => Properties::read(self, place).map(Some),
        }
    }

    /// Reads the reason code and the properties that end a packet. Both may be left out.
    #[inline]
    pub(super) fn outcome(
        mut self,
        known: &[u8],
        place: Place,
    ) -> Result<(Reason, Properties<'a>), Malformed> {
        let code = if self.is_empty() { 0 } else { self.byte("reason code")? };
        if !known.contains(&code) {
            return Err(Malformed::ReasonCode(code));
        }
        let properties = match self.is_empty() {
            true => Properties::default(),
            false => Properties::read(&mut self, place)?,
        };
        self.end().map(|()| (Reason(code), properties))
    }

    /// Checks that nothing is left.
    pub(super) fn end(self) -> Result<(), Malformed> {
        if self.is_empty() { Ok(()) } else { Err(Malformed::Trailing(self.0.len())) }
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
