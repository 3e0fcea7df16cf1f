//! Reconciles this server with the table of assignments: opens, updates and removes its streams and
//! consumers.

use super::identity::stored_creation;
use super::{Assets, failures, open};
use crate::base::json;
use crate::jetstream::common::response;
use crate::jetstream::common::subjects::{CONSUMER_RESULT, STREAM_RESULT};
use crate::jetstream::consumer::{Consumer, StreamExt, is_folder_of_another};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::group::Group;
use crate::jetstream::plan::assignment::{
    Assigned, ConsumerAssignment, RaftGroup, StreamAssignment,
};
use crate::jetstream::plan::consumer_config;
use crate::jetstream::plan::meta_state::Previous;
use crate::jetstream::plan::migration::Asset;
use crate::jetstream::plan::offline::Offline;
use crate::jetstream::plan::table::Change;
use crate::jetstream::stream::losses::manifests;
use crate::jetstream::stream::{JsAccount, Stream};
use crate::model::{StorageType, StreamConfig};
use crate::store::file::{consumer_store, layout};
use serde::Serialize;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Reports to the meta leader that this server cannot run a stream or consumer.
#[derive(Serialize)]
struct Failure<'a> {
    account: &'a str,
    stream: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    consumer: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    create_response: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response: Option<&'a RawValue>,
    is_update: bool,
}

/// Leaves the group of a consumer that lives on elsewhere. A leader hands over, which spares the
/// others an election timeout, and does not announce a deletion. Blocks.
fn leave_consumer_group(consumer: &Consumer) {
    consumer.redirect_source();
    let Some(replica) = consumer.replica() else { return };
    if let Some(group) = replica.group() {
        group.step_down(None);
    }
    replica.leave(true);
}

/// Like [`leave_consumer_group`], for a stream and its consumers.
fn leave_stream_groups(stream: &Stream) {
    stream.consumers().iter().for_each(|consumer| leave_consumer_group(consumer));
    let Some(replica) = stream.replica() else { return };
    if let Some(group) = replica.group() {
        group.step_down(None);
    }
    replica.leave(true);
}

fn apply_config(stream: &Arc<Stream>, assignment: &StreamAssignment) -> Result<(), ApiError> {
    let config = assignment.running_config();
    let has_log = match stream.replica() {
        Some(_) => stream.is_replicated(),
        None => assignment.group.is_replicated(),
    };
    if *stream.config() == config { Ok(()) } else { stream.update(config, has_log) }
}

fn delete_if_there(account: &JsAccount, name: &str) -> Result<(), ApiError> {
    account
        .delete_stream(name)
        .or_else(|e| if e == errors::STREAM_NOT_FOUND { Ok(()) } else { Err(e) })
}

/// Stops a stream and leaves its files. Blocks.
pub(super) fn close(account: &JsAccount, name: &str) {
    if let Some(stream) = account.remove(name) {
        stream.stop();
    }
}

impl Assets {
    /// Reconciles every JetStream account with the table. Blocks.
    pub fn reconcile_all(self: &Arc<Self>) {
        // The sweep also loads the accounts that no client has used yet.
        self.needs_sweep.store(true, Ordering::Relaxed);
        for account in self.accounts() {
            self.reconcile_account(&account.account.name);
        }
    }

    /// Reconciles an account's streams with the table, if this server is live. Blocks.
    pub fn reconcile_account(self: &Arc<Self>, name: &str) {
        if !self.node.is_live() {
            return;
        }
        let Some(account) = self.account(name) else { return };
        let _assigned = self.reconciling.lock();
        let table = self.node.table();
        self.failures.prune(&table);
        self.needs_sweep.store(true, Ordering::Relaxed);
        let running = account.streams().into_iter().map(|stream| stream.config());
        for config in running.chain(account.offline().into_iter().map(|offline| offline.config)) {
            if table.get(name, &config.name).is_none()
                && let Err(e) = account.delete_stream(&config.name)
            {
                self.warn(name, &config.name, &e);
            }
        }
        table
            .of_account(name)
            .for_each(|assigned| self.reconcile_with_consumers(&account, assigned));
    }

    /// Reconciles a stream and all its consumers, without responding to any request.
    pub(super) fn reconcile_with_consumers(
        self: &Arc<Self>,
        account: &Arc<JsAccount>,
        assigned: &Assigned,
    ) {
        let name = &assigned.stream.config.name;
        let check = |result: Result<(), ApiError>| {
            if let Err(e) = result {
                self.warn(&account.account.name, name, &e);
            }
        };
        check(self.apply_stream(account, assigned, None));
        let Ok(stream) = account.stream(name) else { return };
        // The table does not show in which order consumers have come and gone, so deletions count first.
        let _held = stream.replica().map(|replica| replica.hold_admissions());
        for consumer in stream.client_consumers() {
            // A consumer found only on disk may be assigned by later entries, so leave it to the
            // sweep.
            if !assigned.consumers.contains_key(&consumer.name) && consumer.replica().is_some() {
                check(stream.delete_consumer(&consumer.name));
            }
        }
        for consumer in assigned.consumers.values() {
            check(self.apply_consumer(&stream, consumer, None));
        }
    }

    /// Reconciles one stream or consumer, without responding to any request. Blocks.
    pub(super) fn reconcile_asset(self: &Arc<Self>, asset: &Asset) {
        let _assigned = self.reconciling.lock();
        let (table, account) = (self.node.table(), self.account(&asset.account));
        let Some((known, account)) = table.get(&asset.account, &asset.stream).zip(account) else {
            return;
        };
        let applied = match (known.consumers.get(&asset.consumer), account.stream(&asset.stream)) {
            (Some(consumer), Ok(stream)) => self.apply_consumer(&stream, consumer, None),
            (None, Ok(_)) if asset.consumer.is_empty() => self.apply_stream(&account, known, None),
            _ => Ok(()),
        };
        if let Err(e) = applied {
            self.warn(&asset.account, &asset.stream, &e);
        }
    }

    pub(super) fn warn(&self, account: &str, stream: &str, error: &ApiError) {
        let log = &self.ctx.hub.log;
        log.warn(format_args!("JetStream cluster can not settle '{account} > {stream}': {error}"));
    }

    /// Applies a committed change locally and responds to its request. Blocks.
    pub fn apply_change(self: &Arc<Self>, change: &Change, before: &Previous) {
        let (name, stream) = change.place();
        let Some(account) = self.account(name) else {
            if let Change::StreamGone(gone) = change
                && gone.is_purged()
            {
                self.purge_unopened(gone);
            }
            return;
        };
        let _assigned = self.reconciling.lock();
        let table = self.node.table();
        if matches!(change, Change::StreamGone(_) | Change::ConsumerGone(_)) {
            self.failures.prune(&table);
        }
        let was_running = account.stream(stream).is_ok();
        match (change, table.get(name, stream)) {
            (Change::StreamGone(gone), _) => self.remove_stream(&account, gone),
            (_, None) => {}
            (Change::Stream(_) | Change::StreamUpdate(_), Some(assigned)) => {
                if let Err(e) = self.apply_stream(&account, assigned, Some(before)) {
                    self.report_failure(change, before.stream.is_some(), e);
                } else if !was_running && !assigned.consumers.is_empty() {
                    self.reconcile_with_consumers(&account, assigned);
                }
            }
            (Change::Consumer(one), Some(assigned)) => match account.stream(stream) {
                Ok(stream) if Offline::consumer_reason(one).is_none() => {
                    if let Err(e) = self.apply_consumer(&stream, one, Some(before)) {
                        self.report_failure(change, before.consumer.is_some(), e);
                    }
                }
                // An unsupported consumer takes its stream offline, because the stream cannot tell
                // which messages to retain for it.
                _ => self.reconcile_with_consumers(&account, assigned),
            },
            // The consumer has been recreated under the same name.
            (Change::ConsumerGone(gone), Some(assigned))
                if assigned.consumers.contains_key(&gone.name) => {}
            (Change::ConsumerGone(gone), Some(assigned)) => {
                self.remove_consumer(&account, gone);
                if !was_running {
                    self.reconcile_with_consumers(&account, assigned);
                }
            }
        }
        if was_running || account.stream(stream).is_ok() {
            self.node.publish_statsz_soon();
        }
    }

    fn report_failure(&self, change: &Change, is_update: bool, error: ApiError) {
        let (account, stream) = change.place();
        self.warn(account, stream, &error);
        let (to, kind, consumer) = match change {
            Change::Consumer(one) => (CONSUMER_RESULT, "consumer_create", &*one.name),
            _ => (STREAM_RESULT, "stream_create", ""),
        };
        let text = response::encode(kind, Err(error));
        let (create_response, response) =
            if consumer.is_empty() { (Some(&*text), None) } else { (None, Some(&*text)) };
        self.node.send(
            to,
            b"",
            &json::compact(&Failure {
                account,
                stream,
                consumer,
                create_response,
                response,
                is_update,
            }),
        );
    }

    /// Opens, changes or removes a stream. Without `before`, the assignment is not new and has no
    /// request.
    fn apply_stream(
        self: &Arc<Self>,
        account: &Arc<JsAccount>,
        assigned: &Assigned,
        before: Option<&Previous>,
    ) -> Result<(), ApiError> {
        let outcome = self.try_apply_stream(account, assigned, before);
        self.note_attempt([&account.account.name, &assigned.stream.config.name, ""], &outcome);
        outcome
    }

    fn try_apply_stream(
        self: &Arc<Self>,
        account: &Arc<JsAccount>,
        assigned: &Assigned,
        before: Option<&Previous>,
    ) -> Result<(), ApiError> {
        let (assignment, name) = (&assigned.stream, &*assigned.stream.config.name);
        self.drop_predecessor(account, assignment, before.is_some())?;
        if !assignment.group.has(self.node.id) {
            if let Ok(stream) = account.stream(name) {
                leave_stream_groups(&stream);
            }
            return delete_if_there(account, name);
        }
        if assignment.group.deleting {
            // The stream has stopped either way, and the sweep takes what is left of its files.
            if let Err(e) = delete_if_there(account, name) {
                self.warn(&account.account.name, name, &e);
            }
            return Ok(());
        }
        let (is_in_files, offline) =
            (assignment.config.storage == StorageType::File, Offline::assigned(assigned));
        if account.stream(name).is_err() {
            match open::is_folder_of_another(account, name) {
                true if is_in_files || offline.is_some() => return Err(open::folder_taken(name)),
                // A stream in memory needs no folder.
                true => {}
                false => self.drop_predecessor_files(account, assignment)?,
            }
        }
        if let Some(offline) = offline {
            let (account_name, reason) = (&account.account.name, &offline.reason);
            self.ctx.hub.log.warn(format_args!(
                "Detected unsupported stream '{account_name} > {name}': {reason}"
            ));
            account.set_offline(name, offline);
            close(account, name);
            return Ok(());
        }
        account.end_offline(name);
        let old = before.and_then(|before| before.stream.as_ref());
        let takes_archive = assignment.restorer() == Some(&self.node.id.to_string());
        match account.stream(name) {
            Err(_) if takes_archive && old.is_some() => {}
            Err(_) if takes_archive && before.is_some() => self.restore(account, assigned),
            // No client is sending an archive, and no finished restore is on disk to open.
            Err(_)
                if takes_archive
                    && self.ctx.hub.env.fs().metadata(&account.stream_dir(name)).is_err() => {}
            Err(_) => {
                let was_here = old.is_some_and(|old| old.group.has(self.node.id));
                let is_new = before.is_some() && !was_here;
                if is_new {
                    self.check_capacity(assignment, None)?;
                } else if assignment.group.peers.len() == 1
                    && self.unconfirmed.defer(&account.account.name, name)
                {
                    return Ok(());
                }
                let assignment = &assignment.for_follower_of_restore();
                let stream = self.open_stream(account, assignment, is_new)?;
                account.insert(&stream);
                if !is_new
                    && let Some(group) =
                        self.last_group(&account.stream_dir(name), &assignment.group)
                {
                    let last = Arc::new(StreamAssignment { group, ..assignment.without_request() });
                    stream.join(&self.node, &last, false).map_err(errors::stream_create)?;
                    let asset = Asset::new(assignment.account(), name, "");
                    self.leave_last_group(stream.group(), asset);
                    return Ok(());
                }
                stream.join(&self.node, assignment, is_new).map_err(errors::stream_create)?;
            }
            // Upstream's meta leader repeats the last request in each step of a migration.
            Ok(stream) if old.is_none_or(|old| old.reply == assignment.reply) => {
                self.update_stream(account, &stream, &Arc::new(assignment.without_request()))?
            }
            Ok(stream) => {
                self.check_capacity(assignment, Some(&stream.config()))?;
                self.update_stream(account, &stream, assignment)?;
            }
        }
        if let Ok(stream) = account.stream(name) {
            self.save_identity(
                stream.dir().filter(|_| is_in_files).as_deref(),
                assignment.identity(),
            );
        }
        self.migrations.watch(&account.account.name, name, "");
        Ok(())
    }

    /// Ends a running stream whose name now belongs to another one.
    fn drop_predecessor(
        &self,
        account: &JsAccount,
        assignment: &StreamAssignment,
        is_entry: bool,
    ) -> Result<(), ApiError> {
        let name = &assignment.config.name;
        let running = account.stream(name).ok().and_then(|stream| stream.replica());
        let Some(old) = running.map(|replica| replica.assignment()) else { return Ok(()) };
        if old.identity().is_same(&assignment.identity()) {
            return Ok(());
        }
        if !is_entry || old.config.storage == StorageType::Memory {
            // A snapshot has skipped its deletion.
            return account.delete_stream(name);
        }
        // The stream was never deleted: two servers each brought a stream of this name.
        close(account, name);
        self.set_aside(&account.account.name, &account.stream_dir(name))
            .map(drop)
            .map_err(errors::stream_create)
    }

    /// Clears the folder of a stream that does not run, if its name now belongs to another one.
    fn drop_predecessor_files(
        &self,
        account: &JsAccount,
        assignment: &StreamAssignment,
    ) -> Result<(), ApiError> {
        let (name, own) = (&assignment.config.name, assignment.identity());
        let dir = account.stream_dir(name);
        let Some(saved) = self.saved_identity(&dir) else { return Ok(()) };
        // Upstream may have used the folder for the successor meanwhile.
        if saved.identity.is_same(&own) || stored_creation(account, name) == Some(own.created) {
            return Ok(());
        }
        // A younger folder suggests that somebody has put an older meta log back, or that the
        // leaders' clocks differed. In that case its stream was in the table before.
        let created = saved.identity.created;
        let is_earlier = created < own.created || self.node.meta.lock().earlier.contains(&created);
        let is_deleted = self.is_of_this_history(&saved) && is_earlier;
        self.discard(&account.account.name, &dir, is_deleted)
            .map(drop)
            .map_err(errors::stream_create)
    }

    /// Whether this server's own limits allow a stream. The meta leader may have other limits, or
    /// old numbers.
    fn check_capacity(
        &self,
        assignment: &StreamAssignment,
        old: Option<&StreamConfig>,
    ) -> Result<(), ApiError> {
        let options = self.ctx.options.load();
        let capacities = self.ctx.reservations.capacities(&options);
        let (room, error) = match assignment.config.storage {
            StorageType::File => (capacities.file, errors::STORAGE_RESOURCES_EXCEEDED),
            StorageType::Memory => (capacities.memory, errors::MEMORY_RESOURCES_EXCEEDED),
        };
        let more = assignment.config.max_bytes.max(0) - old.map_or(0, |old| old.max_bytes.max(0));
        if more > 0 && !room.fits(more) {
            return Err(error);
        }
        let is_full = usize::try_from(options.limits.max_ha_assets)
            .is_ok_and(|max| max > 0 && self.node.groups.count() > max);
        match is_full && old.is_none() && assignment.group.is_replicated() {
            true => Err(failures::too_many_groups()),
            false => Ok(()),
        }
    }

    fn update_stream(
        self: &Arc<Self>,
        account: &Arc<JsAccount>,
        stream: &Arc<Stream>,
        assignment: &Arc<StreamAssignment>,
    ) -> Result<(), ApiError> {
        apply_config(stream, assignment)?;
        let Some(replica) = stream.replica() else {
            return stream.join_restored(&self.node, assignment).map_err(errors::stream_create);
        };
        replica.reassign(stream, assignment).map_err(errors::stream_update)?;
        if !assignment.subject.is_empty() && !replica.defer_response(assignment) {
            account.publish_stream_advisory(
                &stream.name,
                stream.respond_to(account, assignment, false),
            );
        }
        Ok(())
    }

    /// Opens the stream from disk, or creates it.
    fn open_stream(
        &self,
        account: &Arc<JsAccount>,
        assignment: &StreamAssignment,
        is_new: bool,
    ) -> Result<Arc<Stream>, ApiError> {
        let StreamAssignment { config, created, group, .. } = assignment;
        let (account_name, dir) = (&account.account.name, account.stream_dir(&config.name));
        let replace_config = |problem: &str| {
            let log = &self.ctx.hub.log;
            log.warn(format_args!("{problem}; the cluster's configuration replaces it"));
            open::create(account, assignment.running_config(), *created)
        };
        if self.ctx.hub.env.fs().metadata(&dir).is_ok()
            && !open::is_folder_of_another(account, &config.name)
        {
            if account.uses_folder(&config.name) {
                return Err(errors::stream_create("a restore of this name is ending, try again"));
            }
            // Applying the assignment mends all of a damaged configuration but this time.
            if stored_creation(account, &config.name).is_some_and(|it| it != created.unix_ns())
                && self.saved_identity(&dir).is_some()
                && open::clear_damaged_config(account, &config.name)
            {
                return replace_config(&format!(
                    "{}: does not match its checksum",
                    dir.join(layout::META).display()
                ));
            }
            // A folder without an identity has only its creation time. That alone is not enough: in
            // upstream's files it may differ from the assignment's.
            let may_be_stale = (is_new
                || self.suspects_older_folders(group)
                || self.node.meta.lock().may_be_stale(account_name, &config.name))
                && self.saved_identity(&dir).is_none();
            let is_stale = |stream: &Stream| {
                config.storage == StorageType::Memory
                    || may_be_stale && stream.created.unix_ns() < created.unix_ns()
            };
            match open::recover(account, &dir) {
                Ok(stream) if is_stale(&stream) => stream.stop(),
                Ok(stream) => return apply_config(&stream, assignment).map(|()| stream),
                // Other servers have its messages.
                Err(e) if group.peers.len() > 1 || is_new => {
                    self.ctx
                        .hub
                        .log
                        .warn(format_args!("  Error recreating stream {:?}: {e}", config.name));
                }
                Err(e) if !open::clear_damaged_config(account, &config.name) => {
                    return Err(errors::stream_create(e));
                }
                // The table has the configuration for the only copy's messages.
                Err(e) if !may_be_stale => return replace_config(&e),
                // Nothing tells whose messages these are.
                Err(_) => {
                    self.set_aside(account_name, &dir).map_err(errors::stream_create)?;
                    let stream = open::create(account, assignment.running_config(), *created)?;
                    stream.note_unknown_loss();
                    return Ok(stream);
                }
            }
            self.set_aside(account_name, &dir).map_err(errors::stream_create)?;
        } else if !is_new && group.peers.len() == 1 && config.storage == StorageType::File {
            self.ctx.hub.log.warn(format_args!(
                "Stream '{account_name} > {}' has one replica and no folder, so it begins without messages. Unless \
                 it was assigned while this server was down, they are lost",
                config.name
            ));
            let is_known = manifests(&self.ctx, account_name).lists(&config.name);
            let stream = open::create(account, assignment.running_config(), *created)?;
            if !is_known {
                stream.note_unknown_loss();
            }
            return Ok(stream);
        }
        open::create(account, assignment.running_config(), *created)
    }

    /// Whether this member answers for the deletion of a group: as its leader, or because there is
    /// none.
    fn responds_to_deletion(&self, group: Option<Arc<Group>>) -> bool {
        let leader = group.and_then(|group| group.leader());
        leader.is_none_or(|leader| {
            leader == self.node.id || self.node.peers().all_offline([&leader.to_string()])
        })
    }

    /// Whether this server responds to the deletion of an asset that does not run here.
    fn responds_for_absent(&self, group: &RaftGroup) -> bool {
        group.has(self.node.id) || self.node.is_meta_leader() && self.node.is_without_server(group)
    }

    fn remove_stream(&self, account: &Arc<JsAccount>, gone: &StreamAssignment) {
        let name = &*gone.config.name;
        let responds = match account.stream(name) {
            _ if gone.group.deleting => gone.group.preferred == self.node.id.to_string(),
            Ok(stream) => {
                self.responds_to_deletion(stream.replica().and_then(|replica| replica.group()))
            }
            Err(_) => self.responds_for_absent(&gone.group),
        };
        let deleted = delete_if_there(account, name).and_then(|()| response::success());
        // A stream that could not be opened has left its files, and a former replica may be set aside.
        let places = [&self.ctx.account_dir(&account.account.name), &self.ctx.system_dir()];
        let left = places
            .map(|dir| dir.join(layout::SET_ASIDE))
            .into_iter()
            .chain([account.stream_dir(name)]);
        if left.into_iter().any(|path| self.ctx.hub.env.fs().metadata(&path).is_ok()) {
            self.needs_sweep.store(true, Ordering::Relaxed);
        }
        if responds {
            gone.request().send(account, "stream_delete", deleted);
        }
    }

    fn apply_consumer(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        assignment: &Arc<ConsumerAssignment>,
        before: Option<&Previous>,
    ) -> Result<(), ApiError> {
        let outcome = self.try_apply_consumer(stream, assignment, before);
        self.note_attempt([assignment.account(), &stream.name, &assignment.name], &outcome);
        outcome
    }

    fn try_apply_consumer(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        assignment: &Arc<ConsumerAssignment>,
        before: Option<&Previous>,
    ) -> Result<(), ApiError> {
        let (name, is_member) = (&assignment.name, assignment.group.has(self.node.id));
        let is_in_files = stream.config().storage == StorageType::File;
        let dir = stream
            .consumer_dir(name)
            .filter(|_| is_in_files && !is_folder_of_another(stream, name));
        // A snapshot may have skipped the deletion of an earlier consumer of this name.
        let own = assignment.identity();
        let has_other_files = || {
            let saved = self.saved_identity(dir.as_ref()?)?;
            Some(!saved.identity.is_same(&own))
        };
        if let Ok(consumer) = stream.consumer(name) {
            let created = consumer.created.unix_ns();
            let is_other = match consumer.replica() {
                Some(replica) => !replica.assignment().identity().is_same(&own),
                None if created == own.created => false,
                None => has_other_files().unwrap_or_else(|| {
                    (before.is_some() || self.suspects_older_folders(&assignment.group))
                        && created < own.created
                }),
            };
            if is_other || !is_member {
                leave_consumer_group(&consumer);
                stream.delete_consumer(name)?;
            }
        } else if let Some(dir) = &dir
            && has_other_files() == Some(true)
        {
            // The earlier consumer could not be opened, and a new one would take over its state.
            consumer_store::delete_folder(self.ctx.hub.env.fs(), dir)
                .map_err(errors::consumer_create)?;
        }
        // Before the consumer joins its group, which may ask for its admission at once.
        let note = || stream.replica().inspect(|replica| replica.note_consumers(stream));
        let old = before.and_then(|before| before.consumer.as_ref());
        let is_requested = before.is_some()
            && !assignment.reply.is_empty()
            && old.is_none_or(|old| old.reply != assignment.reply);
        if is_requested || !is_member {
            stream.forget_lost_consumer(name);
        }
        if !is_member {
            note();
            return Ok(());
        }
        let config = assignment.named_config();
        let (consumer, _delivery_pause) = match stream.consumer(name) {
            Ok(consumer) if *consumer.config() == config => (consumer, None),
            Ok(consumer) => (consumer.clone(), consumer.update_paused(config)?),
            Err(_) => {
                let (consumer, delivery_pause) = stream.add_consumer(config, assignment.created)?;
                // Its start must be durable before the answer. With a group, its election sees to that.
                if !assignment.group.is_replicated() && before.is_some() && !consumer.is_volatile()
                {
                    self.ctx
                        .log
                        .sync(stream.account.upgrade().map_or(0, |it| it.logged()))
                        .map_err(errors::consumer_store_failed)?;
                }
                (consumer, Some(delivery_pause))
            }
        };
        note();
        if assignment.group.is_replicated() {
            // Its group has the state.
            stream.forget_lost_consumer(name);
        }
        consumer.set_nameless(consumer_config::name(&assignment.config).is_empty());
        if let Some(replica) = consumer.replica() {
            let is_asked = old.is_some_and(|old| old.reply != assignment.reply);
            let assignment =
                if is_asked { assignment } else { &Arc::new(assignment.without_request()) };
            replica.reassign(&consumer, assignment).map_err(errors::consumer_create)?;
            let filters = consumer_config::filters(&assignment.config);
            let has_new_filters =
                old.is_some_and(|old| filters.ne(consumer_config::filters(&old.config)));
            if !assignment.reply.is_empty() && !replica.defer_response(assignment, has_new_filters)
            {
                consumer.respond_to(assignment);
            }
        } else {
            let is_new = before.is_some() && old.is_none_or(|old| !old.group.has(self.node.id));
            let last = dir.as_ref().and_then(|dir| self.last_group(dir, &assignment.group));
            if let Some(group) = last.filter(|_| !is_new) {
                let last = Arc::new(ConsumerAssignment { group, ..assignment.without_request() });
                consumer.join(&self.node, &last, false).map_err(errors::consumer_create)?;
                let asset = Asset::new(assignment.account(), &stream.name, name);
                self.leave_last_group(consumer.replica().and_then(|it| it.group()), asset);
                return Ok(());
            }
            consumer.join(&self.node, assignment, is_new).map_err(errors::consumer_create)?;
        }
        self.save_consumer_identity(&consumer, dir.as_deref(), own);
        self.migrations.watch(assignment.account(), &stream.name, name);
        Ok(())
    }

    fn remove_consumer(&self, account: &Arc<JsAccount>, gone: &ConsumerAssignment) {
        let mut unopened = Ok(());
        let consumer = account.stream(&gone.stream).and_then(|stream| {
            stream.forget_lost_consumer(&gone.name);
            // A consumer that could not be opened still has files, and holds messages back.
            if stream.is_unopened(&gone.name) {
                let warn = |error: &_| self.warn(&account.account.name, &gone.stream, error);
                unopened = stream.delete_consumer(&gone.name).inspect_err(warn);
            }
            Ok((stream.consumer(&gone.name)?, stream))
        });
        let (responds, deleted) = match consumer {
            Ok((consumer, stream)) => (
                self.responds_to_deletion(consumer.replica().and_then(|replica| replica.group())),
                stream.delete_consumer(&gone.name).and_then(|()| response::success()),
            ),
            Err(_) => {
                (self.responds_for_absent(&gone.group), unopened.and_then(|()| response::success()))
            }
        };
        if responds {
            gone.request().send(account, "consumer_delete", deleted);
        }
    }
}
