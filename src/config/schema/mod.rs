//! The keys of the configuration file: an enum and a table for each block.
//!
//! The parser finds keys through the enums and matches them exhaustively, so it reads exactly the
//! keys that are listed here. The tables of `docs/configuration.md` are generated from the same
//! rows: `UPDATE_DOCS=1 cargo test --test server configuration::` rewrites them.

/// Declares the keys of blocks: `enum Name in "heading on the page" { rows }`. A row is
///
/// ```text
/// /// the meaning, as the page shows it
/// Variant("name", "alias"): Bool | Block(Name), default "Markdown", reloads Yes, OnlyHere;
/// ```
///
/// with a [`Type`] or several, a default unless the key is then not set, [`Reloads`], and any
/// [`Mark`].
macro_rules! keys {
    ($(
        $(#[$about:meta])+
        enum $block:ident in $heading:literal {$(
            $(#[doc = $meaning:literal])+
            $key:ident($($name:literal),+): $($type:ident $(($nested:ident))?)|+,
            $(default $default:literal,)? reloads $reloads:ident $(, $mark:ident)*;
        )+}
    )+) => {$(
        $(#[$about])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $block {
            $($(#[doc = $meaning])+ $key,)+
        }

        impl $block {
            /// Every key of the block.
            pub const ALL: &[Self] = &[$(Self::$key),+];

            /// What the page says about the keys.
            pub const TABLE: super::Table = super::Table {
                heading: $heading,
                rows: &[$(super::Row {
                    names: Self::$key.names(),
                    types: &[$(super::Type::$type $((&super::$nested::TABLE))?),+],
                    default: concat!($($default)?),
                    reloads: super::Reloads::$reloads,
                    marks: &[$(super::Mark::$mark),*],
                    meaning: concat!($($meaning),+).trim_ascii_start(),
                }),+],
            };

            /// The key with exactly this name or alias. Most blocks ignore case, and pass the name
            /// in lower case.
            pub fn find(name: &str) -> Option<Self> {
                match name {
                    $($($name)|+ => Some(Self::$key),)+
                    _ => None,
                }
            }

            /// The name, then the aliases.
            pub const fn names(self) -> &'static [&'static str] {
                match self {
                    $(Self::$key => &[$($name),+],)+
                }
            }
        }
    )+};
}

mod accounts;
mod authentication;
mod jetstream;
mod listeners;
mod peers;
mod tls;
mod top_level;

pub use accounts::*;
pub use authentication::*;
pub use jetstream::*;
pub use listeners::*;
pub use peers::*;
pub use tls::*;
pub use top_level::*;

/// The sections of the top level. The types of their rows lead to all other tables.
pub const TOP_LEVEL: &[&Table] = &[
    &Clients::TABLE,
    &Limits::TABLE,
    &Users::TABLE,
    &OperatorMode::TABLE,
    &Servers::TABLE,
    &Monitoring::TABLE,
    &Logging::TABLE,
];

/// The keys of a block, or of a section of the top level.
#[derive(Debug)]
pub struct Table {
    /// Its heading on the page, which no other table has.
    pub heading: &'static str,
    /// The keys, in the order of the page.
    pub rows: &'static [Row],
}

/// One key.
#[derive(Debug)]
pub struct Row {
    /// The name, then the aliases.
    pub names: &'static [&'static str],
    /// The types that its value may have; at least one.
    pub types: &'static [Type],
    /// What holds without the key, in Markdown; empty if it is then not set.
    pub default: &'static str,
    /// Whether a reload may change it.
    pub reloads: Reloads,
    /// How it differs from upstream's.
    pub marks: &'static [Mark],
    /// What it does, in Markdown.
    pub meaning: &'static str,
}

/// The type of a value. The page has examples.
#[derive(Clone, Copy, Debug)]
pub enum Type {
    /// `true` or `false`, or another word for them.
    Bool,
    /// A whole number.
    Number,
    /// A number of bytes.
    Size,
    /// A time with its unit.
    Duration,
    /// A number of seconds, or a duration.
    Seconds,
    /// A port, or host and port.
    Address,
    /// A text.
    String,
    /// The name of a file or directory.
    Path,
    /// One string, or a list of them.
    Strings,
    /// A list of strings.
    List,
    /// A block whose keys the user chooses.
    Map,
    /// A block with the keys of this table.
    Block(&'static Table),
    /// A block with some keys of another table, which the meaning names.
    PartialBlock,
    /// A list of blocks.
    ListOfBlocks(&'static Table),
    /// A map from names to blocks.
    BlocksByName(&'static Table),
    /// A map from subjects to lists of blocks.
    ListsBySubject(&'static Table),
}

/// Whether a reload may change a key. This describes what [`super::diff`] decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reloads {
    /// The new value applies.
    Yes,
    /// The server refuses the reload.
    No,
    /// The meaning, or the table of the block, says which changes apply.
    Partly,
}

/// How a key differs from upstream's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// Upstream's server refuses the key.
    OnlyHere,
    /// The key is known, but the server does not do what it asks for.
    NotSupported,
}
