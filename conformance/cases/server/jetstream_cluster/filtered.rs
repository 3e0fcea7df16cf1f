//! Clusters whose routes pass through the case, which drops messages of the system account by their subjects.

use super::cluster::{Cluster, SYS, name, number};
use crate::Cx;
use crate::kit::free_port;
use serde_json::Value;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, BufWriter};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The beginnings of subjects that one server does not get, and of those that it cannot send.
struct Rule {
    at: usize,
    inbound: Vec<String>,
    outbound: Vec<String>,
}

type Rules = Arc<Mutex<Vec<Arc<Rule>>>>;

pub(crate) struct Filtered {
    cluster: Cluster,
    rules: Rules,
    _proxies: JoinSet<()>,
}

/// Drops messages for as long as it lives.
#[must_use]
pub(crate) struct Block {
    rules: Rules,
    rule: Arc<Rule>,
}

impl Drop for Block {
    fn drop(&mut self) {
        self.rules.lock().unwrap().retain(|rule| !Arc::ptr_eq(rule, &self.rule));
    }
}

/// A cluster that is ready for requests, with these options of JetStream. A server's tags are its name, and
/// `first` or `last` for the first three and the others.
pub(crate) async fn filtered(cx: &Cx, size: usize, options: &str) -> Filtered {
    filtered_with_spares(cx, size, 0, options).await
}

/// As [`filtered`], with more servers that are not started, and that the others do not know.
pub(crate) async fn filtered_with_spares(
    cx: &Cx,
    size: usize,
    spares: usize,
    options: &str,
) -> Filtered {
    let ports = Vec::from_iter((0..size + spares).map(|_| [(); 3].map(|()| free_port())));
    let (rules, mut proxies, mut configs) = (Rules::default(), JoinSet::new(), Vec::new());
    for (at, &[client, route, proxy]) in ports.iter().enumerate() {
        let listener = TcpListener::bind(("127.0.0.1", proxy)).await.unwrap();
        proxies.spawn(forward(listener, route, at, rules.clone()));
        let routes = (0..size).map(|to| if to == at { route } else { ports[to][2] });
        let routes = Vec::from_iter(routes.map(|port| format!("nats-route://127.0.0.1:{port}")));
        let (name, group) = (name(at), if at < 3 { "first" } else { "last" });
        configs.push(format!(
            "server_name: {name}\nlisten: '127.0.0.1:{client}'\nserver_tags: ['{name}', {group}]\n\
             jetstream {{ store_dir: '{{dir}}/{name}', {options} }}\naccounts {{ {SYS} }}\n\
             cluster {{ name: C, listen: '127.0.0.1:{route}', advertise: '127.0.0.1:{proxy}', routes: {routes:?} }}\n"
        ));
    }
    let mut cluster = Cluster::of_configs(cx, configs);
    for at in 0..size {
        cluster.start(at).await;
    }
    cluster.ready().await;
    Filtered { cluster, rules, _proxies: proxies }
}

impl Filtered {
    /// Server `at` gets no subject that begins as one of `inbound`, and sends none that begins as one of `outbound`.
    pub(crate) fn block(&self, at: usize, inbound: &[&str], outbound: &[&str]) -> Block {
        let owned = |subjects: &[&str]| Vec::from_iter(subjects.iter().map(|&one| one.to_owned()));
        let rule = Arc::new(Rule { at, inbound: owned(inbound), outbound: owned(outbound) });
        self.rules.lock().unwrap().push(rule.clone());
        Block { rules: self.rules.clone(), rule }
    }

    /// The server gets no entries of a Raft group, and cannot call an election in it.
    pub(crate) fn block_group(&self, at: usize, group: &str) -> Block {
        self.block(at, &[&format!("$NRG.AE.{group}")], &[&format!("$NRG.V.{group}")])
    }

    /// The server learns of no new assignments.
    pub(crate) fn block_meta(&self, at: usize) -> Block {
        self.block_group(at, "_meta_")
    }
}

impl Deref for Filtered {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Filtered {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

/// Passes the connections of other servers on to server `at`.
async fn forward(listener: TcpListener, port: u16, at: usize, rules: Rules) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        let Ok(far) = TcpStream::connect(("127.0.0.1", port)).await else { continue };
        let _ = (near.set_nodelay(true), far.set_nodelay(true));
        let (near, far, rules) = (near.into_split(), far.into_split(), rules.clone());
        connections.spawn(async move {
            let (caller, called) = (OnceLock::new(), OnceLock::from(at));
            tokio::select! {
                _ = pass(near.0, far.1, [&caller, &called], &rules) => {}
                _ = pass(far.0, near.1, [&called, &caller], &rules) => {}
            }
        });
    }
}

/// Copies one direction of a route. A server tells its name in its first INFO.
async fn pass(
    from: OwnedReadHalf,
    to: OwnedWriteHalf,
    [sender, receiver]: [&OnceLock<usize>; 2],
    rules: &Rules,
) -> std::io::Result<()> {
    let (mut from, mut to) = (BufReader::with_capacity(1 << 16, from), BufWriter::new(to));
    let (mut line, mut payload) = (String::new(), Vec::new());
    while from.read_line(&mut line).await? > 0 {
        if let Some(info) = line.strip_prefix("INFO ")
            && let Some(at) = number(&serde_json::from_str::<Value>(info)?["server_name"])
        {
            sender.get_or_init(|| at);
        }
        let words = Vec::from_iter(line.split_whitespace());
        let mut is_blocked = false;
        payload.clear();
        // The route of the system account names no account before the subject.
        if let ["RMSG" | "HMSG", subject, .., size] = words[..] {
            payload.resize(size.parse::<usize>().map_err(std::io::Error::other)? + 2, 0);
            from.read_exact(&mut payload).await?;
            let has =
                |starts: &[String]| starts.iter().any(|start| subject.starts_with(start.as_str()));
            is_blocked = rules.lock().unwrap().iter().any(|rule| {
                sender.get() == Some(&rule.at) && has(&rule.outbound)
                    || receiver.get() == Some(&rule.at) && has(&rule.inbound)
            });
        }
        if !is_blocked {
            to.write_all(line.as_bytes()).await?;
            to.write_all(&payload).await?;
        }
        if !from.buffer().contains(&b'\n') {
            to.flush().await?;
        }
        line.clear();
    }
    Ok(())
}
