//! Runs one topology: subscribers come and go, a reload changes the imports, and after each change
//! every client publishes to every subject.

use crate::client::{Client, NO_RESPONDERS};
use crate::model::{self, ACCOUNTS, Import, Kind, Place};
use crate::topology::{Topology, below};
use nats_server::Server;
use nats_server::base::fs::MemFs;
use nats_server::base::{Env, Rng};
use nats_server::config::{Command, parse_args};
use nats_server::logging::Logger;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const CONFIG: &str = "/server.conf";
/// Virtual time in which all servers find each other.
const CONNECTING: Duration = Duration::from_secs(10);
/// Virtual time passes only when the servers have nothing left to do.
const REST: Duration = Duration::from_millis(10);

/// A subscription; its id is its index.
#[derive(Debug)]
struct Subscription {
    client: usize,
    place: Place,
    is_member: bool,
}

/// Who gets a message: a plain subscription, or the queue group of a place.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Recipient {
    Subscription(usize),
    Group(Place),
}

struct World {
    rng: Rng,
    imports: Vec<Import>,
    clients: Vec<Client>,
    subs: BTreeMap<usize, Subscription>,
    next_sid: usize,
}

pub async fn seed(seed: u64) -> Result<(), String> {
    let (network, mut rng) = (Env::simulated(seed), Rng::from_seed(seed));
    let (topology, imports) = (Topology::draw(&mut rng), model::draw_imports(&mut rng));
    let mut servers = Vec::new();
    for n in 0..topology.servers() {
        let env = network.neighbour(Arc::new(MemFs::default()));
        servers.push((start(&env, &topology.config(n, &imports)).await, env));
    }
    let mut world = World { rng, imports, clients: Vec::new(), subs: BTreeMap::new(), next_sid: 0 };
    for site in &topology.sites {
        for server in site.servers.clone() {
            for account in &site.accounts {
                let client = Client::connect(&network, server, account).await;
                client.send(&format!("SUB inbox.{}.* inbox", world.clients.len())).await;
                world.clients.push(client);
            }
        }
    }
    for round in 0..4 {
        // The first subscribers are there before the servers are connected.
        world.change_subscribers().await;
        if round == 2 {
            world.imports = model::draw_imports(&mut world.rng);
            for (n, (server, env)) in servers.iter().enumerate() {
                write(env, &topology.config(n, &world.imports));
                server.reload().await.expect("a reload");
            }
        }
        sleep(if round == 0 { CONNECTING } else { REST }).await;
        if let Err(wrong) = world.publish_everywhere().await {
            let (imports, subs) = (&world.imports, &world.subs);
            return Err(format!("round {round}: {wrong}\n{topology:?}\n{imports:?}\n{subs:?}"));
        }
    }
    Ok(())
}

fn write(env: &Env, config: &str) {
    env.fs().write(Path::new(CONFIG), config.as_bytes(), 0o644).expect("memory takes it");
}

async fn start(env: &Env, config: &str) -> Server {
    write(env, config);
    let options = match parse_args(env, &["-c".to_owned(), CONFIG.to_owned()]) {
        Ok(Command::Run { options, .. }) => *options,
        Ok(other) => panic!("not a command to run: {other:?}"),
        Err(e) => panic!("{}\n{config}", e.stderr),
    };
    Server::start_with_log(env.clone(), Logger::none(env), options).await.expect("it starts")
}

impl World {
    /// The subjects that an account offers or imports.
    fn subjects(&self, account: &str) -> Vec<String> {
        let imported = self.imports.iter().filter(|import| import.importer == account);
        let own = model::offers(account).map(|(_, subject)| subject);
        let all = imported.map(|import| import.here.clone()).chain(own);
        let mut subjects: Vec<_> = all.map(|subject| format!("{subject}.x")).collect();
        subjects.sort();
        subjects.dedup();
        subjects
    }

    async fn change_subscribers(&mut self) {
        for sid in self.subs.keys().copied().collect::<Vec<_>>() {
            if let Some(sub) = (self.rng.below(2) == 0).then(|| self.subs.remove(&sid)).flatten() {
                self.clients[sub.client].send(&format!("UNSUB {sid}")).await;
            }
        }
        for _ in 0..below(&mut self.rng, 5 * ACCOUNTS.len()) {
            let client = below(&mut self.rng, self.clients.len());
            let account = self.clients[client].account;
            let mut subjects = self.subjects(account);
            let subject = subjects.swap_remove(below(&mut self.rng, subjects.len()));
            let (sid, is_member) = (self.next_sid, self.rng.below(2) == 0);
            // Groups of one name would share messages across accounts.
            let queue = if is_member { format!("{account}.{subject}") } else { String::new() };
            let pattern = subject.replace(".x", [".x", ".*", ".>"][below(&mut self.rng, 3)]);
            self.clients[client].send(&format!("SUB {pattern} {queue} {sid}")).await;
            self.subs.insert(sid, Subscription { client, place: (account, subject), is_member });
            self.next_sid += 1;
        }
    }

    fn recipient(&self, sid: usize) -> Recipient {
        match &self.subs[&sid] {
            Subscription { is_member: true, place, .. } => Recipient::Group(place.clone()),
            _ => Recipient::Subscription(sid),
        }
    }

    async fn publish_everywhere(&self) -> Result<(), String> {
        let mut sent = Vec::new();
        for (n, client) in self.clients.iter().enumerate() {
            for subject in self.subjects(client.account) {
                let id = sent.len();
                client.publish(&subject, &format!("inbox.{n}.{id}"), &id.to_string()).await;
                sent.push((client, subject, Vec::new(), Vec::new()));
            }
        }
        // The requests arrive, and then the responses.
        for _ in 0..2 {
            sleep(REST).await;
            for client in &self.clients {
                for message in client.messages().await {
                    let number = |text: &str| text.parse::<usize>().expect("a number");
                    if message.sid == "inbox" {
                        let id = number(message.subject.rsplit('.').next().expect("a token"));
                        sent[id].3.push(message.payload);
                        continue;
                    }
                    sent[number(&message.payload)].2.push(self.recipient(number(&message.sid)));
                    if message.subject == format!("requests.{}.x", client.account) {
                        client.publish(&message.reply.expect("a request"), "", "response").await;
                    }
                }
            }
        }
        for (client, subject, mut got, responses) in sent {
            got.sort();
            self.judge(client.account, &subject, &got, &responses).map_err(|wrong| {
                format!("{subject} of {} on n{}: {wrong}", client.account, client.server)
            })?;
        }
        Ok(())
    }

    /// Compares who `got` one message, and the `responses` to it, with the model.
    fn judge(
        &self,
        account: &'static str,
        subject: &str,
        got: &[Recipient],
        responses: &[String],
    ) -> Result<(), String> {
        let places = model::places(&self.imports, account, subject);
        let subs = || self.subs.iter().filter(|(_, sub)| places.contains(&sub.place));
        let mut due: Vec<_> = subs().map(|(sid, _)| self.recipient(*sid)).collect();
        due.sort();
        due.dedup();
        if got != due {
            return Err(format!("went to {got:?} instead of {due:?}"));
        }
        let serves = |(account, subject): &Place| *subject == format!("requests.{account}.x");
        let responders = due.iter().filter(|recipient| match recipient {
            Recipient::Subscription(sid) => serves(&self.subs[sid].place),
            Recipient::Group(place) => serves(place),
        });
        let expected = match (responders.count(), serves(&places[0])) {
            (count, true) if !due.is_empty() => vec!["response"; count],
            // A service import lets one response through.
            (count, false) if !due.is_empty() => vec!["response"; count.min(1)],
            // Other servers cannot tell that an account's interest is not in its own requests.
            _ if responses.is_empty() && self.watches_requests(account) => vec![],
            _ => vec![NO_RESPONDERS],
        };
        if responses == expected {
            Ok(())
        } else {
            Err(format!("got {responses:?}, not {expected:?}"))
        }
    }

    fn watches_requests(&self, account: &str) -> bool {
        let watches =
            |import: &Import| import.kind == Kind::Stream && import.there.starts_with("requests");
        self.imports.iter().any(|import| import.importer == account && watches(import))
    }
}
