//! From tokens to values (Go: conf/parse.go): nesting, variables, includes, numbers.

use super::cursor::is_digit;
use super::digest::days;
use super::error::ConfError;
use super::lexer::{Lexer, Token, TokenKind};
use super::path;
use super::value::{Key, Map, Pos, Value, ValueKind, Variable};
use crate::base::Env;
use crate::base::text::{decode_file, size_unit};
use std::io;
use std::num::IntErrorKind;
use std::path::Path;
use std::sync::Arc;

/// Maximum nesting of maps and arrays after variable expansion, so recursing over values is safe.
pub(super) const MAX_DEPTH: usize = 256;
/// Maximum nesting of includes and of environment variables that refer to others.
pub(super) const MAX_NESTED_SOURCES: usize = 64;
/// Maximum total number of values that variable expansion may copy.
const MAX_COPIED: usize = 4 * 1024 * 1024;
/// This many bytes of a string count as one value towards [`MAX_COPIED`].
const COPIED_BYTES_PER_VALUE: usize = 128;

/// Parses a text; files it includes are relative to the working directory.
pub fn parse_str(env: &Env, text: &str) -> Result<Map, ConfError> {
    parse_bytes(env, text.as_bytes())
}

/// As [`parse_str`], of bytes that need not be UTF-8.
pub fn parse_bytes(env: &Env, input: &[u8]) -> Result<Map, ConfError> {
    Parser::new(&mut Shared::new(env), "", 0).parse(input)
}

/// Parses a file. Includes are relative to it. Positions name each file by the path it was opened
/// with.
pub fn parse_file(env: &Env, path: &Path) -> Result<Map, ConfError> {
    read_file(env, path).map(|(map, _)| map)
}

/// Like [`parse_file`], but also returns the names of empty included files.
pub fn read_file(env: &Env, path: &Path) -> Result<(Map, Vec<String>), ConfError> {
    let path = path.to_string_lossy();
    let input = read(env, &path)?;
    let mut shared = Shared::new(env);
    let map = Parser::new(&mut shared, &path, 0).parse(&input)?;
    Ok((map, shared.empty_includes))
}

/// State shared by the parsers of a file, its includes and its environment variables.
struct Shared<'e> {
    env: &'e Env,
    /// Environment variables being parsed, outermost first.
    resolving: Vec<String>,
    /// Current nesting depth of includes and environment variables.
    nested_sources: usize,
    /// The remaining budget of [`MAX_COPIED`].
    copies_left: usize,
    /// Included files without any entries.
    empty_includes: Vec<String>,
}

impl<'e> Shared<'e> {
    fn new(env: &'e Env) -> Self {
        Self {
            env,
            resolving: Vec::new(),
            nested_sources: 0,
            copies_left: MAX_COPIED,
            empty_includes: Vec::new(),
        }
    }
}

/// A map or array that is not closed yet.
enum Open {
    Map(Map),
    Array(Vec<Value>),
}

struct Parser<'s, 'e> {
    shared: &'s mut Shared<'e>,
    file: Arc<str>,
    /// Nesting depth of this source's outermost map.
    depth: usize,
    /// The open maps and arrays, outermost first.
    open: Vec<Open>,
    /// Keys waiting for their values. A key without a value stays on the stack and takes the next
    /// completed one (`a { b }` is `b {}`); files written for upstream may depend on this.
    keys: Vec<Key>,
}

impl<'s, 'e> Parser<'s, 'e> {
    fn new(shared: &'s mut Shared<'e>, file: &str, depth: usize) -> Self {
        let open = vec![Open::Map(Map::default())];
        Self { shared, file: file.into(), depth, open, keys: Vec::new() }
    }

    fn parse(mut self, input: &[u8]) -> Result<Map, ConfError> {
        let mut lexer = Lexer::new(input);
        let mut after_key = false;
        loop {
            let token = lexer.next_token();
            if token.kind == TokenKind::End {
                if after_key {
                    return Err(ConfError::Incomplete(self.pos_of(&token)));
                }
                break;
            }
            // The `}` of braces around the whole file may come out as a key.
            after_key = token.kind == TokenKind::Key && *token.text != *b"}";
            self.take(&token)?;
        }
        // As upstream, silently drop maps and arrays that are still open at end of input.
        match self.open.into_iter().next() {
            Some(Open::Map(root)) => Ok(root),
            Some(Open::Array(_)) | None => Ok(Map::default()),
        }
    }

    fn take(&mut self, token: &Token<'_>) -> Result<(), ConfError> {
        let kind = match token.kind {
            TokenKind::Error => {
                return Err(ConfError::Syntax { line: token.line, reason: token.to_text() });
            }
            TokenKind::End | TokenKind::Comment | TokenKind::CommentStart => return Ok(()),
            TokenKind::Key => {
                let pos = self.pos_of(token);
                self.keys.push(Key { name: token.to_text(), pos });
                return Ok(());
            }
            TokenKind::MapStart => return self.begin(Open::Map(Map::default()), token),
            TokenKind::ArrayStart => return self.begin(Open::Array(Vec::new()), token),
            TokenKind::MapEnd | TokenKind::ArrayEnd => match self.open.pop() {
                Some(Open::Map(map)) => ValueKind::Map(map),
                Some(Open::Array(items)) => ValueKind::Array(items),
                None => return Err(misplaced(token)),
            },
            TokenKind::String => ValueKind::String(token.to_text()),
            TokenKind::Integer => match integer(&token.to_text()) {
                Ok(Some(n)) => ValueKind::Integer(n),
                // An unknown suffix (`1kbb`) yields no value; the key stays pending.
                Ok(None) => return Ok(()),
                Err(_) if self.is_secret() => return Err(self.secret_number(token)),
                Err(e) => return Err(e),
            },
            TokenKind::Float => match float(&token.to_text()) {
                Err(_) if self.is_secret() => return Err(self.secret_number(token)),
                x => ValueKind::Float(x?),
            },
            TokenKind::Bool => ValueKind::Bool(
                [&b"true"[..], b"yes", b"on"].iter().any(|b| token.text.eq_ignore_ascii_case(b)),
            ),
            TokenKind::DateTime => ValueKind::DateTime(date_time(&token.to_text())?),
            TokenKind::Variable => {
                let value = self.variable(token)?;
                return self.put(value, token);
            }
            TokenKind::Include | TokenKind::IncludeIfThere => return self.include(token),
        };
        let is_spelt =
            matches!(kind, ValueKind::Integer(_) | ValueKind::Float(_) | ValueKind::Bool(_));
        let written = is_spelt.then(|| token.to_text().into());
        self.put(Value { written, ..Value::new(kind, self.pos_of(token)) }, token)
    }

    /// Whether the current value is a password or token, which errors must not quote.
    fn is_secret(&self) -> bool {
        let name = self.keys.last().map_or("", |key| &key.name);
        ["pass", "password", "token"].iter().any(|secret| name.eq_ignore_ascii_case(secret))
    }

    fn secret_number(&self, token: &Token<'_>) -> ConfError {
        let name = self.keys.last().map_or("", |key| &key.name);
        let reason = format!("The digits of '{name}' are no number, put them in quotes");
        ConfError::Syntax { line: token.line, reason }
    }

    fn pos_of(&self, token: &Token<'_>) -> Pos {
        let col = u32::try_from(token.col.max(0)).unwrap_or(u32::MAX);
        Pos { file: self.file.clone(), line: token.line, col }
    }

    fn begin(&mut self, open: Open, token: &Token<'_>) -> Result<(), ConfError> {
        self.check_depth(1, token)?;
        self.open.push(open);
        Ok(())
    }

    /// Fails if `levels` more levels of nesting would exceed [`MAX_DEPTH`].
    fn check_depth(&self, levels: usize, token: &Token<'_>) -> Result<(), ConfError> {
        if self.depth + self.open.len() + levels <= MAX_DEPTH {
            return Ok(());
        }
        Err(ConfError::TooDeep { what: "values", limit: MAX_DEPTH, line: token.line })
    }

    /// Adds a value to the innermost open array or map. In a map, it takes its key's position.
    fn put(&mut self, mut value: Value, token: &Token<'_>) -> Result<(), ConfError> {
        match self.open.last_mut() {
            Some(Open::Array(items)) => items.push(value),
            Some(Open::Map(map)) => {
                let key = self.keys.pop().ok_or_else(|| misplaced(token))?;
                value.pos.line = key.pos.line;
                value.pos.col = key.pos.col;
                map.insert(key, value);
            }
            None => return Err(misplaced(token)),
        }
        Ok(())
    }

    fn variable(&mut self, token: &Token<'_>) -> Result<Value, ConfError> {
        let pos = self.pos_of(token);
        let name = token.to_text();
        // A bcrypt hash needs no quotes.
        if name.starts_with("2a$") {
            return Ok(Value::new(ValueKind::String(format!("${name}")), pos));
        }
        let found = match self.in_scope(&name) {
            Some(value) => {
                value.used_as_variable = true;
                Some(value.clone())
            }
            None => self.environment_value(&name, &pos, token).map_err(|source| {
                let name = name.clone();
                ConfError::Variable { name, line: token.line, source: Box::new(source) }
            })?,
        };
        let Some(value) = found else {
            return Err(ConfError::VariableNotFound { name, line: token.line });
        };
        let (copies, levels) = extent(&value);
        self.charge(copies, token)?;
        self.check_depth(levels, token)?;
        Ok(Value { from_variable: true, used_as_variable: false, is_repeated: false, pos, ..value })
    }

    /// The value of `name` in the innermost open map that has it.
    fn in_scope(&mut self, name: &str) -> Option<&mut Value> {
        self.open.iter_mut().rev().find_map(|open| match open {
            Open::Map(map) => map.get_mut(name),
            Open::Array(_) => None,
        })
    }

    fn charge(&mut self, copies: usize, token: &Token<'_>) -> Result<(), ConfError> {
        match self.shared.copies_left.checked_sub(copies) {
            Some(left) => {
                self.shared.copies_left = left;
                Ok(())
            }
            None => Err(ConfError::TooLarge { limit: MAX_COPIED, line: token.line }),
        }
    }

    /// Parses an environment variable as a configuration value. Falls back to its raw text, since
    /// secrets may contain anything.
    fn environment_value(
        &mut self,
        name: &str,
        pos: &Pos,
        token: &Token<'_>,
    ) -> Result<Option<Value>, ConfError> {
        const KEY: &str = "pk";
        if self.shared.resolving.iter().any(|n| n == name) {
            return Err(ConfError::VariableCycle(name.to_owned()));
        }
        let Some(text) = self.shared.env.var(name) else { return Ok(None) };
        self.shared.resolving.push(name.to_owned());
        let parsed = self.nested("", format!("{KEY}={text}").as_bytes(), token);
        self.shared.resolving.pop();
        let (parsed, problem) = match parsed {
            Ok(map) => (map.get(KEY).cloned(), None),
            Err(e) if e.is_endless() => return Err(e),
            Err(e) => (None, Some(e)),
        };
        let variable = |text| Some(Arc::new(Variable { name: name.to_owned(), text, problem }));
        let mut value = match parsed {
            // Use the parsed value if it is fully quoted or refers to another variable.
            Some(value) if is_quoted(&text) || value.from_variable => value,
            Some(Value { kind: ValueKind::String(_), .. }) | None => {
                let line = text.trim_end_matches(['\n', '\r']).to_owned();
                let value = Value::new(ValueKind::String(line), pos.clone());
                Value { environment: variable(text), ..value }
            }
            Some(value) => Value { environment: variable(text), ..value },
        };
        // The variable's content has no file position, so use that of the reference.
        set_pos(&mut value, pos);
        Ok(Some(value))
    }

    fn include(&mut self, token: &Token<'_>) -> Result<(), ConfError> {
        let name = token.to_text();
        let fs = self.shared.env.fs();
        let exists = |path: &str| fs.metadata(Path::new(path)).is_ok();
        let mut path = path::join(&path::dir(&self.file), &name);
        // Upstream resolves `/x` relative to this file's directory; older files may rely on that.
        if name.starts_with(std::path::is_separator) && (exists(&name) || !exists(&path)) {
            path.clone_from(&name);
        }
        let missing = || {
            let found = fs.metadata(Path::new(&path));
            found.is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
        };
        if token.kind == TokenKind::IncludeIfThere && missing() {
            return Ok(());
        }
        let included = read(self.shared.env, &path)
            .and_then(|input| self.nested(&path, &input, token))
            .map_err(|source| ConfError::Include { name, source: Box::new(source) })?;
        if included.is_empty() {
            self.shared.empty_includes.push(path);
        }
        for (key, value) in included {
            match self.open.last_mut() {
                Some(Open::Map(map)) => map.insert(key, value),
                _ => return Err(misplaced(token)),
            }
        }
        Ok(())
    }

    /// Parses the include or environment variable that `token` refers to, at the current depth.
    fn nested(&mut self, file: &str, input: &[u8], token: &Token<'_>) -> Result<Map, ConfError> {
        if self.shared.nested_sources == MAX_NESTED_SOURCES {
            let what = if file.is_empty() { "environment variables" } else { "included files" };
            return Err(ConfError::TooDeep { what, limit: MAX_NESTED_SOURCES, line: token.line });
        }
        self.shared.nested_sources += 1;
        let depth = self.depth + self.open.len() - 1;
        let parsed = Parser::new(self.shared, file, depth).parse(input);
        self.shared.nested_sources -= 1;
        parsed
    }
}

/// The error for a token order that the lexer never produces; it replaces a panic.
fn misplaced(token: &Token<'_>) -> ConfError {
    ConfError::Syntax { line: token.line, reason: "Misplaced value.".to_owned() }
}

/// Whether the whole text is one quoted string, ignoring trailing line breaks.
fn is_quoted(text: &str) -> bool {
    let text = text.trim_end_matches(['\n', '\r']);
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    let escaped = |inside: &str| inside.replace(r"\\", "").replace("\\\"", "");
    inside('\'').is_some_and(|inside: &str| !inside.contains('\''))
        || inside('"').is_some_and(|inside| !escaped(inside).contains('"'))
}

fn read(env: &Env, path: &str) -> Result<Vec<u8>, ConfError> {
    env.fs().read(Path::new(path)).and_then(decode_file).map_err(|e| ConfError::File {
        operation: if e.kind() == io::ErrorKind::IsADirectory { "read" } else { "open" },
        path: path.to_owned(),
        reason: path::reason(&e),
    })
}

/// A value's cost towards [`MAX_COPIED`], and its nesting depth.
fn extent(value: &Value) -> (usize, usize) {
    fn sum<'v>(values: impl Iterator<Item = &'v Value>) -> (usize, usize) {
        values.map(extent).fold((1, 1), |(size, levels), (s, l)| (size + s, levels.max(l + 1)))
    }
    match &value.kind {
        ValueKind::Map(map) => sum(map.iter().map(|(_, v)| v)),
        ValueKind::Array(items) => sum(items.iter()),
        ValueKind::String(s) => (1 + s.len() / COPIED_BYTES_PER_VALUE, 0),
        _ => (1, 0),
    }
}

fn set_pos(value: &mut Value, pos: &Pos) {
    value.pos = pos.clone();
    match &mut value.kind {
        ValueKind::Array(items) => items.iter_mut().for_each(|v| set_pos(v, pos)),
        ValueKind::Map(map) => map.values_mut().for_each(|v| set_pos(v, pos)),
        _ => {}
    }
}

/// Parses `text` like an unquoted integer, with an optional size suffix.
pub fn whole_number(text: &str) -> Option<i64> {
    integer(text).ok().flatten()
}

/// Parses an integer and applies its size suffix, wrapping on overflow. Returns `None` for an
/// unknown suffix.
fn integer(text: &str) -> Result<Option<i64>, ConfError> {
    let end = text.find(|c| !is_digit(c) && c != '-').unwrap_or(text.len());
    let (digits, suffix) = text.split_at(end);
    let magnitude =
        digits.strip_prefix('-').unwrap_or(digits).parse::<u64>().map_err(|e| match e.kind() {
            IntErrorKind::PosOverflow => ConfError::IntegerRange(text.to_owned()),
            _ => ConfError::Integer(text.to_owned()),
        })?;
    let number = match text.starts_with('-') {
        true => 0_i64.checked_sub_unsigned(magnitude),
        false => i64::try_from(magnitude).ok(),
    };
    let number = number.ok_or_else(|| ConfError::IntegerRange(text.to_owned()))?;
    let Some(unit) = size_unit(suffix) else { return Ok(None) };
    let size = number.checked_mul(unit);
    size.map(Some).ok_or_else(|| ConfError::IntegerRange(text.to_owned()))
}

fn float(text: &str) -> Result<f64, ConfError> {
    match text.parse::<f64>() {
        Ok(x) if x.is_finite() => Ok(x),
        Ok(_) => Err(ConfError::FloatRange(text.to_owned())),
        Err(_) => Err(ConfError::Float(text.to_owned())),
    }
}

/// Seconds since the Unix epoch of `YYYY-MM-DDThh:mm:ssZ`, which the lexer has checked for form.
fn date_time(text: &str) -> Result<i64, ConfError> {
    let field = |from: usize, to: usize| text.get(from..to)?.parse::<i64>().ok();
    let parse = || {
        let (year, month, day) = (field(0, 4)?, field(5, 7)?, field(8, 10)?);
        let (hour, minute, second) = (field(11, 13)?, field(14, 16)?, field(17, 19)?);
        let next_month = if month == 12 { days(year + 1, 1, 1) } else { days(year, month + 1, 1) };
        let valid = (1..=12).contains(&month)
            && (1..=next_month - days(year, month, 1)).contains(&day)
            && hour < 24
            && minute < 60
            && second < 60;
        valid.then(|| days(year, month, day) * 86_400 + hour * 3600 + minute * 60 + second)
    };
    parse().ok_or_else(|| ConfError::DateTime(text.to_owned()))
}
