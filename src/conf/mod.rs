//! The NATS configuration language: text in, [`Value`]s with positions out.
//!
//! Upstream's code defines the language (Go: conf/lex.go, conf/parse.go), quirks included: a file
//! must mean the same to both servers. docs/deviations.md lists the exceptions. Nesting and the
//! expansion of variables are limited, so that no file can exhaust the server.

mod characters;
mod cursor;
pub mod digest;
pub mod error;
pub mod lexer;
mod parser;
mod path;
#[cfg(test)]
mod tests;
pub mod value;

pub use digest::digest;
pub use error::ConfError;
pub use parser::{parse_bytes, parse_file, parse_str, read_file, whole_number};
pub use value::{Key, Map, Pos, Value, ValueKind, Variable};
