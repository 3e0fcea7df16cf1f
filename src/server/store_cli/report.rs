//! Writes the results of a check as text or JSON.

use super::DAMAGED;
use super::check::{Checked, consumer_status, file_status, stream_status};
use super::logs::CheckedLog;
use crate::model::{SequencePair, StreamState, Time};
use crate::store::file::consumers::Consumer;
use crate::store::file::recover::{Damage, IndexUse, RecoverError, Recovered, Remedy};
use crate::store::message::Malformed;
use serde::Serialize;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::PathBuf;

/// Maximum number of deleted ranges, and of unreadable messages, in the text report.
const RANGES_SHOWN: usize = 10;

/// Folders that cannot be read, with the reason.
type Closed = [(PathBuf, String)];

fn time(ns: i64) -> Time {
    if ns == 0 { Time::ZERO } else { Time::from_unix_ns(ns) }
}

/// The state as in STREAM.INFO, without the lists of subjects and deleted messages.
fn state(found: &Recovered, consumers: usize) -> StreamState {
    let totals = &found.totals;
    StreamState {
        messages: totals.messages,
        bytes: totals.bytes,
        first_seq: totals.first_seq,
        first_ts: time(totals.first_ns),
        last_seq: totals.last_seq,
        last_ts: time(totals.last_ns),
        num_subjects: found.subjects.len() as u64,
        num_deleted: found.deleted().len(),
        consumer_count: consumers as u64,
        ..StreamState::default()
    }
}

fn index_word(index: IndexUse) -> &'static str {
    match index {
        IndexUse::Absent => "absent",
        IndexUse::Sound => "sound",
        IndexUse::Outdated => "outdated",
        IndexUse::Damaged => "damaged",
    }
}

fn remedy_word(remedy: Remedy) -> &'static str {
    match remedy {
        Remedy::Cut => "cut",
        Remedy::Quarantine => "quarantine",
        Remedy::Rewrite => "rewrite",
        Remedy::Remove => "remove",
        Remedy::Lost => "lost",
    }
}

fn remedy_sentence(remedy: Remedy) -> &'static str {
    match remedy {
        Remedy::Cut => "a torn write: recovery would cut the file there",
        Remedy::Quarantine => "recovery would set the file aside and keep what is readable",
        Remedy::Rewrite => "recovery would write the file anew",
        Remedy::Remove => "recovery would remove them again",
        Remedy::Lost => "nothing is left to recover",
    }
}

/// Writes one JSON document for all streams.
pub(super) fn json(
    checked: &[Checked],
    logs: &[CheckedLog],
    closed: &Closed,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut document = json!({ "streams": checked.iter().map(stream_json).collect::<Vec<_>>() });
    if !logs.is_empty() {
        document["raft_logs"] = logs.iter().map(log_json).collect();
    }
    if !closed.is_empty() {
        let closed = closed.iter().map(|(dir, why)| json!({ "folder": dir, "error": why }));
        document["unreadable"] = closed.collect();
    }
    serde_json::to_writer(&mut *out, &document)?;
    out.write_all(b"\n")
}

fn log_json(log: &CheckedLog) -> Value {
    let mut fields = json!({ "folder": log.dir, "damage": log.damage });
    if let Some(error) = &log.error {
        fields["error"] = error.as_str().into();
    }
    fields
}

fn value(content: &impl Serialize) -> Value {
    serde_json::to_value(content).unwrap_or_default()
}

fn stream_json(checked: &Checked) -> Value {
    let place = &checked.place;
    let known = checked.consumers.as_deref().unwrap_or_default();
    let consumers: Vec<Value> = known.iter().map(consumer_json).collect();
    let mut fields = match &checked.stream {
        Ok(found) => json!({
            "account": place.account,
            "name": place.stream,
            "created": value(&found.info.created),
            "config": value(&found.info.config),
            "state": value(&state(found, consumers.len())),
            "deleted_ranges": found.deleted().ranges(),
            "blocks": found.blocks.len(),
            "index": index_word(found.index),
            "encrypted": found.key.is_some(),
            "damage": found.damage.iter().map(damage_json).collect::<Vec<_>>(),
            "malformed": found.malformed.iter().map(malformed_json).collect::<Vec<_>>(),
            "set_aside": found.set_aside,
            "consumers": consumers,
        }),
        Err(e) => json!({
            "account": place.account,
            "name": place.stream,
            "error": e.to_string(),
            "consumers": consumers,
        }),
    };
    if let Err(e) = &checked.consumers {
        fields["consumers_error"] = e.to_string().into();
    }
    if checked.in_use {
        fields["in_use"] = true.into();
    }
    fields
}

fn malformed_json((seq, why): &(u64, Malformed)) -> Value {
    json!({ "seq": seq, "cause": why.to_string() })
}

fn damage_json(damage: &Damage) -> Value {
    json!({
        "file": damage.file,
        "offset": damage.offset,
        "length": damage.len,
        "first_seq": damage.seqs.map(|(first, _)| first),
        "last_seq": damage.seqs.map(|(_, last)| last),
        "cause": damage.cause.to_string(),
        "remedy": remedy_word(damage.remedy),
    })
}

/// A consumer with the fields of CONSUMER.INFO.
fn consumer_json(consumer: &Consumer) -> Value {
    let mut fields = json!({ "name": consumer.name });
    match &consumer.info {
        Ok(info) => {
            fields["created"] = value(&info.created);
            fields["config"] = value(&info.config);
        }
        Err(e) => fields["error"] = e.to_string().into(),
    }
    match &consumer.state {
        Ok(state) => {
            fields["delivered"] = value(&state.delivered);
            fields["ack_floor"] = value(&state.ack_floor);
            fields["num_ack_pending"] = state.pending.len().into();
            fields["num_redelivered"] = state.redelivered.len().into();
        }
        Err(e) => fields["state_error"] = e.to_string().into(),
    }
    if let Some(offset) = consumer.journal_damage {
        fields["journal_damage_at"] = offset.into();
    }
    if !consumer.sum_matches {
        fields["meta_sum"] = "mismatch".into();
    }
    fields
}

/// Writes a paragraph for each stream, and one for the Raft logs.
pub(super) fn text(
    checked: &[Checked],
    logs: &[CheckedLog],
    closed: &Closed,
    out: &mut dyn Write,
) -> io::Result<()> {
    for (dir, why) in closed {
        writeln!(out, "Unreadable: {}: {why}\n", dir.display())?;
    }
    if checked.is_empty() && closed.is_empty() {
        writeln!(out, "No streams.")?;
    }
    for checked in checked {
        let place = &checked.place;
        let consumers = checked.consumers.as_deref().unwrap_or_default();
        writeln!(out, "Stream {} of account {}", place.stream, place.account)?;
        if checked.in_use {
            line(out, "In use", "a server changes it; to be sure, check it when that is stopped")?;
        }
        match &checked.stream {
            Ok(found) => stream_text(found, consumers.len(), out)?,
            Err(e) => stream_problem(e, out)?,
        }
        if let Err(e) = &checked.consumers {
            line(out, label(file_status(e)), &e.to_string())?;
        }
        for consumer in consumers {
            consumer_text(consumer, out)?;
        }
        writeln!(out)?;
    }
    if !logs.is_empty() {
        writeln!(out, "Raft logs")?;
    }
    for log in logs {
        line(out, "Log", &log.dir.display().to_string())?;
        log.damage.iter().try_for_each(|damage| line(out, "DAMAGE", damage))?;
        log.error.iter().try_for_each(|error| line(out, "Unreadable", error))?;
    }
    Ok(())
}

/// The word for an exit status.
fn label(status: u8) -> &'static str {
    if status == DAMAGED { "DAMAGE" } else { "Unreadable" }
}

fn stream_problem(problem: &RecoverError, out: &mut dyn Write) -> io::Result<()> {
    let status = stream_status(problem);
    line(out, label(status), &problem.to_string())?;
    if status == DAMAGED {
        line(out, "Messages", "store dump --salvage prints those that are readable")?;
    }
    Ok(())
}

fn line(out: &mut dyn Write, label: &str, content: &str) -> io::Result<()> {
    writeln!(out, "  {:<11} {content}", format!("{label}:"))
}

fn stream_text(found: &Recovered, consumers: usize, out: &mut dyn Write) -> io::Result<()> {
    let (state, config) = (state(found, consumers), &found.info.config);
    let settings = format!(
        "subjects {}, retention {}, compression {}, {}",
        if config.subjects.is_empty() { "none".to_owned() } else { config.subjects.join(" ") },
        word(&config.retention),
        word(&config.compression),
        if found.key.is_some() { "encrypted" } else { "not encrypted" },
    );
    line(out, "Settings", &settings)?;
    let held = format!(
        "{}, {} bytes, {} subjects, {} blocks",
        state.messages,
        state.bytes,
        state.num_subjects,
        found.blocks.len()
    );
    line(out, "Messages", &held)?;
    line(out, "First", &format!("{} at {}", state.first_seq, state.first_ts))?;
    line(out, "Last", &format!("{} at {}", state.last_seq, state.last_ts))?;
    line(out, "Deleted", &deleted(found))?;
    line(out, "Index", index_word(found.index))?;
    for damage in &found.damage {
        line(out, "DAMAGE", &damage_text(damage))?;
    }
    for (seq, why) in found.malformed.iter().take(RANGES_SHOWN) {
        let content = format!("sequence {seq}: {why}: clients cannot read it, remove the message");
        line(out, "DAMAGE", &content)?;
    }
    if found.malformed.len() > RANGES_SHOWN {
        let more = found.malformed.len() - RANGES_SHOWN;
        line(out, "DAMAGE", &format!("{more} more messages that clients cannot read"))?;
    }
    for file in &found.set_aside {
        line(out, "Set aside", &format!("{}: a damaged block, kept", file.display()))?;
    }
    Ok(())
}

fn deleted(found: &Recovered) -> String {
    let gaps = found.deleted();
    let shown = gaps.ranges().iter().take(RANGES_SHOWN).map(|(first, last)| {
        if first == last { format!(" {first}") } else { format!(" {first}-{last}") }
    });
    let shown: String = shown.collect();
    let more = gaps.ranges().len().saturating_sub(RANGES_SHOWN);
    match (gaps.len(), more) {
        (0, _) => "0".to_owned(),
        (count, 0) => format!("{count}:{shown}"),
        (count, more) => format!("{count}:{shown} and {more} more ranges"),
    }
}

fn damage_text(damage: &Damage) -> String {
    format!("{damage}; {}", remedy_sentence(damage.remedy))
}

fn consumer_text(consumer: &Consumer, out: &mut dyn Write) -> io::Result<()> {
    let (name, pair) = (&consumer.name, |pair: SequencePair| {
        format!("{} (stream {})", pair.consumer_seq, pair.stream_seq)
    });
    match &consumer.state {
        Ok(state) => {
            let state = format!(
                "{name}: delivered {}, acknowledged to {}, {} pending, {} redelivered",
                pair(state.delivered),
                pair(state.ack_floor),
                state.pending.len(),
                state.redelivered.len()
            );
            line(out, "Consumer", &state)?;
        }
        Err(e) => {
            line(out, "Consumer", name)?;
            line(out, label(consumer_status(e)), &e.to_string())?;
        }
    }
    if let Some(offset) = consumer.journal_damage {
        let content = format!(
            "{name}: o.log is torn or damaged at byte {offset}; what it has from there on would be \
             delivered again"
        );
        line(out, "DAMAGE", &content)?;
    }
    if let Err(e) = &consumer.info {
        line(out, label(consumer_status(e)), &e.to_string())?;
    } else if !consumer.sum_matches {
        line(out, "DAMAGE", &format!("{name}: meta.sum does not match meta.inf"))?;
    }
    Ok(())
}

/// A setting as its JSON value, without quotes.
fn word(setting: &impl Serialize) -> String {
    match value(setting) {
        Value::String(text) => text,
        other => other.to_string(),
    }
}
