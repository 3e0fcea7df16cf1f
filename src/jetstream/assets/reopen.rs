//! Opens a stream again that an error of the disk has stopped or kept from opening, by the code of a start.
//! It tries until that works.

use super::accounts::EnabledAccounts;
use super::reconcile::close;
use super::{Assets, open};
use crate::base::sorted::SortedSet;
use crate::jetstream::plan::offline::Offline;
use crate::jetstream::stream::JsAccount;
use std::sync::Arc;
use std::time::Duration;

/// The pause before a try doubles from the first time to the second, until no stream has failed for that long.
const PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));

/// Streams by account and name.
type Streams = SortedSet<(String, String)>;

/// Runs forever. `assets` are those of a server in a cluster.
pub async fn run(accounts: Arc<EnabledAccounts>, assets: Option<Arc<Assets>>) {
    let (ctx, mut closed, mut pause) = (&accounts.ctx, Streams::new(), PAUSE.0);
    let clock = ctx.hub.env.clock();
    loop {
        if closed.is_empty() && clock.timeout(PAUSE.1, ctx.stream_failed.notified()).await.is_none()
        {
            ctx.stream_failed.notified().await;
            pause = PAUSE.0;
        }
        clock.sleep(pause).await;
        pause = PAUSE.1.min(pause * 2);
        let (accounts, assets) = (accounts.clone(), assets.clone());
        let reopen = move || reopen_all(&accounts, assets.as_ref(), closed);
        closed = ctx.tasks.blocking(reopen).await.unwrap_or_default();
    }
}

/// Tries the streams that have failed, and those that stayed `closed` last time. Returns those that stay so. Blocks.
fn reopen_all(
    accounts: &EnabledAccounts,
    assets: Option<&Arc<Assets>>,
    mut closed: Streams,
) -> Streams {
    for account in accounts.all() {
        let failed = account.streams().into_iter().filter(|stream| stream.has_disk_error());
        closed.extend(failed.map(|stream| (account.account.name.clone(), stream.name.clone())));
    }
    closed.extend(assets.iter().flat_map(|assets| assets.failures.of_stores()));
    closed.retain(|(account, name)| {
        let Some(js) = accounts.get(account) else { return false };
        js.ctx.hub.log.info(format_args!(
            "Opening stream '{account} > {name}' again after an error of its files"
        ));
        match assets {
            Some(assets) => !assets.reopen(&js, name),
            None => !reopen_alone(&js, name),
        }
    });
    closed
}

/// Returns whether no further try is needed. Meanwhile the stream is offline, so that its name stays taken.
fn reopen_alone(js: &Arc<JsAccount>, name: &str) -> bool {
    let is_running = js.keep_running();
    let config = match js.stream(name) {
        _ if !*is_running => return true,
        Ok(stream) if stream.has_disk_error() => stream.config(),
        Ok(_) => return true,
        Err(_) => match js.offline_stream(name) {
            Some(offline) => offline.config,
            None => return true,
        },
    };
    let reason = "its files cannot be written".to_owned();
    js.set_offline(
        name,
        Offline { config, reason, consumers: Default::default(), is_failed: true },
    );
    close(js, name);
    match open::recover_stream(js, &js.stream_dir(name)) {
        Ok(()) => _ = js.end_offline(name),
        Err(problem) => {
            js.ctx.hub.log.warn(format_args!("  Error recreating stream {name:?}: {problem}"))
        }
    }
    js.stream(name).is_ok()
}

impl Assets {
    /// Returns whether no further try is needed.
    fn reopen(self: &Arc<Self>, account: &Arc<JsAccount>, name: &str) -> bool {
        let _assigned = self.reconciling.lock();
        let table = self.node.table();
        let Some(assigned) = table.get(&account.account.name, name) else { return true };
        if account.stream(name).is_ok_and(|stream| stream.has_disk_error()) {
            close(account, name);
        }
        self.reconcile_with_consumers(account, assigned);
        self.failure(&account.account.name, name, "").is_none()
    }
}
