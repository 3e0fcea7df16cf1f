//! Prometheus' text format, version 0.0.4.

use crate::base::histogram::{BOUNDS_US, Histogram};
use crate::base::limits::METRIC_LABEL_MAX;
use crate::monitor::body::Body;
use std::collections::VecDeque;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The size of a chunk of the text. It stays in the processor's cache until it is sent.
const CHUNK: usize = 256 * 1024;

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
pub struct Labels(Arc<str>);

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
        Self(text.into())
    }

    /// What stands between the name and the value of a sample.
    fn written(&self) -> [&str; 3] {
        if self.0.is_empty() { ["", "", " "] } else { ["{", &self.0, "} "] }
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

/// A document. It holds the names, labels and values once each, and puts them together when it is
/// sent: as text, the labels of a consumer come about 20 times.
#[derive(Debug, Default)]
pub struct Text {
    blocks: VecDeque<Block>,
    /// The length of the text.
    len: usize,
}

/// Samples of one name.
#[derive(Debug)]
struct Block {
    /// The comments before them.
    head: String,
    name: String,
    labels: Arc<[Labels]>,
    /// A line for each of `labels`; empty if the series is absent.
    values: String,
    /// How many of `labels` are sent, and how many bytes of `values`.
    sent: (usize, usize),
}

/// Writes families that have one series for each row.
pub struct Table<'a, T> {
    text: &'a mut Text,
    prefix: &'a str,
    rows: &'a [(Labels, T)],
    labels: Arc<[Labels]>,
}

impl Text {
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
        let mut head = head(name, "histogram", help);
        let seconds = |us: u64| us as f64 / 1e6;
        for (labels, histogram) in rows {
            let (counts, mut all) = (histogram.counts(), 0);
            let mut sample = |end: &str, labels: Labels, value: Value| {
                let (head, name) = (std::mem::take(&mut head), format!("{name}_{end}"));
                self.add(head, name, Arc::new([labels]), &mut std::iter::once(value));
            };
            let bounds = BOUNDS_US.iter().map(|us| seconds(*us).to_string());
            for (bound, more) in bounds.chain(["+Inf".to_owned()]).zip(counts.buckets) {
                all += more;
                sample("bucket", labels.with(&[("le", &bound)]), all.into());
            }
            sample("sum", labels.clone(), seconds(counts.sum_us).into());
            sample("count", labels.clone(), all.into());
        }
    }

    pub fn table<'a, T>(&'a mut self, rows: &'a [(Labels, T)]) -> Table<'a, T> {
        self.prefixed("", rows)
    }

    /// A table whose names all begin with `prefix`.
    pub fn prefixed<'a, T>(&'a mut self, prefix: &'a str, rows: &'a [(Labels, T)]) -> Table<'a, T> {
        let labels = rows.iter().map(|(labels, _)| labels.clone()).collect();
        Table { text: self, prefix, rows, labels }
    }

    pub fn into_body(self) -> Body {
        Body::new(self.len, self)
    }

    /// Adds a sample for each of `labels`. Without any value, the head is left out too.
    fn add(
        &mut self,
        head: String,
        name: String,
        labels: Arc<[Labels]>,
        all: &mut dyn Iterator<Item = Value>,
    ) {
        let (mut values, mut len) = (String::new(), 0);
        for (labels, value) in labels.iter().zip(all) {
            let start = values.len();
            match value {
                Value::Unsigned(n) => values.push_str(itoa::Buffer::new().format(n)),
                Value::Signed(n) => values.push_str(itoa::Buffer::new().format(n)),
                Value::Float(n) => write!(values, "{n}").expect("writing into memory"),
                Value::Absent => {}
            }
            values.push('\n');
            if !matches!(value, Value::Absent) {
                let labels: usize = labels.written().map(str::len).iter().sum();
                len += name.len() + labels + values.len() - start;
            }
        }
        if len > 0 {
            self.len += head.len() + len;
            self.blocks.push_back(Block { head, name, labels, values, sent: (0, 0) });
        }
    }
}

fn head(name: &str, metric: &str, help: &str) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} {metric}\n")
}

impl Iterator for Text {
    type Item = Vec<u8>;

    /// The next chunk of the text.
    fn next(&mut self) -> Option<Vec<u8>> {
        // The line that fills a chunk ends beyond it.
        let mut chunk = String::with_capacity(self.len.min(CHUNK + CHUNK / 4));
        while chunk.len() < CHUNK
            && let Some(block) = self.blocks.front_mut()
        {
            if block.send(&mut chunk) {
                self.blocks.pop_front();
            }
        }
        (!chunk.is_empty()).then(|| chunk.into_bytes())
    }
}

impl Block {
    /// Adds further lines to `chunk` until that is full. Returns whether all are sent.
    fn send(&mut self, chunk: &mut String) -> bool {
        chunk.push_str(&std::mem::take(&mut self.head));
        let values = self.values[self.sent.1..].split_inclusive('\n');
        for (labels, value) in self.labels[self.sent.0..].iter().zip(values) {
            if chunk.len() >= CHUNK {
                return false;
            }
            if value != "\n" {
                chunk.push_str(&self.name);
                chunk.extend(labels.written());
                chunk.push_str(value);
            }
            self.sent = (self.sent.0 + 1, self.sent.1 + value.len());
        }
        true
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

    fn family(&mut self, name: &str, metric: &str, help: &str, value: &dyn Fn(&'a T) -> Value) {
        let name = [self.prefix, name].concat();
        let mut values = self.rows.iter().map(|(_, row)| value(row));
        self.text.add(head(&name, metric, help), name, self.labels.clone(), &mut values);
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
        assert_eq!(String::from_utf8(text.into_body().into_bytes()).unwrap(), want);
    }
}
