//! Checks that exports and imports name existing accounts and valid subjects, and that an export
//! allows each import.

use super::{AccountOptions, Approvals, Export, ExportKind, Import, ImportKind, ServiceResponse};
use crate::base::sorted::SortedSet;
use crate::config::go::quote;
use crate::config::options::Options;
use crate::config::read::{Cx, Item};
use crate::wire::subject;

/// Checks the links of all accounts. Like upstream, reports errors at the position of the block.
pub(super) fn check(item: Item<'_>, options: &Options, cx: &mut Cx<'_>) {
    let global = !options.mappings.is_empty();
    let names: SortedSet<_> = options.accounts.iter().map(|account| &account.name[..]).collect();
    let known = |name: &str| global && name == "$G" || names.contains(name);
    let accounts = || options.accounts.iter();
    let mut report = |message: Option<String>| {
        if let Some(message) = message {
            cx.error(item.error(message));
        }
    };
    for what in ["stream", "service"] {
        for AccountOptions { exports, .. } in accounts() {
            for (at, export) in exports.iter().enumerate() {
                if export.is_service() == (what == "service") {
                    check_export(export, &exports[..=at], what, known)
                        .for_each(|e| report(Some(e)));
                }
            }
        }
    }
    let mut approvals = Approvals::new(&options.accounts);
    for what in ["stream", "service"] {
        for account in &options.accounts {
            let of_kind = |import: &&Import| {
                matches!(import.kind, ImportKind::Stream { .. }) == (what == "stream")
            };
            for import in account.imports.iter().filter(of_kind) {
                report(check_import(import, what, known).or_else(|| {
                    let error = approvals.approve(&account.name, import).err()?;
                    let name = quote(&import.subject);
                    Some(format!("Error adding {what} import {name}: {error}"))
                }));
            }
        }
    }
}

/// `so_far` are the account's exports up to and with this one.
fn check_export<'a>(
    export: &'a Export,
    so_far: &[Export],
    what: &'a str,
    known: impl Fn(&str) -> bool + 'a,
) -> impl Iterator<Item = String> + 'a {
    let names = export.accounts.iter().flatten();
    let missing = names
        .filter(move |name| !known(name.as_str()))
        .map(move |name| format!("{} account not defined for {what} export", quote(name)));
    missing.chain(export_problem(export, so_far))
}

/// Like upstream, does not check the subject of the export itself.
fn export_problem(export: &Export, so_far: &[Export]) -> Option<String> {
    let name = quote(&export.subject);
    let position = export.account_token_position as usize;
    if position > 0 && subject::token_at(export.subject.as_bytes(), position) != b"*" {
        let what = if export.kind == ExportKind::Stream { "stream" } else { "service" };
        return Some(format!("Error adding {what} export {name}: sublist: invalid subject"));
    }
    let ExportKind::Service { latency: Some(latency), .. } = &export.kind else { return None };
    let to = &latency.subject;
    // A service would get the results as requests. Upstream accepts that of a later export.
    let gets_results = |other: &Export| {
        other.is_service() && subject::subset_match(to.as_bytes(), other.subject.as_bytes())
    };
    let has_many_responses = |other: &Export| {
        let ExportKind::Service { response, .. } = other.kind else { return false };
        other.subject == export.subject && response != ServiceResponse::Singleton
    };
    let problem =
        if !subject::is_valid_publish_subject(to.as_bytes()) || so_far.iter().any(gets_results) {
            "invalid publish subject"
        } else if so_far.iter().any(has_many_responses) {
            "bad service response type"
        } else {
            return None;
        };
    let to = quote(to);
    Some(format!("Error adding service latency sampling for {name} on subject {to}: {problem}"))
}

fn check_import(import: &Import, what: &str, known: impl Fn(&str) -> bool) -> Option<String> {
    if !known(&import.account) {
        let name = quote(&import.account);
        return Some(format!("{name} account not defined for {what} import"));
    }
    let ImportKind::Stream { prefix, .. } = &import.kind else { return None };
    subject::has_wildcard(prefix.as_bytes()).then(|| {
        let name = quote(&import.subject);
        format!(
            "Error adding stream import {name}: stream import prefix can not contain wildcard \
             tokens"
        )
    })
}
