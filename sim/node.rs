//! A host with a real server: its configuration, start, orderly stop and monitoring.

use crate::context::{Failure, SECOND, Sim};
use nats_server::Server;
use nats_server::base::Env;
use nats_server::base::sim::{Death, Host, Process};
use nats_server::config::{Command, parse_args};
use serde_json::Value;
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;

pub const CLIENT_PORT: u16 = 4222;
pub const MQTT_PORT: u16 = 1883;
const MONITOR_PORT: u16 = 8222;
const CONFIG: &str = "/server.conf";

pub struct Node {
    pub host: Host,
    process: RefCell<Option<Process>>,
    /// Set once the process has started its server.
    server: Rc<RefCell<Option<Server>>>,
    /// A fault has this server to itself.
    pub is_faulty: Cell<bool>,
    /// A failed write may have torn the end of a log, so its vote may not count until it has recovered.
    pub may_doubt: Cell<bool>,
    /// Its disk has damaged files or refused writes, so it may not know which streams were deleted.
    pub had_bad_disk: Cell<bool>,
}

impl Node {
    pub fn new(host: Host) -> Self {
        let (process, server, is_faulty, may_doubt, had_bad_disk) = Default::default();
        Self { host, process, server, is_faulty, may_doubt, had_bad_disk }
    }

    pub fn name(&self) -> &str {
        self.host.name()
    }

    pub fn process(&self) -> Process {
        self.process.borrow().clone().expect("every server is started first")
    }

    pub fn is_up(&self) -> bool {
        self.server.borrow().is_some() && self.process().is_alive()
    }

    /// Starts a process. A server that refuses to start fails the run.
    pub fn start(&self, sim: &Rc<Sim>) {
        sim.world.note(self.name(), "-- Start");
        let (process, slot, sim) = (self.host.start(), self.server.clone(), sim.clone());
        let (env, config, name) = (process.env(), self.config(&sim), self.name().to_owned());
        slot.take();
        self.process.replace(Some(process.clone()));
        process.spawn(async move {
            match Box::pin(start_server(env, &config)).await {
                Ok(server) => drop(slot.replace(Some(server))),
                Err(e) => sim.fail(Failure { check: "start", text: format!("{name}: {e}") }),
            }
        });
    }

    /// Has the server shut down, and waits until its process has ended.
    pub async fn stop(&self, sim: &Sim, as_lame_duck: bool) -> Result<(), Failure> {
        let process = self.process();
        sim.until(|| self.is_up() || !process.is_alive()).await;
        let (server, own) = (self.server.take(), process.clone());
        process.spawn(async move {
            match server {
                Some(server) if as_lame_duck => server.lame_duck().await,
                Some(server) => server.shutdown().await,
                None => {}
            }
            own.die(Death::Kill);
        });
        let ended = async || match process.is_alive() {
            true => Err(format!("{} still runs", self.name())),
            false => Ok(()),
        };
        sim.within(90 * SECOND, "shutdown", ended).await
    }

    fn config(&self, sim: &Sim) -> String {
        let (name, plan) = (self.name(), &sim.plan);
        let urls = |login: &str, port: u16| {
            let url = |node: &Node| format!("\"nats://{login}{}:{port}\"", node.name());
            sim.nodes.iter().map(url).collect::<Vec<_>>().join(", ")
        };
        let is_leaf = sim.nodes.iter().all(|node| node.name() != name);
        let jetstream = if is_leaf { "" } else { "jetstream: enabled," };
        let slow =
            if plan.has_rates { format!(", {}", crate::rates::user()) } else { String::new() };
        let mut config = format!(
            "server_name: {name}\nport: {CLIENT_PORT}\nhttp_port: {MONITOR_PORT}\nlogtime: false
             lame_duck_grace_period: 1s\nlame_duck_duration: 30s\nsystem_account: SYS
             accounts {{
               APP {{ {jetstream} users: [{{user: app, password: p}}{slow}] }}
               SYS {{ users: [{{user: sys, password: p}}] }}
             }}\n"
        );
        if is_leaf {
            let remote = format!("{{account: APP, urls: [{}]}}", urls("app:p@", 7422));
            return config
                + &format!(
                    "leafnodes {{ remotes: [{remote}] }}\ndefault_js_domain {{ APP: hub }}\n"
                );
        }
        let sync = match plan.sync_interval.map(|it| it.as_secs()) {
            None => String::new(),
            Some(seconds) => format!("sync_interval: \"{seconds}s\","),
        };
        let (compact, domain) =
            (plan.meta_compact, if plan.has_leaf { ", domain: hub" } else { "" });
        let key = plan.cipher.map(|it| format!(", key: secret, cipher: {it}")).unwrap_or_default();
        let catch_up = plan.catch_up_bytes.map(|it| format!(", max_outstanding_catchup: {it}"));
        let more =
            [domain, &key, &catch_up.unwrap_or_default(), &crate::target::config(sim)].concat();
        config +=
            &format!("jetstream {{ store_dir: /data, {sync} meta_compact: {compact}{more} }}\n");
        if plan.has_leaf {
            config += "leafnodes { port: 7422 }\n";
        }
        if plan.has_mqtt {
            config += &format!("mqtt {{ port: {MQTT_PORT}, ack_wait: 5s }}\n");
        }
        if plan.servers > 1 {
            config += &format!("cluster {{ name: C, port: 6222, routes: [{}] }}\n", urls("", 6222));
        }
        config
    }

    /// A document of the server's monitoring.
    pub async fn get(&self, sim: &Sim, path: &str) -> Result<Value, String> {
        let fetch = async {
            let stream = sim.env.net().connect(self.name(), MONITOR_PORT).await.ok()?;
            stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.ok()?;
            let (mut response, mut chunk) = (Vec::new(), vec![0; 16 << 10]);
            while let Ok(n @ 1..) = stream.read(&mut chunk).await {
                response.extend_from_slice(&chunk[..n]);
            }
            let head = memchr::memmem::find(&response, b"\r\n\r\n")?;
            serde_json::from_slice(&response[head..]).ok()
        };
        let document = sim.world.timeout(5 * SECOND, fetch).await.flatten();
        document.ok_or_else(|| format!("{} does not answer {path}", self.name()))
    }

    pub async fn health(&self, sim: &Sim) -> Result<(), String> {
        match self.get(sim, "/healthz").await? {
            health if health["status"] == "ok" => Ok(()),
            health => Err(format!("{} is unhealthy: {}", self.name(), health["error"])),
        }
    }

    /// Fails if one of its replicas knows no leader.
    pub async fn knows_leaders(&self, sim: &Sim) -> Result<(), String> {
        let jsz = self.get(sim, "/jsz?acc=APP&consumers=true").await?;
        let streams = list(&jsz["account_details"][0]["stream_detail"]);
        let mut all = streams.flat_map(|stream| list(&stream["consumer_detail"]).chain([stream]));
        let is_replicated = |asset: &Value| list(&asset["cluster"]["replicas"]).next().is_some();
        let is_led =
            |asset: &Value| asset["cluster"]["leader"].as_str().is_some_and(|it| !it.is_empty());
        match all.find(|asset| is_replicated(asset) && !is_led(asset)) {
            Some(asset) => Err(format!("{} knows no leader of {}", self.name(), asset["name"])),
            None => Ok(()),
        }
    }

    /// The first sequence, last sequence and number of messages of this server's copy of a stream.
    pub async fn stream_state(&self, sim: &Sim, name: &str) -> Result<Option<[u64; 3]>, String> {
        let jsz = self.get(sim, "/jsz?acc=APP&streams=true").await?;
        let streams = jsz["account_details"][0]["stream_detail"].as_array();
        let stream = streams.into_iter().flatten().find(|stream| stream["name"] == name);
        let fields = ["first_seq", "last_seq", "messages"];
        Ok(stream.map(|stream| fields.map(|field| stream["state"][field].as_u64().unwrap_or(0))))
    }
}

/// The items of a JSON array, which may be absent.
pub fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

async fn start_server(env: Env, config: &str) -> Result<Server, String> {
    // The configuration is not on the disk that has faults.
    let reader = Env::simulated(0);
    reader.fs().write(Path::new(CONFIG), config.as_bytes(), 0).map_err(|e| e.to_string())?;
    match parse_args(&reader, &["-c".to_owned(), CONFIG.to_owned()]).map_err(|e| e.stderr)? {
        Command::Run { options, .. } => {
            Box::pin(Server::start_in(env, *options)).await.map_err(|e| e.to_string())
        }
        other => Err(format!("not a command to run: {other:?}")),
    }
}

impl Sim {
    /// Whether all servers say that they are healthy.
    pub async fn health(&self) -> Result<(), String> {
        for node in &self.nodes {
            node.health(self).await?;
        }
        Ok(())
    }
}
