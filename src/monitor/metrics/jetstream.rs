//! JetStream in `/metrics`: the server, its accounts, their streams and, if asked for, consumers.

use super::assets::{Assets, StreamFigures};
use super::text::{Labels, Rows, Text};
use crate::jetstream::Context;
use crate::jetstream::plan::extensions::Status;
use crate::model::{DiscardPolicy, StorageType};

const EXTENSIONS_ACTIVE: &str = "1 if all its `ext.` keys are in effect; absent without any.";

pub fn write(assets: &Assets, text: &mut Text) {
    let ctx = assets.jetstream.context();
    limits(ctx, text);
    latencies(ctx, text);
    accounts(assets, text);
    let labelled = |(account, s): (_, &StreamFigures)| {
        Labels::new(&[("account", account), ("stream", &s.stream.name)])
    };
    let rows: Rows<_> = assets.streams().map(|one| (labelled(one), one.1)).collect();
    streams(&rows, text);
    refusals(&rows, text);
    origins(&rows, text);
    backups(ctx, &rows, text);
    consumers(&rows, ctx.now_ns(), text);
}

/// The server's storage limits and reservations.
fn limits(ctx: &Context, text: &mut Text) {
    let capacities = ctx.reservations.capacities(&ctx.options.load());
    for (name, help, bytes) in [
        ("max_memory", "Memory that JetStream may use.", capacities.memory.total),
        ("max_storage", "Disk space that JetStream may use.", capacities.file.total),
        ("reserved_memory", "Memory that streams have reserved.", capacities.memory.reserved),
        ("reserved_storage", "Disk space that streams have reserved.", capacities.file.reserved),
    ] {
        text.gauge(&format!("nats_jetstream_{name}_bytes"), help, bytes.max(0));
    }
    let help = "1 while streams in files refuse messages for lack of room on the disk.";
    text.gauge("nats_jetstream_disk_full", help, ctx.hub.env.space().is_full());
}

fn latencies(ctx: &Context, text: &mut Text) {
    let (all, none) = (&ctx.latencies, Labels::default);
    let help = "Time from a message's arrival at its stream to its acknowledgement.";
    text.histogram("nats_jetstream_ack_duration_seconds", help, &[(none(), &all.ack)]);
    let help = "Time that a sync of a stream or a Raft log takes.";
    text.histogram("nats_jetstream_sync_duration_seconds", help, &[(none(), &all.sync)]);
    let rows = [("change", &all.api_change), ("info", &all.api_info)]
        .map(|(sort, histogram)| (Labels::new(&[("request", sort)]), histogram));
    let help = "Time from an API request's arrival to its response.";
    text.histogram("nats_jetstream_api_duration_seconds", help, &rows);
}

fn accounts(assets: &Assets, text: &mut Text) {
    let all = assets.accounts.iter();
    let rows: Rows<_> = all.map(|a| (Labels::new(&[("account", a.name())]), a)).collect();
    let mut t = text.table(&rows);
    t.gauge("nats_jetstream_streams", "Streams of an account.", |a| a.streams.len());
    let help = "Streams whose folders are missing, or that have begun anew after that.";
    t.gauge("nats_jetstream_lost_streams", help, |a| a.account.num_lost_streams());
    t.gauge("nats_jetstream_consumers", "Consumers of an account.", |a| {
        a.streams.iter().map(|stream| stream.state.consumer_count).sum::<u64>()
    });
    t.gauge("nats_jetstream_memory_bytes", "Bytes that an account's streams use in memory.", |a| {
        a.account.usage.get(StorageType::Memory)
    });
    t.gauge("nats_jetstream_storage_bytes", "Bytes that an account's streams use on disk.", |a| {
        a.account.usage.get(StorageType::File)
    });
    t.counter("nats_jetstream_api_requests_total", "An account's requests to the API.", |a| {
        a.account.requests.counts().0
    });
    t.counter("nats_jetstream_api_errors_total", "Requests to the API that failed.", |a| {
        a.account.requests.counts().1
    });
    t.gauge("nats_jetstream_api_queued_requests", "Requests that wait for their turn.", |a| {
        let (changes, infos) = a.account.requests.waiting();
        changes + infos
    });
    let help = "An account's budget for its overhead; absent without one.";
    t.gauge("nats_jetstream_account_overhead_limit_bytes", help, |a| a.account.overhead.limit());
    let mut kinds = Rows::new();
    for (labels, a) in &rows {
        let usage = a.account.overhead.usage();
        kinds.extend(usage.map(|(kind, bytes)| (labels.with(&[("kind", kind)]), bytes)));
    }
    let help = "Memory that an account takes beside its messages.";
    text.table(&kinds).gauge("nats_jetstream_account_overhead_bytes", help, |bytes| *bytes);
}

/// A limit's value; none for one that is not set.
fn limit(max: i64) -> Option<i64> {
    (max > 0).then_some(max)
}

fn streams(rows: &Rows<&StreamFigures>, text: &mut Text) {
    let mut t = text.table(rows);
    t.gauge("nats_stream_leader", "1 if this server leads the stream.", |s| s.leads);
    t.gauge("nats_stream_replicas", "Its configured replicas.", |s| s.config.num_replicas);
    t.gauge("nats_stream_messages", "Messages in a stream.", |s| s.state.messages);
    t.gauge("nats_stream_bytes", "Bytes in a stream.", |s| s.state.bytes);
    t.gauge("nats_stream_first_sequence", "Sequence of its first message.", |s| s.state.first_seq);
    t.gauge("nats_stream_last_sequence", "Sequence of its last message.", |s| s.state.last_seq);
    t.gauge("nats_stream_max_messages", "Its limit of messages.", |s| limit(s.config.max_msgs));
    t.gauge("nats_stream_max_bytes", "Its limit of bytes.", |s| limit(s.config.max_bytes));
    t.gauge("nats_stream_write_failed", "1 if a write error has stopped it here.", |s| {
        s.stream.write_error().is_some()
    });
    t.gauge("nats_stream_damaged", "1 while this replica waits for its repair.", |s| {
        s.stream.is_replicated().then(|| s.stream.is_damaged())
    });
    let help = "Messages that it has lost with their files, and that no replica has.";
    t.gauge("nats_stream_lost_messages", help, |s| s.stream.num_lost_messages());
    let help = "Its consumers that have lost their states with their files.";
    t.gauge("nats_stream_lost_consumers", help, |s| s.stream.num_lost_consumers());
    let help = "Comparisons in which this replica differed from its leader.";
    t.counter("nats_stream_mismatches_total", help, |s| s.stream.mismatches());
    t.gauge("nats_stream_discards_new", "1 if it refuses messages at a limit.", |s| {
        s.config.discard == DiscardPolicy::New
    });
    t.gauge("nats_stream_extensions_active", EXTENSIONS_ACTIVE, |s| {
        s.ext.as_ref().map(|ext| ext.status.is_whole())
    });
    let above = |s: &StreamFigures| Some(s.ext.as_ref()?.rate?.counts);
    let help = "Messages above its rate limit whose publisher got an error.";
    t.counter("nats_stream_rate_refused_messages_total", help, |s| Some(above(s)?.refused));
    let help = "Messages above its rate limit whose publisher got no answer.";
    t.counter("nats_stream_rate_dropped_messages_total", help, |s| Some(above(s)?.dropped));
    let statuses = rows.iter().filter_map(|(labels, s)| Some((labels, &s.ext.as_ref()?.status)));
    extensions_off("nats_stream_extensions_off", statuses, text);
}

/// Writes a series for each reason that keeps `ext.` keys from having an effect.
fn extensions_off<'a>(
    name: &str,
    statuses: impl Iterator<Item = (&'a Labels, &'a Status)>,
    text: &mut Text,
) {
    let mut rows = Rows::new();
    for (labels, status) in statuses {
        let reasons = [("leader", !status.off.is_empty()), ("bad_key", !status.errors.is_empty())];
        let found = reasons.into_iter().filter(|(_, applies)| *applies);
        rows.extend(found.map(|(reason, _)| (labels.with(&[("reason", reason)]), true)));
    }
    let help = "1 for each reason why `ext.` keys are not in effect; otherwise absent.";
    text.table(&rows).gauge(name, help, |applies| *applies);
}

/// A series begins with its first refusal, which `increase` would miss. So alerts use the time.
fn refusals(streams: &Rows<&StreamFigures>, text: &mut Text) {
    let mut rows = Rows::new();
    for (labels, s) in streams {
        let all = s.stream.refusals.all().into_iter();
        rows.extend(all.map(|it| (labels.with(&[("cause", it.cause.name())]), it)));
    }
    let mut t = text.table(&rows);
    t.counter("nats_stream_refused_messages_total", "Messages that it has refused.", |it| {
        it.messages
    });
    t.gauge("nats_stream_last_refusal_time_seconds", "When it last refused one.", |it| {
        super::seconds(it.time.unix_ns())
    });
}

/// Only a stream's leader backs it up.
fn backups(ctx: &Context, streams: &Rows<&StreamFigures>, text: &mut Text) {
    let every = ctx.options.load().backup.as_ref().map(|backup| backup.every);
    let help = "The time between two backups of a stream; absent without backups.";
    text.gauge("nats_jetstream_backup_interval_seconds", help, every);
    let failure = ctx.backup_failure.load_full();
    let rows = Rows::from_iter(failure.map(|it| (Labels::new(&[("cause", it.cause)]), true)));
    let help = "1 while backups fail on this server; otherwise absent.";
    text.table(&rows).gauge("nats_jetstream_backup_failing", help, |fails| *fails);
    let (now, help) =
        (ctx.hub.env.clock().now(), "Time since its backup had all that the stream had.");
    text.table(streams).gauge("nats_stream_backup_age_seconds", help, |s| {
        s.stream.backup.load().as_ref().map(|status| now.since(status.since))
    });
}

/// Only a stream's leader reads its origins.
fn origins(streams: &Rows<&StreamFigures>, text: &mut Text) {
    let led = streams.iter().filter(|(_, s)| s.leads);
    let rows: Rows<_> = led
        .flat_map(|(labels, s)| s.origin_rows(|origin| labels.with(&[("origin", &origin.name)])))
        .collect();
    let mut t = text.table(&rows);
    t.gauge("nats_stream_origin_lag_messages", "Messages that a mirror or source lacks.", |o| {
        o.lag
    });
    t.gauge("nats_stream_origin_connected", "1 if the origin answers.", |o| o.active_ns >= 0);
}

fn consumers(streams: &Rows<&StreamFigures>, now_ns: i64, text: &mut Text) {
    let mut rows = Rows::new();
    for (labels, stream) in streams {
        let all = stream.consumers.iter();
        rows.extend(all.map(|one| (labels.with(&[("consumer", &one.0.name)]), one)));
    }
    let help = "1 if this server knows the consumer's leader.";
    text.table(&rows).gauge("nats_consumer_has_leader", help, |(consumer, figures)| {
        let group = || consumer.replica()?.group();
        figures.leads || group().is_some_and(|group| group.leader().is_some())
    });
    let rows: Rows<_> = rows.into_iter().map(|(labels, (_, figures))| (labels, figures)).collect();
    let mut t = text.table(&rows);
    t.gauge("nats_consumer_leader", "1 if this server leads the consumer.", |c| c.leads);
    let help = "Messages that a consumer has yet to deliver; 0 unless this server leads it.";
    t.gauge("nats_consumer_pending_messages", help, |c| c.pending);
    let help = "Delivered messages that wait for an acknowledgement.";
    t.gauge("nats_consumer_unacknowledged_messages", help, |c| c.unacknowledged);
    let help = "The most messages that may wait for an acknowledgement.";
    t.gauge("nats_consumer_max_unacknowledged_messages", help, |c| limit(c.config.max_ack_pending));
    let help = "Unacknowledged messages that were delivered more than once.";
    t.gauge("nats_consumer_redelivered_messages", help, |c| c.redelivered);
    let help = "Pull requests that wait for messages.";
    t.gauge("nats_consumer_waiting_requests", help, |c| c.waiting);
    let help = "The number of the last delivery, redeliveries included.";
    t.gauge("nats_consumer_delivery_sequence", help, |c| c.delivered.consumer_seq);
    let help = "The stream sequence up to which all messages are acknowledged.";
    t.gauge("nats_consumer_ack_floor_sequence", help, |c| c.ack_floor.stream_seq);
    t.gauge("nats_consumer_paused", "1 while a consumer is paused; otherwise absent.", |c| {
        c.config.pause_until.filter(|until| now_ns < until.unix_ns()).map(|_| true)
    });
    t.gauge("nats_consumer_extensions_active", EXTENSIONS_ACTIVE, |c| {
        c.ext.as_ref().map(|ext| ext.status.is_whole())
    });
    let help = "Dead letters that no stream has confirmed yet.";
    t.gauge("nats_consumer_dead_letters_pending", help, |c| {
        Some(c.ext.as_ref()?.dead_letter.as_ref()?.pending)
    });
    let help = "1 while a dead letter could not be stored.";
    t.gauge("nats_consumer_dead_letters_failing", help, |c| {
        Some(!c.ext.as_ref()?.dead_letter.as_ref()?.error.is_empty())
    });
    let help = "Dead letters that a stream has confirmed.";
    t.counter("nats_consumer_dead_letters_stored_total", help, |c| {
        Some(c.ext.as_ref()?.dead_letter.as_ref()?.stored)
    });
    let help = "Messages that their stream removed before their dead letter was stored.";
    t.counter("nats_consumer_dead_letters_missed_total", help, |c| {
        Some(c.ext.as_ref()?.dead_letter.as_ref()?.missed)
    });
    t.gauge("nats_consumer_keys", "Keys with unacknowledged or deferred messages.", |c| {
        Some(c.ext.as_ref()?.max_ack_pending_per_subject?.keys)
    });
    t.gauge("nats_consumer_deferred_messages", "Messages that wait for their key.", |c| {
        Some(c.ext.as_ref()?.max_ack_pending_per_subject?.deferred)
    });
    let statuses = rows.iter().filter_map(|(labels, c)| Some((labels, &c.ext.as_ref()?.status)));
    extensions_off("nats_consumer_extensions_off", statuses, text);
}
