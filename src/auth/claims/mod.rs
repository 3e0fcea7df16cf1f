//! The claims of NATS' JWTs: operators sign accounts, accounts sign users and activations.
//!
//! Nothing here does I/O or reads a clock. [`decode`] checks the signature and the role of the
//! signer; `validate` of each kind checks the contents as upstream's library does, with the same
//! texts. Whether the signer is trusted is for the caller to decide. Go: `github.com/nats-io/jwt/v2`.

pub mod account;
pub mod activation;
pub mod authorization;
pub mod issues;
pub mod operator;
pub mod sources;
pub mod subjects;
pub mod template;
mod token;
pub mod user;

pub use account::Account;
pub use activation::Activation;
pub use issues::Issues;
pub use operator::Operator;
pub use token::{
    Body, Claims, ClaimsError, decode, decode_deletion, document, in_file, names_expiry,
};
pub use user::User;

#[cfg(test)]
mod tests;
