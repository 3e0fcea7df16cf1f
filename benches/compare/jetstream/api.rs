//! Requests to JetStream's API.

use std::time::Duration;

use serde_json::Value;

use crate::Result;
use crate::client::{Client, Request, document};
use crate::conn::Target;

/// Requests of [`Api::all`] that await their answer at most.
const IN_FLIGHT: usize = 64;

/// A connection that asks and waits.
pub struct Api {
    pub client: Client,
}

impl Api {
    pub fn connect(target: &Target) -> Result<Api> {
        Ok(Api { client: Client::connect(target)? })
    }

    /// Gives up on an answer after this time.
    pub fn set_patience(&self, patience: Duration) -> Result<()> {
        self.client.set_patience(patience)
    }

    /// Sends a request to `$JS.API.<subject>`; an answer with an error is an error.
    pub fn request(&mut self, subject: &str, body: &Value) -> Result<Value> {
        self.client.ask(&Request::api(subject, body))
    }

    /// Sends many requests, some of them at a time.
    pub fn all(&mut self, requests: impl Iterator<Item = (String, Value)>) -> Result<()> {
        let requests = requests.map(|(subject, body)| Request::api(&subject, &body));
        self.client.ask_all(IN_FLIGHT, requests, |_, answer| document(answer).map(drop))
    }
}
