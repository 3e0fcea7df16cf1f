//! The trait of stores for a consumer's state. Go: `server/store.go` `ConsumerStore`.

use super::codec;
use super::core::ConsumerCore;
use crate::model::ConsumerConfig;
use crate::store::stream::StoreError;

/// Stores the state of a consumer.
pub trait ConsumerStore: Send {
    /// The state, with the configuration that interprets it.
    fn core(&self) -> Result<&ConsumerCore, StoreError>;
    /// Applies `transition` to the state, and keeps the result if it succeeds.
    fn change(
        &mut self,
        transition: &mut dyn FnMut(&mut ConsumerCore) -> Result<(), StoreError>,
    ) -> Result<(), StoreError>;
    /// Whether the consumer has a state to continue from.
    fn has_state(&self) -> bool {
        self.core().is_ok_and(ConsumerCore::has_state)
    }
    /// The state in the encoding of files and replicas; times are counted back from `now_ns`.
    fn encoded_state(&self, now_ns: i64) -> Result<Vec<u8>, StoreError> {
        Ok(codec::encode(self.core()?.state(), now_ns))
    }
    /// Closes the store; durable data stays.
    fn stop(&mut self) -> Result<(), StoreError>;
    /// Closes the store and deletes its data.
    fn delete(&mut self) -> Result<(), StoreError>;
}

/// Keeps a consumer's state in memory; `None` after it was stopped.
#[derive(Debug)]
pub struct MemoryConsumerStore(Option<ConsumerCore>);

impl MemoryConsumerStore {
    /// The store of a consumer that has delivered nothing.
    pub fn new(config: &ConsumerConfig) -> Self {
        Self(Some(ConsumerCore::new(config)))
    }
}

impl ConsumerStore for MemoryConsumerStore {
    fn core(&self) -> Result<&ConsumerCore, StoreError> {
        self.0.as_ref().ok_or(StoreError::Closed)
    }

    fn change(
        &mut self,
        transition: &mut dyn FnMut(&mut ConsumerCore) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        transition(self.0.as_mut().ok_or(StoreError::Closed)?)
    }

    fn stop(&mut self) -> Result<(), StoreError> {
        self.0 = None;
        Ok(())
    }

    fn delete(&mut self) -> Result<(), StoreError> {
        self.stop()
    }
}
