//! Faults of a disk that its server must outlast, and what a power cut may take.

use crate::context::{Checked, PATIENCE, SECOND, Sim};
use crate::ensure;
use crate::family::{Family, Keeps, Stream};
use crate::node::Node;
use crate::plan::{Plan, Shape};
use crate::run::MAJORITY_MAX;
use crate::workloads::User;
use nats_server::base::fs::Fs;
use nats_server::base::sim::Death;
use nats_server::store::file::record::{HEADER_LEN, Record};
use serde_json::{Value, json};
use std::path::Path;
use std::rc::Rc;

/// The size of each server's volume, which the plan's own messages do not fill.
pub fn volume(plan: &Plan) -> u64 {
    if plan.payload_max > 1000 { 256 << 20 } else { 32 << 20 }
}

/// Other programs fill a server's volume until `over` completes. The server may be restarted meanwhile,
/// but not afterwards: it must go on by itself.
pub async fn fill(sim: &Rc<Sim>, node: &Node, over: impl Future<Output = ()>) -> Checked {
    sim.until(|| node.is_up()).await;
    // Those that take each freed byte leave the reserve no use, so that writes fail.
    let is_greedy = sim.one_in(3);
    if is_greedy {
        node.may_doubt.set(true);
        node.had_bad_disk.set(true);
    }
    node.host.fill_disk(*sim.pick(&[0, 0, 50_000, 2_000_000]), is_greedy);
    if sim.one_in(2) {
        sim.sleep(sim.up_to(10 * SECOND)).await;
        if sim.one_in(2) {
            node.stop(sim, false).await?;
        }
        node.process().die(Death::Kill);
        sim.world.count("start on a full disk");
        node.start(sim);
    }
    over.await;
    node.host.free_disk();
    Ok(())
}

/// Flips a bit in one of the files that have a checksum, or a copy with one; or cuts one, or removes some.
pub fn damage(sim: &Sim, node: &Node) {
    let disk = node.host.disk();
    let mut files = disk.files();
    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    files.retain(|(path, content)| {
        let name = name(path);
        let is_checked =
            name.ends_with(".blk") || name.ends_with(".wal") || name.starts_with("snap.");
        !content.is_empty()
            && (is_checked
                || [
                    "index.db",
                    "lengths.db",
                    "damaged.idx",
                    "catchup.idx",
                    "mark.idx",
                    "trust.idx",
                    "tav.idx",
                    "peers.idx",
                    "meta.inf",
                    "meta.sum",
                ]
                .contains(&&*name))
    });
    if files.is_empty() {
        return;
    }
    let (path, content) = sim.pick(&files);
    node.had_bad_disk.set(true);
    match sim.world.below(4) {
        kind @ (1 | 3) => {
            // One file, or all blocks of its stream, or all segments of the log.
            let is_alike =
                |it: &Path| it.parent() == path.parent() && it.extension() == path.extension();
            for (gone, _) in files.iter().filter(|it| it.0 == *path || kind == 3 && is_alike(&it.0))
            {
                sim.note(format_args!("{} is missing", gone.display()));
                disk.remove_file(gone).expect("it is there");
            }
        }
        2 => {
            let len = sim.world.below(content.len() as u64);
            sim.note(format_args!("{} is cut to {len} bytes", path.display()));
            disk.truncate(path, len).expect("it is there");
        }
        _ => {
            let bit = bit_in_record(sim, content, |_| true).filter(|_| sim.one_in(2));
            let bit = bit.unwrap_or_else(|| sim.world.below(8 * content.len() as u64));
            sim.note(format_args!("bit {bit} of {} flips", path.display()));
            disk.flip_bit(path, bit).expect("the file has that bit");
        }
    }
}

/// A bit in one of the records of a plain block whose sequence `is_meant`. Every other one is in the length of
/// the subject or the headers, which the record's hash leaves out.
fn bit_in_record(sim: &Sim, block: &[u8], is_meant: impl Fn(u64) -> bool) -> Option<u64> {
    let (mut records, mut at) = (Vec::new(), 0);
    while let Ok(record) = Record::decode_unverified(&block[at..]) {
        records.extend(is_meant(record.seq).then_some((at, record)));
        at += record.len;
    }
    let (at, record) = (!records.is_empty()).then(|| sim.pick(&records))?;
    let byte = match sim.one_in(2) {
        true => sim.world.below(record.len as u64) as usize,
        false if record.headers.is_empty() => HEADER_LEN - 2,
        false => HEADER_LEN + record.subject.len(),
    };
    Some(8 * (at + byte) as u64 + sim.world.below(8))
}

/// All servers return with flipped bits in the blocks of their replicas, each in other messages. Nothing is lost.
pub async fn damage_all_replicas(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: damaged replicas");
    sim.replicas_may_differ.set(true);
    for node in &sim.nodes {
        if sim.one_in(2) {
            node.stop(sim, false).await?;
        }
        node.process().die(Death::Kill);
    }
    for (node, own) in sim.nodes.iter().zip(0..) {
        let disk = node.host.disk();
        for (path, content) in disk.files() {
            let meta = path.ancestors().nth(2).and_then(|it| disk.read(&it.join("meta.inf")).ok());
            let config: Option<Value> = meta.and_then(|it| serde_json::from_slice(&it).ok());
            let is_replica = config.is_some_and(|it| it["num_replicas"].as_u64() > Some(1));
            let is_block = is_replica && path.extension().is_some_and(|it| it == "blk");
            let is_own = |seq| seq % sim.nodes.len() as u64 == own;
            for _ in 0..if is_block { 1 + sim.world.below(3) } else { 0 } {
                let Some(bit) = bit_in_record(sim, &content, is_own) else { break };
                sim.note(format_args!("{}: bit {bit} of {} flips", node.name(), path.display()));
                disk.flip_bit(&path, bit).expect("the file has that bit");
            }
        }
    }
    sim.nodes.iter().for_each(|node| node.start(sim));
    sim.within(PATIENCE, "unhealthy", async || sim.health().await).await
}

/// Any servers of an idle cluster lose power. Nothing is lost, and all but one serve.
pub async fn power_cut_at_rest(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: power cut at rest");
    sim.is_quiet.set(true);
    // Requests end, and then the logs come to rest.
    sim.sleep(20 * SECOND + 3 * sim.plan.sync_interval.unwrap_or_default()).await;
    let dead = sim.world.below(sim.nodes.len() as u64) as usize;
    sim.left_out.set(Some(dead));
    let mut victims: Vec<_> = sim.nodes.iter().collect();
    victims.retain(|node| sim.is_left_out(node) || !sim.one_in(3));
    victims.iter().for_each(|node| node.process().die(Death::PowerCut));
    sim.sleep(sim.up_to(30 * SECOND)).await;
    victims.iter().filter(|node| !sim.is_left_out(node)).for_each(|node| node.start(sim));
    sim.all_serve(MAJORITY_MAX, "majority does not serve").await?;
    sim.left_out.set(None);
    sim.nodes[dead].start(sim);
    sim.is_quiet.set(false);
    Ok(())
}

/// After a power cut on all servers, what was synced is there, and what is published from then on is
/// kept and delivered.
pub async fn blackout(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: blackout");
    let last = |family: Rc<Family>| {
        let (seq, id) =
            family.ledger.borrow().seen[0].id_at.last_key_value().map(|(seq, id)| (*seq, *id))?;
        (family.origin().keeps == Keeps::All).then_some((family, seq, id))
    };
    let synced: Vec<_> = sim.families().into_iter().filter_map(last).collect();
    // The streams themselves are synced by then.
    sim.sleep(2 * sim.plan.sync_interval.unwrap_or_default() + sim.up_to(5 * SECOND)).await;
    for node in &sim.nodes {
        node.process().die(Death::PowerCut);
    }
    for family in sim.families() {
        family.ledger.borrow_mut().forget();
        // A mirror may be ahead of its origin now.
        let is_checked =
            |copy: &Stream| family.shape == Shape::Sourced && !copy.may_be_single.get();
        let is_spared = !family.is_replicated() && family.streams.len() > 1;
        if !family.streams[1..].iter().all(is_checked) || is_spared {
            family.lose(sim);
        }
    }
    sim.sleep(SECOND).await;
    for node in &sim.nodes {
        node.start(sim);
        if sim.one_in(3) {
            sim.sleep(sim.up_to(20 * SECOND)).await;
        }
    }
    sim.await_rest().await?;
    for (family, seq, id) in synced.iter().filter(|it| !it.0.is_ending.get()) {
        let mut user = User::new(sim, family);
        let get = async || match user.get(family.origin(), &json!({"seq": seq})).await {
            Ok(Err(refusal)) => Err(format!("{} answers no get: {refusal:?}", family.mark())),
            answer => Ok(answer.map(Result::unwrap_or_default)),
        };
        let found = sim.within(PATIENCE, "unsettled", get).await??;
        ensure!(
            found == Some((*seq, *id)),
            "lost",
            "{} has {found:?} for synced {seq}",
            family.mark()
        );
    }
    sim.sleep(5 * SECOND).await;
    Ok(())
}
