//! The server under test among upstream's releases, in containers on private networks.
//!
//! A case named `<topology>_with_<release>` is a cell of the matrix in GAPS.md.

mod faults;
mod jetstream;
mod messaging;
mod mishaps;
mod releases;
mod rolling;
mod site;

crate::collect! {
    faults,
    jetstream,
    releases,
}
