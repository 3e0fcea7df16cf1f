//! Leaf nodes and their hubs, and a connection between them that can be slow or break.

use crate::Cx;
use crate::cases::peers::leaf_port;
use crate::cases::server::accounts::enter;
use crate::kit::{PATIENCE, Raw, Server, eventually};
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The leaf connections of a server.
pub(crate) async fn leafs(server: &Server) -> Vec<Value> {
    server.json("/leafz?subs=1").await["leafs"].as_array().cloned().unwrap_or_default()
}

/// Waits until a server has so many leaf connections.
#[track_caller]
pub(crate) fn joined(server: &Server, count: usize) -> impl Future<Output = ()> + '_ {
    eventually(PATIENCE, async move || leafs(server).await.len() == count)
}

/// Whether the other side of a leaf connection told that somebody wants `subject`.
pub(crate) async fn is_told(server: &Server, subject: &str) -> bool {
    let lists = leafs(server).await.into_iter().map(|leaf| leaf["subscriptions_list"].clone());
    lists.filter_map(|list| list.as_array().cloned()).flatten().any(|told| told == subject)
}

/// Waits until [`is_told`], or until that is over.
#[track_caller]
pub(crate) fn told<'a>(
    server: &'a Server,
    subject: &'a str,
    wanted: bool,
) -> impl Future<Output = ()> + 'a {
    eventually(PATIENCE, async move || is_told(server, subject).await == wanted)
}

/// A server that leaf nodes can join; `block` is more in `leafnodes {}`, `more` in the configuration.
pub(crate) async fn hub(cx: &Cx, block: &str, more: &str) -> Server {
    let config =
        format!("no_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:-1'\n{block}\n}}\n{more}\n");
    let hub = cx.server(&config).await;
    hub.allow_lost_peers();
    hub
}

/// The URL by which leaf nodes reach a hub; `user` is empty or `name:password@`.
pub(crate) async fn url(hub: &Server, user: &str) -> String {
    format!("nats-leaf://{user}127.0.0.1:{}", leaf_port(hub).await)
}

/// A server with these `remotes`; `more` is more in the configuration.
pub(crate) async fn node(cx: &Cx, remotes: &str, more: &str) -> Server {
    let config = format!(
        "no_sys_acc: true\nleafnodes {{ reconnect: '100ms', remotes: [{remotes}] }}\n{more}\n"
    );
    let node = cx.server(&config).await;
    node.allow_lost_peers();
    node
}

/// A client of this user; an empty name is nobody.
pub(crate) async fn client(server: &Server, user: &str) -> Raw {
    match user {
        "" => server.raw_connected().await,
        user => enter(server, user).await,
    }
}

/// A message on `subject` passes from a client of one server to a client of another, which are the two
/// ends of a leaf connection. Each client has a user.
pub(crate) async fn passes(from: (&Server, &str), to: (&Server, &str), subject: &str) {
    let mut sub = client(to.0, to.1).await;
    sub.send(format!("SUB {subject} 1\r\n")).await;
    sub.flush().await;
    told(from.0, subject, true).await;
    let mut publisher = client(from.0, from.1).await;
    let payload = "x".repeat(200);
    publisher.send(format!("PUB {subject} 200\r\n{payload}\r\n")).await;
    sub.expect(&format!("MSG {subject} 1 200\r\n{payload}\r\n")).await;
    sub.flush().await;
}

/// Passes bytes between those who connect to it and a port.
pub(crate) struct Relay {
    pub(crate) port: u16,
    shared: Arc<Shared>,
    _accepting: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    /// Bytes that came from the port.
    answered: AtomicU64,
    delay_ms: AtomicU64,
    /// Connections of an older age go no further.
    age: AtomicU64,
}

impl Relay {
    pub(crate) async fn to(port: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let own = listener.local_addr().expect("a bound socket has an address").port();
        let shared = Arc::new(Shared::default());
        let (mut accepting, passing) = (JoinSet::new(), shared.clone());
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                let Ok(far) = TcpStream::connect(("127.0.0.1", port)).await else { continue };
                let _ = (near.set_nodelay(true), far.set_nodelay(true));
                let ((near_in, near_out), (far_in, far_out)) =
                    (near.into_split(), far.into_split());
                let age = passing.age.load(Ordering::Relaxed);
                connections.spawn(pass(near_in, far_out, passing.clone(), age, false));
                connections.spawn(pass(far_in, near_out, passing.clone(), age, true));
            }
        });
        Self { port: own, shared, _accepting: accepting }
    }

    /// Sets how long an answer takes at least.
    pub(crate) fn set_rtt(&self, rtt: Duration) {
        self.shared.delay_ms.store(rtt.as_millis() as u64 / 2, Ordering::Relaxed);
    }

    /// The number of bytes that came from the port.
    pub(crate) fn answered(&self) -> u64 {
        self.shared.answered.load(Ordering::Relaxed)
    }

    /// Cuts whoever connected off. The port does not notice that.
    pub(crate) fn cut(&self) {
        self.shared.age.fetch_add(1, Ordering::Relaxed);
    }
}

async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    shared: Arc<Shared>,
    age: u64,
    answers: bool,
) {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let read = tokio::time::timeout(Duration::from_millis(10), from.read(&mut buffer)).await;
        let is_cut = shared.age.load(Ordering::Relaxed) != age;
        if is_cut && answers {
            return;
        }
        let n = match read {
            Err(_) => continue,
            Ok(Ok(n)) if n > 0 => n,
            // Keep the port's side open if only the other one is gone.
            Ok(_) if is_cut => std::future::pending().await,
            Ok(_) => return,
        };
        tokio::time::sleep(Duration::from_millis(shared.delay_ms.load(Ordering::Relaxed))).await;
        if answers {
            shared.answered.fetch_add(n as u64, Ordering::Relaxed);
        }
        if to.write_all(&buffer[..n]).await.is_err() {
            return;
        }
    }
}
