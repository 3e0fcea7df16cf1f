//! Prometheus' text format, version 0.0.4.

use crate::base::histogram::{BOUNDS_US, Histogram};
use crate::base::limits::METRIC_LABEL_MAX;
use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The value of a sample.
#[derive(Clone, Copy, Debug)]
pub enum Value {
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    /// The series is left out.
    Absent,
}

macro_rules! values {
    ($($type:ty: |$it:ident| $value:expr;)*) => {$(
        impl From<$type> for Value {
            fn from($it: $type) -> Self {
                $value
            }
        }
    )*};
}

values! {
    u64: |n| Self::Unsigned(n);
    usize: |n| Self::Unsigned(n as u64);
    i64: |n| Self::Signed(n);
    f64: |n| Self::Float(n);
    bool: |yes| Self::Unsigned(yes.into());
    Duration: |time| Self::Float(time.as_secs_f64());
    &AtomicU64: |counter| Self::Unsigned(counter.load(Ordering::Relaxed));
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Absent, Into::into)
    }
}

/// The labels of a series, escaped once for all the families that share them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Labels(String);

impl Labels {
    pub fn new(pairs: &[(&str, &str)]) -> Self {
        Self::default().with(pairs)
    }

    /// These labels and more. Leaves out empty ones, as Prometheus does.
    pub fn with(&self, pairs: &[(&str, &str)]) -> Self {
        let more: usize = pairs.iter().map(|(name, value)| name.len() + value.len() + 4).sum();
        let mut text = String::with_capacity(self.0.len() + more);
        text.push_str(&self.0);
        for (name, value) in pairs.iter().filter(|(_, value)| !value.is_empty()) {
            if !text.is_empty() {
                text.push(',');
            }
            text.push_str(name);
            text.push_str("=\"");
            escape(value, &mut text);
            text.push('"');
        }
        Self(text)
    }
}

fn escape(mut value: &str, text: &mut String) {
    while let Some(at) = memchr::memchr3(b'\\', b'"', b'\n', value.as_bytes()) {
        text.push_str(&value[..at]);
        text.push('\\');
        text.push_str(if value.as_bytes()[at] == b'\n' { "n" } else { &value[at..=at] });
        value = &value[at + 1..];
    }
    text.push_str(value);
}

/// Cuts a label value that somebody else chose. Another label must keep its series unique.
pub fn shortened(value: &str) -> &str {
    &value[..value.floor_char_boundary(METRIC_LABEL_MAX)]
}

/// Things of one sort, each with the labels of its series.
pub type Rows<T> = Vec<(Labels, T)>;

/// A document under construction.
#[derive(Debug, Default)]
pub struct Text(String);

/// Writes families that have one series for each row.
pub struct Table<'a, T> {
    text: &'a mut Text,
    prefix: &'a str,
    rows: &'a [(Labels, T)],
}

impl Text {
    /// Makes room, so that a large document is not copied as it grows.
    pub fn reserve(&mut self, bytes: usize) {
        self.0.reserve(bytes);
    }

    /// Adds a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Into<Value>) {
        let row = [(Labels::default(), value.into())];
        self.table(&row).gauge(name, help, |value| *value);
    }

    /// Adds a counter without labels.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Into<Value>) {
        let row = [(Labels::default(), value.into())];
        self.table(&row).counter(name, help, |value| *value);
    }

    /// Adds a histogram in seconds.
    pub fn histogram(&mut self, name: &str, help: &str, rows: &[(Labels, &Histogram)]) {
        self.head(name, "histogram", help);
        let [bucket, sum, count] = ["bucket", "sum", "count"].map(|end| format!("{name}_{end}"));
        let seconds = |us: u64| us as f64 / 1e6;
        for (labels, histogram) in rows {
            let (counts, mut all) = (histogram.counts(), 0);
            let bounds = BOUNDS_US.iter().map(|us| seconds(*us).to_string());
            for (bound, more) in bounds.chain(["+Inf".to_owned()]).zip(counts.buckets) {
                all += more;
                self.sample(&bucket, &labels.with(&[("le", &bound)]), all.into());
            }
            self.sample(&sum, labels, seconds(counts.sum_us).into());
            self.sample(&count, labels, all.into());
        }
    }

    pub fn table<'a, T>(&'a mut self, rows: &'a [(Labels, T)]) -> Table<'a, T> {
        self.prefixed("", rows)
    }

    /// A table whose names all begin with `prefix`.
    pub fn prefixed<'a, T>(&'a mut self, prefix: &'a str, rows: &'a [(Labels, T)]) -> Table<'a, T> {
        Table { text: self, prefix, rows }
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.0.into_bytes()
    }

    fn head(&mut self, name: &str, metric: &str, help: &str) {
        self.0.extend(["# HELP ", name, " ", help, "\n# TYPE ", name, " ", metric, "\n"]);
    }

    fn sample(&mut self, name: &str, labels: &Labels, value: Value) {
        let text = &mut self.0;
        text.push_str(name);
        if labels.0.is_empty() {
            text.push(' ');
        } else {
            text.push('{');
            text.push_str(&labels.0);
            text.push_str("} ");
        }
        match value {
            Value::Unsigned(n) => text.push_str(itoa::Buffer::new().format(n)),
            Value::Signed(n) => text.push_str(itoa::Buffer::new().format(n)),
            Value::Float(n) => write!(text, "{n}").expect("writing into memory"),
            Value::Absent => text.push_str("NaN"),
        }
        text.push('\n');
    }
}

impl<'a, T> Table<'a, T> {
    /// Adds a family whose values go up and down.
    pub fn gauge<V: Into<Value>>(&mut self, name: &str, help: &str, value: impl Fn(&'a T) -> V) {
        self.family(name, "gauge", help, &|row| value(row).into());
    }

    /// Adds a family whose values only increase.
    pub fn counter<V: Into<Value>>(&mut self, name: &str, help: &str, value: impl Fn(&'a T) -> V) {
        self.family(name, "counter", help, &|row| value(row).into());
    }

    /// A family without series is left out.
    fn family(&mut self, name: &str, metric: &str, help: &str, value: &dyn Fn(&'a T) -> Value) {
        let (name, mut has_begun) = ([self.prefix, name].concat(), false);
        for (labels, row) in self.rows {
            let value = value(row);
            if !matches!(value, Value::Absent) {
                if !std::mem::replace(&mut has_begun, true) {
                    self.text.head(&name, metric, help);
                }
                self.text.sample(&name, labels, value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped() {
        let mut text = Text::default();
        let rows = [(Labels::new(&[("x", "a\\b\"c\nd"), ("z", ""), ("y", "é")]), 1.5)];
        text.table(&rows).gauge("a", "Help.", |value| *value);
        text.counter("b_total", "More.", 2_u64);
        text.gauge("c", "Left out.", None::<u64>);
        let want = "# HELP a Help.\n# TYPE a gauge\na{x=\"a\\\\b\\\"c\\nd\",y=\"é\"} 1.5\n\
                    # HELP b_total More.\n# TYPE b_total counter\nb_total 2\n";
        assert_eq!(String::from_utf8(text.into_bytes()).unwrap(), want);
    }
}
