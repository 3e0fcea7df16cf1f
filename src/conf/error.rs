//! Configuration parse errors. The texts are upstream's, which operators and tools know.

use super::value::Pos;

/// Why parsing a configuration failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfError {
    /// A syntax error.
    #[error("Parse error on line {line}: '{reason}'")]
    Syntax {
        /// Line, from 1.
        line: u32,
        /// The reason.
        reason: String,
    },
    /// The text ends after a key.
    #[error("config is invalid ({0})")]
    Incomplete(Pos),
    /// An integer does not fit in 64 bits.
    #[error("integer '{0}' is out of the range")]
    IntegerRange(String),
    /// A token looks like an integer but does not parse as one.
    #[error("expected integer, but got '{0}'")]
    Integer(String),
    /// A float is out of range.
    #[error("float '{0}' is out of the range")]
    FloatRange(String),
    /// A token looks like a float but does not parse as one.
    #[error("expected float, but got '{0}'")]
    Float(String),
    /// A well-formed date with a day or time that does not exist.
    #[error("expected Zulu formatted DateTime, but got '{0}'")]
    DateTime(String),
    /// Neither an enclosing map nor the environment has the variable.
    #[error("variable reference for '{name}' on line {line} can not be found")]
    VariableNotFound {
        /// The variable's name, without the `$`.
        name: String,
        /// Line of the reference, from 1.
        line: u32,
    },
    /// The environment variable's content is not a value.
    #[error("variable reference for '{name}' on line {line} could not be parsed: {source}")]
    Variable {
        /// The variable's name, without the `$`.
        name: String,
        /// Line of the reference, from 1.
        line: u32,
        /// The parse error.
        source: Box<ConfError>,
    },
    /// Environment variables refer to each other in a cycle.
    #[error("variable reference cycle for '{0}'")]
    VariableCycle(String),
    /// An included file cannot be read or parsed.
    #[error("error parsing include file '{name}', {source}")]
    Include {
        /// The path as written after `include`.
        name: String,
        /// The read or parse error.
        source: Box<ConfError>,
    },
    /// A file cannot be read.
    #[error("{operation} {path}: {reason}")]
    File {
        /// `open` or `read`.
        operation: &'static str,
        /// The file.
        path: String,
        /// The OS error text.
        reason: String,
    },
    /// Values, files or environment variables are nested deeper than any configuration needs.
    #[error("{what} nested deeper than {limit} levels on line {line}")]
    TooDeep {
        /// The construct that is nested too deeply.
        what: &'static str,
        /// The maximum depth.
        limit: usize,
        /// Line, from 1.
        line: u32,
    },
    /// Variables copied more values than any configuration needs.
    #[error("variables expand to more than {limit} values on line {line}")]
    TooLarge {
        /// The maximum number of copied values.
        limit: usize,
        /// Line, from 1.
        line: u32,
    },
}

impl ConfError {
    /// Whether the root cause is a variable cycle or an exceeded depth or size limit.
    pub(super) fn is_endless(&self) -> bool {
        match self {
            Self::VariableCycle(_) | Self::TooDeep { .. } | Self::TooLarge { .. } => true,
            Self::Variable { source, .. } | Self::Include { source, .. } => source.is_endless(),
            _ => false,
        }
    }
}
