//! One answer of `/metrics`.

use nats_testkit::{PATIENCE, Server};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;

/// The values by series, as in `name{label="value"}`.
#[derive(Debug)]
pub struct Scrape(BTreeMap<String, f64>);

/// The status and the body of the answer to a query.
pub fn fetch(server: &Server, query: &str) -> (u16, String) {
    let mut socket = TcpStream::connect(("127.0.0.1", server.http)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.write_all(format!("GET /metrics?{query} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.lines().any(|line| line == format!("Content-Length: {}", body.len())), "{head}");
    (head[9..12].parse().unwrap(), body.to_owned())
}

impl Scrape {
    /// Also checks that each family and each series comes once, or Prometheus would drop some.
    pub fn of(server: &Server, query: &str) -> Self {
        let (status, text) = fetch(server, query);
        assert_eq!(status, 200, "{text}");
        let (mut values, mut families) = (BTreeMap::new(), BTreeSet::new());
        for line in text.lines().filter(|line| !line.starts_with("# HELP ")) {
            let (series, value) = line.rsplit_once(' ').expect(line);
            let is_new = match series.strip_prefix("# TYPE ") {
                Some(family) => families.insert(family),
                None => values.insert(series.to_owned(), value.parse().expect(line)).is_none(),
            };
            assert!(is_new, "{series} comes twice");
        }
        Self(values)
    }

    /// The values of a metric's series that contain `labels`.
    pub fn all(&self, name: &str, labels: &str) -> Vec<f64> {
        let matches = |series: &str| name_of(series) == name && series.contains(labels);
        self.0.iter().filter(|(series, _)| matches(series)).map(|(_, value)| *value).collect()
    }

    /// The value of the only such series.
    #[track_caller]
    pub fn one(&self, name: &str, labels: &str) -> f64 {
        let all = self.all(name, labels);
        let family: Vec<_> = self.0.keys().filter(|series| name_of(series) == name).collect();
        assert_eq!(all.len(), 1, "{name} with {labels} among {family:#?}");
        all[0]
    }

    /// Each series with its value.
    pub fn series(&self) -> impl Iterator<Item = (&String, &f64)> {
        self.0.iter()
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(|series| name_of(series))
    }
}

fn name_of(series: &str) -> &str {
    series.split_once('{').map_or(series, |(name, _)| name)
}
