//! Prometheus' text format, version 0.0.4.

use std::fmt::{Display, Write};

/// The metric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only increases, from 0 at server start.
    Counter,
    /// It goes up and down.
    Gauge,
}

/// A document under construction.
#[derive(Debug, Default)]
pub struct Text(String);

impl Text {
    /// Begins a family. All its samples follow before the next one begins.
    pub fn family(&mut self, name: &str, metric: Kind, help: &str) {
        let metric = match metric {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
        };
        self.push(format_args!("# HELP {name} {help}\n# TYPE {name} {metric}\n"));
    }

    /// Adds a sample of the family `name`.
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.0.push_str(name);
        for (i, (label, text)) in labels.iter().enumerate() {
            let before = if i == 0 { '{' } else { ',' };
            self.push(format_args!("{before}{label}=\""));
            for c in text.chars() {
                match c {
                    '\\' => self.0.push_str("\\\\"),
                    '"' => self.0.push_str("\\\""),
                    '\n' => self.0.push_str("\\n"),
                    c => self.0.push(c),
                }
            }
            self.0.push('"');
        }
        let after = if labels.is_empty() { "" } else { "}" };
        self.push(format_args!("{after} {value}\n"));
    }

    /// Adds a family that has one sample without labels.
    pub fn one(&mut self, name: &str, kind: Kind, help: &str, value: impl Display) {
        self.family(name, kind, help);
        self.sample(name, &[], value);
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.0.into_bytes()
    }

    fn push(&mut self, text: std::fmt::Arguments<'_>) {
        // Writing to a string cannot fail.
        let _ = self.0.write_fmt(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped() {
        let mut text = Text::default();
        text.family("a", Kind::Gauge, "Help.");
        text.sample("a", &[("x", "a\\b\"c\nd"), ("y", "é")], 1.5);
        text.one("b_total", Kind::Counter, "More.", 2);
        let want = "# HELP a Help.\n# TYPE a gauge\na{x=\"a\\\\b\\\"c\\nd\",y=\"é\"} 1.5\n\
                    # HELP b_total More.\n# TYPE b_total counter\nb_total 2\n";
        assert_eq!(String::from_utf8(text.into_bytes()).unwrap(), want);
    }
}
