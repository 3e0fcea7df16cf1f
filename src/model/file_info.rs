//! The content of `meta.inf`: a few fields such as the creation time, then the configuration. Go:
//! `server/filestore.go`.

use super::{ConsumerConfig, StreamConfig, Time};
use crate::base::json::{self, DecodeError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// `meta.inf` of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FileStreamInfo {
    /// When the stream was created.
    #[serde(rename = "Created")]
    pub created: Time,
    /// Its configuration.
    #[serde(flatten)]
    pub config: StreamConfig,
}

/// `meta.inf` of a consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FileConsumerInfo {
    /// When the consumer was created.
    #[serde(rename = "Created")]
    pub created: Time,
    /// The consumer's name, which the configuration may omit.
    #[serde(rename = "Name")]
    pub name: String,
    /// Its configuration.
    #[serde(flatten)]
    pub config: ConsumerConfig,
}

/// The fields in front of the configuration.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Head {
    created: Time,
    name: String,
}

impl FileStreamInfo {
    /// Encodes the content of `meta.inf`.
    pub fn encode(&self) -> Vec<u8> {
        json::compact(self)
    }

    /// Decodes the content of `meta.inf`.
    ///
    /// # Errors
    /// If the bytes are not JSON, or a field has the wrong type.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (head, config) = split(bytes, &["Created"])?;
        Ok(Self { created: head.created, config })
    }
}

impl FileConsumerInfo {
    /// A field that upstream's server does not know. It keeps the stream offline then, and logs this name.
    pub const FENCE: &str = "run nats-server store export first";

    /// Like [`Self::encode`], with [`Self::FENCE`].
    pub fn encode_fenced(&self) -> Vec<u8> {
        [format!("{{\"{}\":true,", Self::FENCE).as_bytes(), &self.encode()[1..]].concat()
    }

    /// Whether the content of `meta.inf` has [`Self::FENCE`].
    pub fn has_fence(bytes: &[u8]) -> bool {
        json::members(bytes).is_some_and(|all| all.iter().any(|(key, _)| key == Self::FENCE))
    }

    /// Encodes the content of `meta.inf`.
    pub fn encode(&self) -> Vec<u8> {
        json::compact(self)
    }

    /// Decodes the content of `meta.inf`.
    ///
    /// # Errors
    /// If the bytes are not JSON, or a field has the wrong type.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (head, config) = split(bytes, &["Created", "Name"])?;
        Ok(Self { created: head.created, name: head.name, config })
    }
}

/// Decodes the fields listed in `head` as [`Head`] and the rest as the configuration. The split is
/// case-sensitive, to tell `Name` from the configuration's `name`.
fn split<T: DeserializeOwned>(bytes: &[u8], head: &[&str]) -> Result<(Head, T), DecodeError> {
    let Some(members) = json::check(bytes).ok().and_then(|()| json::members(bytes)) else {
        // What is no object gets the reader's verdict.
        return Ok((json::from_slice(bytes)?, json::from_slice(bytes)?));
    };
    let object = |is_head: bool| {
        let own = members.iter().filter(|(key, _)| head.contains(&key.as_str()) == is_head);
        let own: Vec<_> =
            own.map(|(key, value)| [&json::compact(key)[..], b":", value].concat()).collect();
        [&b"{"[..], &own.join(&b','), b"}"].concat()
    };
    Ok((json::from_slice(&object(true))?, json::from_slice(&object(false))?))
}
