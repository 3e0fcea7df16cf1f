//! Runs one topology: subscribers come and go, a reload changes the imports, and after each change
//! every client publishes to every subject.

use super::client::{Client, NO_RESPONDERS};
use super::model::{self, ACCOUNTS, Import, Place, Places};
use super::topology::{Topology, below};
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

/// A message, and what became of it.
struct Sent<'a> {
    by: &'a Client,
    subject: String,
    is_request: bool,
    got: Vec<Recipient>,
    responses: Vec<String>,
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
        for (n, by) in self.clients.iter().enumerate() {
            for subject in self.subjects(by.account) {
                for is_request in [false, true] {
                    let id = sent.len();
                    let reply = if is_request { format!("inbox.{n}.{id}") } else { String::new() };
                    by.publish(&subject, &reply, &id.to_string()).await;
                    let (subject, got, responses) = (subject.clone(), Vec::new(), Vec::new());
                    sent.push(Sent { by, subject, is_request, got, responses });
                }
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
                        sent[id].responses.push(message.payload);
                        continue;
                    }
                    sent[number(&message.payload)].got.push(self.recipient(number(&message.sid)));
                    let place = (client.account, message.subject);
                    if let Some(reply) = message.reply.filter(|_| is_served(&place)) {
                        client.publish(&reply, "", "response").await;
                    }
                }
            }
        }
        sent.iter_mut().try_for_each(|sent| {
            sent.got.sort();
            let Client { account, server, .. } = sent.by;
            let name = format!("{} of {account} on n{server}", sent.subject);
            self.judge(sent).map_err(|wrong| format!("{name}: {wrong}"))
        })
    }

    /// The recipients in these places, sorted.
    fn recipients(&self, places: &[Place]) -> Vec<Recipient> {
        let subs = self.subs.iter().filter(|(_, sub)| places.contains(&sub.place));
        let mut recipients: Vec<_> = subs.map(|(sid, _)| self.recipient(*sid)).collect();
        recipients.sort();
        recipients.dedup();
        recipients
    }

    /// Compares what became of one message with the model.
    fn judge(&self, sent: &Sent<'_>) -> Result<(), String> {
        let Sent { by, subject, is_request, got, responses } = sent;
        let Places { certain, possible } =
            model::places(&self.imports, by.account, subject, *is_request);
        let mut due = self.recipients(&certain);
        due.extend(self.recipients(&possible).into_iter().filter(|one| got.contains(one)));
        due.sort();
        if *got != due {
            return Err(format!("went to {got:?} instead of {due:?}"));
        }
        let served: Vec<_> = certain.iter().filter(|place| is_served(place)).cloned().collect();
        let responders = self.recipients(&served).len();
        // The interest of a stream's importers counts as a responder, even if they get nothing.
        let watches =
            |(_, place): &Place| subject.contains("requests") && place.contains("requests");
        let is_watched =
            self.subs.values().any(|sub| watches(&sub.place) && !is_served(&sub.place));
        let expected = match (due.is_empty(), is_served(&certain[0])) {
            _ if !is_request => vec![],
            (false, true) => vec!["response"; responders],
            // A service import lets one response through.
            (false, false) => vec!["response"; responders.min(1)],
            (true, _) if responses.is_empty() && is_watched && !served.is_empty() => vec![],
            (true, _) => vec![NO_RESPONDERS],
        };
        match *responses == expected {
            true => Ok(()),
            false => Err(format!("got {responses:?} instead of {expected:?}")),
        }
    }
}

/// Whether the subscribers of a place respond.
fn is_served((account, subject): &Place) -> bool {
    *subject == format!("requests.{account}.x")
}
