//! As much of S3 as backups use. [`Bucket`] does no I/O, so the simulator shares it; [`Store`] serves one on loopback.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

/// The bucket's name.
pub const BUCKET: &str = "bucket";
/// Pages are short, so that every list has several.
const PAGE: usize = 7;

/// A request that has arrived whole.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    /// Empty for a list.
    pub key: String,
    query: BTreeMap<String, String>,
    if_absent: bool,
    pub body: Arc<[u8]>,
}

impl Request {
    /// The request in `input`, once it is complete.
    pub fn decode(input: &[u8]) -> Option<Self> {
        let end = memchr::memmem::find(input, b"\r\n\r\n")? + 4;
        let head = String::from_utf8_lossy(&input[..end]);
        let header = |name: &str| {
            let fields = head.lines().filter_map(|line| line.split_once(": "));
            { fields }.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
        };
        let len = header("content-length").map_or(0, |len| len.parse().unwrap());
        let mut words = head.split(' ');
        let (method, target) = (words.next()?.to_owned(), words.next()?);
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = form_urlencoded::parse(path.as_bytes()).next()?.0;
        Some(Self {
            method,
            key: path.strip_prefix(&format!("/{BUCKET}/")).unwrap().to_owned(),
            query: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
            if_absent: header("if-none-match") == Some("*"),
            body: input.get(end..end + len)?.into(),
        })
    }
}

fn response(status: u16, body: &[u8]) -> Vec<u8> {
    let head = format!(
        "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat()
}

/// The response that refuses a request.
pub fn refusal(status: u16, code: &str) -> Vec<u8> {
    response(status, format!("<Error><Code>{code}</Code></Error>").as_bytes())
}

/// The objects by key.
#[derive(Clone, Debug, Default)]
pub struct Bucket(pub BTreeMap<String, Arc<[u8]>>);

impl Bucket {
    /// Carries a request out, and returns the response.
    pub fn answer(&mut self, request: &Request) -> Vec<u8> {
        let Request { method, key, query, if_absent, body } = request;
        match (&**method, self.0.get(key)) {
            ("GET", _) if key.is_empty() => response(200, self.list(query).as_bytes()),
            ("GET", Some(object)) => response(200, object),
            ("GET", None) => refusal(404, "NoSuchKey"),
            ("PUT", Some(_)) if *if_absent => refusal(412, "PreconditionFailed"),
            ("PUT", _) => {
                assert!(*if_absent, "{key} could have been overwritten");
                self.0.insert(key.clone(), body.clone());
                response(200, b"")
            }
            ("DELETE", _) => {
                self.0.remove(key);
                response(204, b"")
            }
            _ => refusal(405, "MethodNotAllowed"),
        }
    }

    fn list(&self, query: &BTreeMap<String, String>) -> String {
        let field = |name: &str| query.get(name).map_or("", String::as_str);
        let (prefix, after) = (field("prefix"), field("continuation-token"));
        let entries = self.0.keys().filter_map(|key| {
            let rest = key.strip_prefix(prefix)?;
            Some(&key[..prefix.len() + rest.find('/').map_or(rest.len(), |at| at + 1)])
        });
        let entries = Vec::from_iter(BTreeSet::from_iter(entries.filter(|entry| *entry > after)));
        let mut xml =
            "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">".to_owned();
        for entry in entries.iter().take(PAGE) {
            let _ = match self.0.get(*entry) {
                None => write!(xml, "<CommonPrefixes><Prefix>{entry}</Prefix></CommonPrefixes>"),
                Some(object) => write!(
                    xml,
                    "<Contents><Key>{entry}</Key><ETag>e</ETag><Size>{}</Size>\
                     <LastModified>2027-01-01T00:00:00.000Z</LastModified></Contents>",
                    object.len()
                ),
            };
        }
        if entries.len() > PAGE {
            let _ =
                write!(xml, "<NextContinuationToken>{}</NextContinuationToken>", entries[PAGE - 1]);
        }
        xml + "</ListBucketResult>"
    }

    /// The bytes of all objects.
    pub fn size(&self) -> usize {
        self.0.values().map(|object| object.len()).sum()
    }
}

/// What a store does with requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Serves,
    Denies,
    /// They wait for the next mode.
    Hangs,
}

/// The content of a store, and the requests that it has got.
#[derive(Debug, Default)]
pub struct State {
    pub bucket: Bucket,
    pub requests: Vec<Request>,
    mode: Mode,
}

/// A server with one bucket.
pub struct Store {
    pub endpoint: String,
    shared: Arc<(Mutex<State>, Condvar)>,
}

impl Store {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let shared = Arc::<(Mutex<State>, Condvar)>::default();
        let own = shared.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let shared = own.clone();
                std::thread::spawn(move || serve(socket, &shared));
            }
        });
        Self { endpoint, shared }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.shared.0.lock().unwrap()
    }

    pub fn set_mode(&self, mode: Mode) {
        self.state().mode = mode;
        self.shared.1.notify_all();
    }
}

fn serve(mut socket: TcpStream, (state, changed): &(Mutex<State>, Condvar)) -> Option<()> {
    let (mut input, mut chunk) = (Vec::new(), vec![0; 256 << 10]);
    let request = loop {
        let len = socket.read(&mut chunk).ok().filter(|len| *len > 0)?;
        input.extend_from_slice(&chunk[..len]);
        if let Some(request) = Request::decode(&input) {
            break request;
        }
    };
    let mut state = state.lock().unwrap();
    state.requests.push(request.clone());
    let mut state = changed.wait_while(state, |state| state.mode == Mode::Hangs).unwrap();
    let answer = match state.mode {
        Mode::Denies => refusal(403, "AccessDenied"),
        _ => state.bucket.answer(&request),
    };
    drop(state);
    socket.write_all(&answer).ok()
}
