//! Checks the contents of account claims.

use super::{Account, Authorization, Destination, Export, Import, Limits, Sharing};
use crate::auth::claims::activation::Activation;
use crate::auth::claims::issues::quote;
use crate::auth::claims::subjects::{self, has_wildcard, is_within};
use crate::auth::claims::user::DATA_IGNORED;
use crate::auth::claims::{Claims, Issues, decode};
use crate::auth::nkey::{Kind, PublicKey};
use crate::base::sorted::SortedMap;
use crate::ds::overlap::Steps;
use crate::model::Rate;

/// Longest description and URL.
const INFO_MAX: usize = 8 * 1024;

impl Claims<Account> {
    /// Validates the claims as of Unix second `now_s`.
    pub fn validate(&self, now_s: i64) -> Issues {
        let mut issues = Issues::default();
        issues.check_time(self, now_s);
        let account = &self.body;
        imports(&account.imports, &self.subject, &mut issues);
        exports(&account.exports, &mut issues);
        if account.limits.tiered_limits.contains_key("") {
            issues.error("Tiered JetStream Limits can not contain a blank \"\" tier name");
        }
        account.default_permissions.check(&mut issues);
        for (source, destinations) in &account.mappings {
            mapping(source, destinations, &mut issues);
        }
        authorization(&account.authorization, &mut issues);
        if let Some(trace) = &account.trace {
            let mut wrong = Issues::default();
            subjects::check_copied(&trace.dest, &mut wrong);
            if let Some(first) = wrong.all().next() {
                issues.error(format!("the account Trace.Destination {first}"));
            }
            if has_wildcard(&trace.dest) {
                let dest = quote(trace.dest.as_bytes());
                issues.error(format!(
                    "the account Trace.Destination subject {dest} is not a valid publish subject"
                ));
            }
            if !(0..=100).contains(&trace.sampling) {
                issues.error(format!(
                    "the account Trace.Sampling value '{}' is not valid, should be in the range \
                     [1..100]",
                    trace.sampling
                ));
            }
        }
        account.check_counts(&mut issues);
        if let Err(e) = Rate::of_tags(&account.tags) {
            issues.error(format!("tag {e}"));
        }
        for known in &account.signing_keys {
            if PublicKey::parse_kind(&known.key, Kind::Account).is_err() {
                issues.error(match known.template {
                    Some(_) => format!("{} is not an account public key", known.key),
                    None => {
                        let key = quote(known.key.as_bytes());
                        format!("{key} is not a valid account signing key")
                    }
                });
            }
        }
        info(&account.description, &account.info_url, &mut issues);
        if !["", "system", "owner"].contains(&account.cluster_traffic.as_str()) {
            let traffic = quote(account.cluster_traffic.as_bytes());
            issues.error(format!("unknown cluster traffic option: {traffic}"));
        }
        if account.limits_data() {
            issues.warning(DATA_IGNORED);
        }
        let self_signed = PublicKey::parse_kind(&self.issuer, Kind::Account).is_ok();
        if self_signed && !account.has_no_limits_set() {
            issues.warning("self-signed account JWTs shouldn't contain operator limits");
        }
        issues
    }
}

impl Account {
    /// Whether the account or one of its scoped keys has a `data` limit.
    pub fn limits_data(&self) -> bool {
        let mut templates = self.signing_keys.iter().filter_map(|key| key.template.as_ref());
        self.limits.data > 0 || templates.any(|template| template.limits_data())
    }

    fn has_no_limits_set(&self) -> bool {
        self.limits == Limits::default() && self.jetstream == Default::default()
    }

    fn check_counts(&self, issues: &mut Issues) {
        let exceeds = |list: usize, most: i64| {
            i64::try_from(list).is_ok_and(|count| most != -1 && count > most)
        };
        if exceeds(self.imports.len(), self.limits.imports) {
            issues.error("the account contains more imports than allowed by the operator");
        }
        if exceeds(self.exports.len(), self.limits.exports) {
            issues.error("the account contains more exports than allowed by the operator");
        }
        let wildcards = self.exports.iter().any(|export| has_wildcard(&export.subject));
        if wildcards && self.limits.exports != -1 && !self.limits.wildcards {
            issues.error(
                "the account contains wildcard exports that are not allowed by the operator",
            );
        }
    }
}

fn info(description: &str, url: &str, issues: &mut Issues) {
    if description.len() > INFO_MAX {
        issues.error("Description is too long");
    }
    if url.len() > INFO_MAX {
        issues.error("Info URL is too long");
    }
    let host = url.split_once("://").map(|(_, rest)| rest.split(['/', '?', '#']).next());
    if !url.is_empty() && host.flatten().is_none_or(str::is_empty) {
        issues.error("error parsing info url: no hostname or scheme");
    }
}

fn imports(imports: &[Import], importer: &str, issues: &mut Issues) {
    let local = |one: &Import| match (one.to.as_str(), one.local_subject.as_str()) {
        ("", "") => one.subject.clone(),
        ("", local) => subjects::without_references(local),
        (to, _) => to.to_owned(),
    };
    let locals: Vec<String> = imports.iter().map(local).collect();
    let mut services = SortedMap::<&str, Vec<usize>>::new();
    for (at, one) in imports.iter().enumerate().filter(|(_, one)| one.kind == Sharing::Service) {
        services.entry(&one.account).or_default().push(at);
    }
    // One issue for each import, not for each pair of them: the first one that it overlaps.
    let (mut overlapped, mut steps) = (vec![usize::MAX; imports.len()], Steps::default());
    let searched = services.values().try_for_each(|places| {
        let subjects: Vec<&String> = places.iter().map(|at| &locals[*at]).collect();
        subjects::for_each_nested(&subjects, &mut steps, |inner, outer| {
            let first = &mut overlapped[places[inner.max(outer)]];
            *first = places[inner.min(outer)].min(*first);
        })
    });
    if let Err(e) = searched {
        issues.error(format!("imports: {e}"));
    }
    for ((one, local), other) in imports.iter().zip(&locals).zip(overlapped) {
        if let Some(other) = locals.get(other) {
            let [local, other, account] =
                [local, other, &one.account].map(|text| quote(text.as_bytes()));
            issues.error(format!(
                "overlapping subject namespace for {local} and {other} in same account {account}"
            ));
        }
        import(one, importer, issues);
    }
}

fn import(import: &Import, importer: &str, issues: &mut Issues) {
    let subject = quote(import.subject.as_bytes());
    match import.kind {
        Sharing::Unknown => issues.error("invalid import type: \"unknown\""),
        Sharing::Service if import.allow_trace => {
            issues.error("AllowTrace only valid for stream import");
        }
        _ => {}
    }
    if import.account.is_empty() {
        issues.error("account to import from is not specified");
    }
    if !import.to.is_empty() {
        issues.warning("the field to has been deprecated (use LocalSubject instead)");
    }
    subjects::check(&import.subject, issues);
    if !import.local_subject.is_empty() {
        subjects::check_renaming(&import.local_subject, &import.subject, issues);
        if !import.to.is_empty() {
            issues.error("Local Subject replaces To");
        }
    }
    if import.share && import.kind != Sharing::Service {
        issues.error(format!(
            "sharing information (for latency tracking) is only valid for services: {subject}"
        ));
    }
    if import.token.is_empty() {
        return;
    }
    match decode::<Activation>(&import.token) {
        Ok(token) => activation(&token, import, importer, issues),
        Err(_) => {
            issues.error(format!("import {subject} contains an invalid activation token"));
        }
    }
}

/// Checks that an activation token matches the import and the importer.
pub(super) fn activation(
    token: &Claims<Activation>,
    import: &Import,
    importer: &str,
    issues: &mut Issues,
) {
    let subject = quote(import.subject.as_bytes());
    if token.issuer != import.account && token.body.issuer_account != import.account {
        issues.error(format!("activation token doesn't match account for import {subject}"));
    }
    if token.subject != importer {
        issues.error(format!(
            "activation token doesn't match account it is being included in, {subject}"
        ));
    }
    if token.body.kind != import.kind {
        let (token, import) = (token.body.kind.as_str(), import.kind.as_str());
        issues.error(format!(
            "mismatch between token import type {token} and type of import {import}"
        ));
    }
    token.check(issues);
    if !is_within(import.remote_subject(), &token.body.subject) {
        let allowed = quote(token.body.subject.as_bytes());
        issues.error(format!(
            "activation token import subject {allowed} doesn't match import {subject}"
        ));
    }
}

fn exports(exports: &[Export], issues: &mut Issues) {
    exports.iter().for_each(|one| export(one, issues));
    for kind in [Sharing::Service, Sharing::Stream] {
        let subjects: Vec<&String> =
            exports.iter().filter(|one| one.kind == kind).map(|one| &one.subject).collect();
        let mut first = vec![None; subjects.len()];
        let note = |inner: usize, outer: usize| _ = first[outer].get_or_insert(inner);
        if let Err(e) = subjects::for_each_nested(&subjects, &mut Steps::default(), note) {
            issues.error(format!("exports: {e}"));
        }
        let mut covered = SortedMap::new();
        for (outer, inner) in subjects.iter().zip(first) {
            if let Some(inner) = inner {
                covered.entry(outer).or_insert(subjects[inner]);
            }
        }
        for (outer, inner) in covered {
            let (outer, inner) = (quote(outer.as_bytes()), quote(inner.as_bytes()));
            let kind = kind.as_str();
            issues.error(format!("{kind} export subject {outer} already exports {inner}"));
        }
    }
}

fn export(export: &Export, issues: &mut Issues) {
    let is_service = export.kind == Sharing::Service;
    let response = quote(export.response_type.as_bytes());
    if export.kind == Sharing::Unknown {
        issues.error("invalid export type: \"unknown\"");
    }
    if is_service && !["", "Singleton", "Stream", "Chunked"].contains(&&export.response_type[..]) {
        issues.error(format!("invalid response type for service: {response}"));
    }
    if export.kind == Sharing::Stream {
        if !export.response_type.is_empty() {
            issues.error(format!("invalid response type for stream: {response}"));
        }
        if export.allow_trace {
            issues.error("AllowTrace only valid for service export");
        }
    }
    if let Some(latency) = &export.service_latency {
        if !is_service {
            issues.error("latency tracking only permitted for services");
        }
        if !(0..=100).contains(&latency.sampling) {
            issues.error("sampling percentage needs to be between 1-100");
        }
        subjects::check_copied(&latency.results, issues);
        if has_wildcard(&latency.results) {
            issues.error("results subject can not contain wildcards");
        }
    }
    if export.response_threshold < 0 {
        issues.error("negative response threshold is invalid");
    }
    if export.response_threshold > 0 && !is_service {
        issues.error("response threshold only valid for services");
    }
    subjects::check(&export.subject, issues);
    let position = usize::try_from(export.account_token_position).unwrap_or(usize::MAX);
    if position > 0 {
        let subject = &export.subject;
        if !has_wildcard(subject) {
            issues.error(format!(
                "Account Token Position can only be used with wildcard subjects: {subject}"
            ));
        } else {
            match subject.split('.').nth(position - 1) {
                Some("*") => {}
                Some(token) => issues.error(format!(
                    "Account Token Position {position} matches '{token}' but must match a * in: \
                     {subject}"
                )),
                None => issues.error(format!(
                    "Account Token Position {position} exceeds length of subject '{subject}'"
                )),
            }
        }
    }
    info(&export.description, &export.info_url, issues);
}

fn mapping(source: &str, destinations: &[Destination], issues: &mut Issues) {
    subjects::check_copied(source, issues);
    let source = quote(source.as_bytes());
    let mut totals: SortedMap<&str, u32> = SortedMap::new();
    for destination in destinations {
        subjects::check(&destination.subject, issues);
        if destination.share() > 100 {
            let weight = destination.share();
            issues.error(format!("Mapping {source} has a weight {weight} that exceeds 100"));
        }
        *totals.entry(&destination.cluster).or_default() += u32::from(destination.share());
    }
    for (cluster, _) in totals.iter().filter(|(_, total)| **total > 100) {
        let place = match *cluster {
            "" => String::new(),
            cluster => format!(" in cluster {}", quote(cluster.as_bytes())),
        };
        issues.error(format!(
            "Mapping {source}{place} exceeds 100% among all of it's weighted to mappings"
        ));
    }
}

fn authorization(authorization: &Authorization, issues: &mut Issues) {
    let Authorization { auth_users, allowed_accounts, xkey } = authorization;
    let is = |kind: Kind, key: &str| PublicKey::parse_kind(key, kind).is_ok();
    if !allowed_accounts.is_empty() && auth_users.is_empty() {
        issues.error("External authorization cannot have accounts without users specified");
    }
    for user in auth_users.iter().filter(|user| !is(Kind::User, user)) {
        let user = quote(user.as_bytes());
        issues.error(format!("AuthUser {user} is not a valid user public key"));
    }
    for account in allowed_accounts {
        if account == "*" && allowed_accounts.len() > 1 {
            issues.error("AllowedAccounts can only be a list of accounts or \"*\"");
        } else if account != "*" && !is(Kind::Account, account) {
            let account = quote(account.as_bytes());
            issues.error(format!("Account {account} is not a valid account public key"));
        }
    }
    if !xkey.is_empty() && !is(Kind::Curve, xkey) {
        issues.error(format!("XKey {} is not a valid public xkey", quote(xkey.as_bytes())));
    }
}
