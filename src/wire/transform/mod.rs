//! Subject transforms rewrite subjects that match a source pattern into a destination with place
//! holders and mapping functions. Account mappings, imports, stream transforms, republish and
//! sources use them.
//!
//! A transform is compiled once from the configuration and applied to raw subjects. If a subject
//! lacks a token that the destination refers to, the token becomes empty, as with upstream's
//! `wildcard`; nothing panics. Go: `server/subject_transform.go`.

mod parse;

use crate::base::Rng;
use crate::base::limits::{MAX_TRANSFORM_PLACEHOLDERS, MAX_TRANSFORMED_SUBJECT};
use crate::wire::subject::{self, is_valid_literal_subject, subset_match, tokens};
use parse::PlaceHolder;
use smallvec::SmallVec;
use std::fmt;

pub use parse::{tokenize, untokenize, validate_mapping};

/// A compiled transform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transform {
    source: String,
    destination: String,
    source_tokens: usize,
    parts: Vec<Part>,
}

/// What a token of the destination becomes. Token indices are zero-based and refer to the source.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Literal(String),
    /// `>`: the remaining tokens of the subject, from the source's own `>` on.
    Rest,
    Wildcard(usize),
    /// Hashes these tokens, or the whole subject if there are none.
    Partition {
        buckets: u32,
        tokens: Vec<usize>,
    },
    Random(u32),
    Split {
        token: usize,
        delimiter: String,
    },
    Cut {
        how: Cut,
        token: usize,
        size: i32,
    },
}

/// Functions that take a token and a size, both in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    SplitFromLeft,
    SplitFromRight,
    SliceFromLeft,
    SliceFromRight,
    Left,
    Right,
}

/// Why a transform cannot be built. The texts are upstream's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransformError {
    /// Source or destination is malformed, or their wildcards do not match.
    #[error("invalid subject")]
    BadSubject,
    /// The destination is wrong.
    #[error("invalid mapping destination: {reason}{}", InToken(.token))]
    Destination {
        /// The cause.
        reason: DestinationError,
        /// The offending token; empty if upstream names none.
        token: String,
    },
}

struct InToken<'a>(&'a str);

impl fmt::Display for InToken<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { Ok(()) } else { write!(f, " in {}", self.0) }
    }
}

impl TransformError {
    fn destination(reason: DestinationError, token: impl Into<String>) -> Self {
        Self::Destination { reason, token: token.into() }
    }
}

/// What is wrong with a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DestinationError {
    /// An empty token, a token after `>`, or white space.
    #[error("invalid transform")]
    InvalidSubject,
    /// Strict transforms only: the destination does not use every wildcard of the source.
    #[error("not using all of the token wildcard(s)")]
    NotUsingAllWildcards,
    /// `{{..}}` with an unknown function name.
    #[error("unknown function")]
    UnknownFunction,
    /// A wildcard number larger than the source's number of wildcards.
    #[error("wildcard index out of range")]
    IndexOutOfRange,
    /// Too few arguments.
    #[error("not enough arguments passed to the function")]
    NotEnoughArgs,
    /// An argument is not a number, or out of range.
    #[error("function argument is invalid or in the wrong format")]
    InvalidArg,
    /// Too many arguments.
    #[error("too many arguments passed to the function")]
    TooManyArgs,
    /// Strict transforms only: a function other than `wildcard`.
    #[error("the only mapping function allowed for import transforms is {{{{Wildcard()}}}}")]
    NotSupportedForImport,
    /// Each message would take too much work.
    #[error("more than {MAX_TRANSFORM_PLACEHOLDERS} placeholders")]
    TooManyPlaceHolders,
}

/// Why a subject was not transformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MatchError {
    /// Not a literal subject, or nothing is left of it.
    #[error("invalid subject")]
    BadSubject,
    /// The source does not match.
    #[error("no matching transforms available")]
    NoTransforms,
    /// The result would be too long for a subject.
    #[error("transformed subject is longer than {MAX_TRANSFORMED_SUBJECT} bytes")]
    TooLong,
}

impl Transform {
    /// Compiles a transform from `source` to `destination`. An empty source means `>`. An empty
    /// destination means no transform and returns `None`.
    pub fn new(source: &str, destination: &str) -> Result<Option<Self>, TransformError> {
        Self::compile(source, destination, false)
    }

    /// Like [`Transform::new`], but for imports, whose transforms must be reversible: only wildcard
    /// placeholders are allowed, and every wildcard of the source must be used.
    pub fn new_strict(source: &str, destination: &str) -> Result<Option<Self>, TransformError> {
        Self::compile(source, destination, true)
    }

    fn compile(
        source: &str,
        destination: &str,
        strict: bool,
    ) -> Result<Option<Self>, TransformError> {
        if destination.is_empty() {
            return Ok(None);
        }
        let source = if source.is_empty() { ">" } else { source };
        let from = Shape::of(source).ok_or(TransformError::BadSubject)?;
        let to = Shape::of(destination).ok_or(TransformError::BadSubject)?;
        if !to.wildcards.is_empty() || from.full != to.full {
            return Err(TransformError::BadSubject);
        }
        let parts = if from.wildcards.is_empty() && !from.full {
            destination.split('.').map(literal_source_part).collect::<Result<_, _>>()?
        } else {
            wildcard_source_parts(&from, destination, strict)?
        };
        Ok(Some(Self {
            source: source.to_owned(),
            destination: destination.to_owned(),
            source_tokens: from.tokens,
            parts,
        }))
    }

    /// Whether the same subject may be transformed differently each time.
    pub fn is_random(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, Part::Random(_)))
    }

    /// Refuses a new transform that uses the subject or its tokens too often. Stored ones need not
    /// pass this.
    pub fn check_cost(&self) -> Result<(), TransformError> {
        let uses = |part: &Part| match part {
            Part::Literal(_) | Part::Random(_) => 0,
            Part::Partition { tokens, .. } => tokens.len().max(1),
            Part::Rest | Part::Wildcard(_) | Part::Split { .. } | Part::Cut { .. } => 1,
        };
        match self.parts.iter().map(uses).sum::<usize>() > MAX_TRANSFORM_PLACEHOLDERS {
            true => Err(TransformError::destination(DestinationError::TooManyPlaceHolders, "")),
            false => Ok(()),
        }
    }

    /// A pattern that covers all subjects that it can produce.
    pub fn results(&self) -> Vec<u8> {
        let mut tokens = Vec::new();
        for part in &self.parts {
            match part {
                Part::Literal(text) => tokens.push(text.as_str()),
                Part::Wildcard(_)
                | Part::Partition { .. }
                | Part::Random(_)
                | Part::Cut { how: Cut::Left | Cut::Right, .. } => tokens.push("*"),
                Part::Rest | Part::Split { .. } | Part::Cut { .. } => {
                    tokens.push(">");
                    break;
                }
            }
        }
        tokens.join(".").into_bytes()
    }

    /// A pattern that covers all subjects whose result matches `results`. Unlike
    /// [`Transform::reverse`], it holds for any order of placeholders.
    pub(crate) fn sources_of(&self, results: &[u8]) -> Vec<u8> {
        let (mut source, mut results): (Vec<_>, _) =
            (tokens(self.source.as_bytes()).collect(), tokens(results));
        for part in &self.parts {
            let (Some(rest), Some(token)) = (results.rest(), results.next()) else { break };
            match part {
                _ if token == b">" => break,
                Part::Wildcard(at) if source[*at] == b"*" => source[*at] = token,
                Part::Rest => source[self.source_tokens - 1] = rest,
                Part::Literal(_) | Part::Wildcard(_) => {}
                _ => break,
            }
        }
        source.join(&subject::SEPARATOR)
    }

    /// The source pattern.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// The destination as configured.
    pub fn destination(&self) -> &str {
        &self.destination
    }

    /// Transforms the literal `subject`, if the source matches it.
    pub fn match_subject(&self, subject: &[u8], rng: &mut Rng) -> Result<Vec<u8>, MatchError> {
        let all = self.source == ">";
        if all && self.destination == ">" {
            return Ok(subject.to_vec());
        }
        if !is_valid_literal_subject(subject) {
            return Err(MatchError::BadSubject);
        }
        if !all && !subset_match(subject, self.source.as_bytes()) {
            return Err(MatchError::NoTransforms);
        }
        let result = self.apply(subject, rng);
        match result.len() {
            0 => Err(MatchError::BadSubject),
            1..=MAX_TRANSFORMED_SUBJECT => Ok(result),
            _ => Err(MatchError::TooLong),
        }
    }

    /// Transforms `subject` without checking whether the source matches it. A result that is longer
    /// than [`MAX_TRANSFORMED_SUBJECT`] may be incomplete.
    pub fn apply(&self, subject: &[u8], rng: &mut Rng) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.destination.len() + subject.len());
        self.apply_into(subject, rng, &mut out);
        out
    }

    /// Like [`Transform::apply`], but appends to `out`.
    pub fn apply_into(&self, subject: &[u8], rng: &mut Rng, out: &mut Vec<u8>) {
        let tokens: SmallVec<[&[u8]; 32]> = tokens(subject).collect();
        let token = |at: usize| tokens.get(at).copied().unwrap_or_default();
        let end = out.len() + MAX_TRANSFORMED_SUBJECT;
        for (i, part) in self.parts.iter().enumerate() {
            if out.len() > end {
                return;
            }
            if i > 0 {
                out.push(subject::SEPARATOR);
            }
            match part {
                Part::Literal(text) => out.extend_from_slice(text.as_bytes()),
                Part::Rest => {
                    join(
                        out,
                        tokens.get(self.source_tokens - 1..).unwrap_or_default().iter().copied(),
                    );
                }
                Part::Wildcard(at) => out.extend_from_slice(token(*at)),
                Part::Partition { buckets, tokens } => {
                    crate::base::long_step::count(tokens.len().max(1) * subject.len() / 256);
                    let hash = match tokens.as_slice() {
                        [] => fnv1a(FNV_OFFSET, subject),
                        picked => picked.iter().fold(FNV_OFFSET, |h, at| fnv1a(h, token(*at))),
                    };
                    push_number(out, hash.checked_rem(*buckets).unwrap_or(0));
                }
                Part::Random(ceiling) => push_number(out, rng.below(u64::from(*ceiling)) as u32),
                Part::Split { token: at, delimiter } => {
                    split(out, token(*at), delimiter.as_bytes())
                }
                Part::Cut { how, token: at, size } => how.write(out, token(*at), *size),
            }
        }
    }

    /// The reverse transform, if this one has only placeholders and literals.
    ///
    /// As upstream, the n-th placeholder of the destination replaces the n-th wildcard of the
    /// source. This reverses swaps, but not rotations of three or more tokens (`$2.$3.$1`). Service
    /// imports are built by reversing, and operators rely on the outcome.
    pub fn reverse(&self) -> Option<Self> {
        let (source, place_holders) = untokenize(&self.destination);
        let mut place_holders = place_holders.into_iter();
        let destination = self
            .source
            .split('.')
            .map(|token| if token == "*" { place_holders.next() } else { Some(token) })
            .collect::<Option<Vec<_>>>()?;
        // The source's literal tokens stay literal, also those that look like placeholders.
        let tokens = || self.source.split('.').zip(&destination);
        let is_literal = |token: &str| !matches!(token, "*" | ">");
        let masked: Vec<_> =
            tokens().map(|(own, new)| if is_literal(own) { "_" } else { *new }).collect();
        let mut reversed = Self::new_strict(&source, &masked.join(".")).ok().flatten()?;
        for (part, token) in reversed.parts.iter_mut().zip(self.source.split('.')) {
            if is_literal(token) {
                *part = Part::Literal(token.to_owned());
            }
        }
        reversed.destination = destination.join(".");
        Some(reversed)
    }
}

/// The wildcards of a source or destination.
struct Shape {
    tokens: usize,
    /// Zero-based indices of the `*` tokens.
    wildcards: Vec<usize>,
    /// Whether it ends in `>`.
    full: bool,
}

impl Shape {
    /// `None` if a token is empty or `>` is not last. Does not check white space.
    fn of(subject: &str) -> Option<Self> {
        let mut shape = Self { tokens: 0, wildcards: Vec::new(), full: false };
        for token in subject.split('.') {
            if token.is_empty() || shape.full {
                return None;
            }
            match token {
                ">" => shape.full = true,
                "*" => shape.wildcards.push(shape.tokens),
                _ => {}
            }
            shape.tokens += 1;
        }
        Some(shape)
    }

    /// The source token that a placeholder's one-based wildcard number refers to. As upstream,
    /// numbers below one mean the first token, whatever it is (`partition(10,0)`).
    fn source_token(&self, number: i64, token: &str) -> Result<usize, TransformError> {
        let Ok(number) = usize::try_from(number) else { return Ok(0) };
        if number > self.wildcards.len() {
            let token = format!("{token}: [{number}]");
            return Err(TransformError::destination(DestinationError::IndexOutOfRange, token));
        }
        Ok(number.checked_sub(1).map_or(0, |i| self.wildcards[i]))
    }
}

/// Parses a destination whose source has wildcards.
fn wildcard_source_parts(
    from: &Shape,
    destination: &str,
    strict: bool,
) -> Result<Vec<Part>, TransformError> {
    let mut used = 0;
    let mut parts = Vec::new();
    for token in destination.split('.') {
        let place_holder = PlaceHolder::parse(token)?;
        let invertible = matches!(place_holder, PlaceHolder::None | PlaceHolder::Wildcard(_));
        if strict && !invertible {
            return Err(TransformError::destination(
                DestinationError::NotSupportedForImport,
                token,
            ));
        }
        let mut source_token = |number| {
            used += 1;
            from.source_token(number, token)
        };
        parts.push(match place_holder {
            PlaceHolder::None if token == ">" => Part::Rest,
            PlaceHolder::None => Part::Literal(token.to_owned()),
            PlaceHolder::Random(ceiling) => Part::Random(ceiling.unsigned_abs()),
            PlaceHolder::Wildcard(number) => Part::Wildcard(source_token(number)?),
            PlaceHolder::Partition { buckets, numbers } => Part::Partition {
                buckets: buckets.cast_unsigned(),
                tokens: numbers.into_iter().map(source_token).collect::<Result<_, _>>()?,
            },
            PlaceHolder::Split { number, delimiter } => {
                Part::Split { token: source_token(number)?, delimiter }
            }
            PlaceHolder::Cut { how, number, size } => {
                Part::Cut { how, token: source_token(number)?, size }
            }
        });
    }
    if strict && used < from.wildcards.len() {
        let reason = DestinationError::NotUsingAllWildcards;
        return Err(TransformError::destination(reason, destination));
    }
    Ok(parts)
}

/// Parses one token of a destination whose source has no wildcards.
fn literal_source_part(token: &str) -> Result<Part, TransformError> {
    match PlaceHolder::parse(token)? {
        PlaceHolder::None => Ok(Part::Literal(token.to_owned())),
        PlaceHolder::Random(ceiling) => Ok(Part::Random(ceiling.unsigned_abs())),
        PlaceHolder::Partition { buckets, .. } => {
            Ok(Part::Partition { buckets: buckets.cast_unsigned(), tokens: Vec::new() })
        }
        PlaceHolder::Wildcard(_) | PlaceHolder::Split { .. } | PlaceHolder::Cut { .. } => {
            Err(TransformError::destination(DestinationError::IndexOutOfRange, token))
        }
    }
}

impl Cut {
    /// Writes `token` split at `size` bytes, or whole if it is not longer.
    fn write(self, out: &mut Vec<u8>, token: &[u8], size: i32) {
        let size = usize::try_from(size).unwrap_or(0);
        if size == 0 || size >= token.len() {
            return out.extend_from_slice(token);
        }
        let from_right = token.len() - size;
        match self {
            Self::Left => out.extend_from_slice(&token[..size]),
            Self::Right => out.extend_from_slice(&token[from_right..]),
            Self::SplitFromLeft => join(out, [&token[..size], &token[size..]]),
            Self::SplitFromRight => join(out, [&token[..from_right], &token[from_right..]]),
            Self::SliceFromLeft => join(out, token.chunks(size)),
            Self::SliceFromRight => {
                let (rest, whole) = token.split_at(token.len() % size);
                join(out, (!rest.is_empty()).then_some(rest).into_iter().chain(whole.chunks(size)));
            }
        }
    }
}

/// Splits at `delimiter`, or between characters if it is empty, and drops empty pieces. As
/// upstream, a piece after two or more leading delimiters keeps one separator before it.
fn split(out: &mut Vec<u8>, token: &[u8], delimiter: &[u8]) {
    let mut first = true;
    let mut empty_before = false;
    for_each_piece(token, delimiter, |piece| {
        // Write no separator after an empty first piece: the result for `-a` must not begin with
        // one.
        if !first && !piece.is_empty() && !empty_before {
            out.push(subject::SEPARATOR);
        }
        out.extend_from_slice(piece);
        empty_before = first && piece.is_empty();
        first = false;
    });
}

fn for_each_piece<'a>(token: &'a [u8], delimiter: &[u8], mut f: impl FnMut(&'a [u8])) {
    if delimiter.is_empty() {
        for chunk in token.utf8_chunks() {
            let valid = chunk.valid();
            valid.char_indices().for_each(|(i, c)| f(&valid.as_bytes()[i..i + c.len_utf8()]));
            chunk.invalid().chunks(1).for_each(&mut f);
        }
        return;
    }
    let mut start = 0;
    for at in memchr::memmem::find_iter(token, delimiter) {
        f(&token[start..at]);
        start = at + delimiter.len();
    }
    f(&token[start..]);
}

fn join<'a>(out: &mut Vec<u8>, pieces: impl IntoIterator<Item = &'a [u8]>) {
    for (i, piece) in pieces.into_iter().enumerate() {
        if i > 0 {
            out.push(subject::SEPARATOR);
        }
        out.extend_from_slice(piece);
    }
}

fn push_number(out: &mut Vec<u8>, number: u32) {
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Start value of 32-bit FNV-1a.
const FNV_OFFSET: u32 = 0x811c_9dc5;

/// 32-bit FNV-1a, continued from `hash`. Partition numbers must be the same as upstream's.
fn fnv1a(hash: u32, bytes: &[u8]) -> u32 {
    bytes.iter().fold(hash, |h, b| (h ^ u32::from(*b)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests;
