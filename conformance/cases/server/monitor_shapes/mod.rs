//! Monitoring documents, events and answers, field for field against upstream's structs.

mod advisories;
mod documents;
mod events;
mod services;
mod shape;

crate::collect! {
    advisories,
    documents,
    events,
    services,
}
