//! `token_issuers`: the identity providers whose tokens admit clients.

use super::options::Options;
use super::read::{ConfigError, Cx, Item, entries};
use super::{Url, authorization, publish_rate, schema, tls};
use crate::auth::grants::{INBOX, is_grant};
use crate::auth::permissions::{Checker, CheckerIds};
use crate::auth::tokens::{KeySet, Rule};
use crate::auth::users::{ConnectionType, SubjectPermission};
use crate::base::Env;
use crate::base::text::decode_file;
use crate::conf::ValueKind;
use crate::tls::TlsOptions;
use std::path::Path;
use std::sync::Arc;

const GLOBAL: &str = "$G";
/// Where Kubernetes mounts a pod's own token and the API server's authority.
const POD_FILES: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// An entry of `token_issuers`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TokenIssuer {
    /// Its users are `name:sub`.
    pub name: String,
    /// Who signs, and where its keys are.
    pub provider: Provider,
    /// `aud` must have one of these.
    pub audiences: Vec<String>,
    /// Whether a connection outlasts its token.
    pub stays: bool,
    /// The first one that matches decides.
    pub rules: Vec<Rule>,
}

/// Who signs tokens. If a reload leaves this as it is and cannot fetch the keys, the last ones serve.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Provider {
    /// Each `iss` that it writes; none for any of a cluster of Kubernetes.
    pub issuers: Vec<String>,
    /// Where its keys are.
    pub keys: KeySource,
    /// For the requests.
    pub tls: TlsOptions,
}

impl Provider {
    /// Its first name, which has the discovery document; empty if it has none.
    pub(crate) fn issuer(&self) -> &str {
        self.issuers.first().map_or("", String::as_str)
    }
}

/// Where the keys of a provider are.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum KeySource {
    /// Its discovery document tells.
    #[default]
    Discovery,
    /// `keys_url`
    Url(Url),
    /// `keys_file`
    File(String),
    /// At an API server.
    Kubernetes {
        /// `None` is the one that the pod's environment names.
        url: Option<Url>,
        /// The server's own token.
        token_file: String,
        /// The authority of the API server, unless `tls` has one.
        ca_file: String,
    },
}

pub(super) fn parse(
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    cx.check(once(item));
    let issuers =
        item.array()?.into_iter().filter_map(|entry| cx.check_with(|cx| issuer(entry, cx)));
    (options.token_issuers, options.token_issuers_defined) = (issuers.collect(), true);
    Ok(())
}

/// Refuses a key that has replaced another of its name, since the first would be lost in silence.
fn once(item: Item<'_>) -> Result<(), ConfigError> {
    match item.value.is_repeated {
        true => Err(item.error(format!(
            "{:?} is given twice, and only the last would count: write it once",
            item.name
        ))),
        false => Ok(()),
    }
}

/// [`once`] for `item` and all within it.
fn all_once(item: Item<'_>) -> Result<(), ConfigError> {
    once(item)?;
    let fields = item.map().into_iter().flat_map(entries);
    fields.chain(item.elements()).try_for_each(all_once)
}

/// Reads a text or a list of them. Some providers' ids are numbers.
fn words(item: Item<'_>) -> Result<Vec<String>, ConfigError> {
    item.array().unwrap_or_else(|_| vec![item]).into_iter().map(Item::word).collect()
}

fn issuer(item: Item<'_>, cx: &mut Cx<'_>) -> Result<TokenIssuer, ConfigError> {
    use schema::TokenIssuer as Key;
    let (mut issuer, mut sources) = (TokenIssuer::default(), Vec::new());
    cx.block(item, "a token issuer to be a map", |entry, cx| {
        match Key::find(&entry.key()) {
            Some(Key::Name) => issuer.name = entry.text()?,
            Some(Key::Issuer) => issuer.provider.issuers = words(entry)?,
            Some(Key::KeysUrl) => sources.push(KeySource::Url(url(entry)?)),
            Some(Key::KeysFile) => {
                let path = entry.text()?;
                if !cx.without_certs {
                    cx.check(read_keys(cx.env, &path).map_err(|e| entry.error(e)));
                }
                sources.push(KeySource::File(path));
            }
            Some(Key::Kubernetes) => sources.extend(kubernetes(entry, cx)?),
            Some(Key::Audience) => issuer.audiences = words(entry)?,
            Some(Key::Tls) => issuer.provider.tls = tls::block(entry, tls::Context::Client, cx)?,
            Some(Key::AtExpiry) => {
                issuer.stays = match entry.text()?.to_ascii_lowercase().as_str() {
                    "close" => false,
                    "stay" => true,
                    _ => return Err(entry.error("at_expiry must be close or stay")),
                }
            }
            Some(Key::Rules) => {
                cx.check(all_once(entry));
                let rules = entry.array()?.into_iter().map(|entry| rule(entry, cx));
                issuer.rules = rules.collect::<Result<_, _>>()?;
            }
            None => cx.unknown(entry),
        }
        Ok(())
    })?;
    issuer.provider.keys = sources.pop().unwrap_or_default();
    match sources.is_empty() {
        true => Ok(issuer),
        false => Err(item.error("give only one of keys_url, keys_file and kubernetes")),
    }
}

fn url(item: Item<'_>) -> Result<Url, ConfigError> {
    Url::parse(item.string()?).map_err(|e| item.error(e))
}

fn kubernetes(item: Item<'_>, cx: &mut Cx<'_>) -> Result<Option<KeySource>, ConfigError> {
    use schema::Kubernetes as Key;
    let (mut at, mut token_file, mut ca_file) =
        (None, format!("{POD_FILES}/token"), format!("{POD_FILES}/ca.crt"));
    match item.boolean() {
        Ok(false) => return Ok(None),
        Ok(true) => {}
        Err(_) => cx.block(item, "kubernetes to be true or a map", |entry, cx| {
            match Key::find(&entry.key()) {
                Some(Key::Url) => at = Some(url(entry)?),
                Some(Key::TokenFile) => token_file = entry.text()?,
                Some(Key::CaFile) => ca_file = entry.text()?,
                None => cx.unknown(entry),
            }
            Ok(())
        })?,
    }
    Ok(Some(KeySource::Kubernetes { url: at, token_file, ca_file }))
}

fn rule(item: Item<'_>, cx: &mut Cx<'_>) -> Result<Rule, ConfigError> {
    use schema::TokenRule as Key;
    let mut rule = Rule::default();
    cx.block(item, "a rule to be a map", |entry, cx| {
        match Key::find(&entry.key()) {
            Some(Key::Claims) => cx.block(entry, "claims to be a map", |claim, _| {
                let values = claim_values(claim)?.into_iter();
                rule.claims.extend(values.map(|value| (claim.name.to_owned(), value)));
                Ok(())
            })?,
            Some(Key::Account) => rule.account = Some(entry.text()?).filter(|name| name != GLOBAL),
            Some(Key::Permissions) => {
                rule.permissions = Some(Arc::new(authorization::permissions(entry, cx)?));
            }
            Some(Key::AllowedConnectionTypes) => {
                let names = authorization::connection_types(entry, cx);
                let types = names.iter().filter_map(|name| ConnectionType::from_name(name));
                rule.connection_types = types.collect();
                if entry.array().is_ok_and(|listed| listed.is_empty()) {
                    return Err(entry.error(
                        "an empty list would allow all types: name some, or leave the key out",
                    ));
                }
            }
            Some(Key::PublishRate) => rule.publish_rate = Some(publish_rate::parse(entry)?),
            None => cx.unknown(entry),
        }
        Ok(())
    })?;
    Ok(rule)
}

/// What a token must have in a claim: one value, or each word of a scope.
fn claim_values(claim: Item<'_>) -> Result<Vec<String>, ConfigError> {
    let name = claim.name;
    let wrong = |text: &str| Err(claim.error(format!("claim {name:?}: {text}")));
    let value = match (claim.kind(), claim.value.written.as_deref()) {
        (ValueKind::Bool(_), Some(word @ ("true" | "false"))) => word.to_owned(),
        (ValueKind::Bool(value), word) => {
            let word = word.unwrap_or_default();
            return wrong(&format!("write \"{word}\" in quotes for that text, or else {value}"));
        }
        (ValueKind::Array(_), _) => return wrong("it takes one value: write a rule for each"),
        (ValueKind::Map(_), _) => {
            return wrong(&format!("name a nested claim as \"/{name}/inner\""));
        }
        _ => claim.word()?,
    };
    let values = match Rule::has_words(name) {
        true => value.split_ascii_whitespace().map(str::to_owned).collect(),
        false => vec![value.clone()],
    };
    if name.starts_with("$.") || name.contains(['[', '*']) {
        wrong("name a nested claim as outer.inner; any member of a list matches")
    } else if value.trim_ascii().is_empty() {
        wrong("its value is empty; \"*\" matches any")
    } else if value.contains("{{") {
        wrong("only permissions can have {{claim(name)}}")
    } else if values.iter().any(|value| value.trim_matches('*').contains('*')) {
        wrong("its value can have * only at its beginning and its end")
    } else {
        Ok(values)
    }
}

/// Refuses permissions that leave a direction open without saying so.
fn check_directions(rule: &Rule) -> Result<(), String> {
    let Some(permissions) = &rule.permissions else { return Ok(()) };
    let is_empty = |side: &SubjectPermission| side.allow.is_none() && side.deny.is_empty();
    let open = if permissions.publish.as_ref().is_none_or(is_empty) {
        "publish"
    } else if permissions.subscribe.as_ref().is_some_and(is_empty) {
        "subscribe"
    } else {
        return Ok(());
    };
    Err(format!(
        "its users could {open} to every subject: list what they need under {open}, or write \
         {open} {{ deny: \">\" }} for nothing, or {open}: \">\" for all"
    ))
}

/// Reads a `keys_file`. Blocks.
pub(crate) fn read_keys(env: &Env, path: &str) -> Result<KeySet, String> {
    let bytes = env.fs().read(Path::new(path)).and_then(decode_file);
    let bytes = bytes.map_err(|e| crate::base::fs::reason(&e));
    bytes.and_then(|bytes| KeySet::parse(&bytes)).map_err(|e| format!("{path}: {e}"))
}

impl Options {
    /// Whether clients must log in because of `token_issuers`.
    pub(crate) fn asks_for_tokens(&self) -> bool {
        self.token_issuers_defined || !self.token_issuers.is_empty()
    }

    /// Describes the rules that do less than they seem to.
    pub(super) fn doubtful_token_rules(&self) -> Vec<String> {
        let mut doubts = Vec::new();
        for TokenIssuer { name, rules, .. } in &self.token_issuers {
            for (n, rule) in (1..).zip(rules) {
                let mut doubt =
                    |text| doubts.push(format!("token issuer {name:?}: rule {n}: {text}"));
                if let Some(at) = rules[..n - 1].iter().position(|earlier| earlier.hides(rule)) {
                    doubt(format!(
                        "rule {} takes all its tokens; put the narrower rule first",
                        at + 1
                    ));
                }
                // With grants, their inbox is what users expect.
                let publish = rule.permissions.iter().filter(|it| it.subscribe.is_none());
                let mut publish = publish.flat_map(|it| &it.publish);
                if publish.any(|side| !side.allow.iter().flatten().any(|entry| is_grant(entry))) {
                    doubt(format!(
                        "its users may subscribe only to their inboxes; write subscribe: {INBOX:?}, or list what they need"
                    ));
                }
            }
        }
        doubts
    }

    pub(super) fn check_token_issuers(&self) -> Result<(), String> {
        for (at, issuer) in self.token_issuers.iter().enumerate() {
            let checked = match self.token_issuers[..at].iter().any(|it| it.name == issuer.name) {
                true => Err("another one has this name".to_owned()),
                false => self.check_token_issuer(issuer),
            };
            checked.map_err(|e| format!("token issuer {:?}: {e}", issuer.name))?;
        }
        Ok(())
    }

    fn check_token_issuer(&self, issuer: &TokenIssuer) -> Result<(), String> {
        let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
        let is_learned = matches!(issuer.provider.keys, KeySource::Kubernetes { .. });
        let issuers = &issuer.provider.issuers;
        let problem = if self.operator.is_on() {
            "operator mode admits only its own JWTs; use an auth callout there"
        } else if issuer.name.is_empty() || !issuer.name.bytes().all(is_plain) {
            "it needs a name of letters, digits, dots, - and _"
        } else if issuers.is_empty() && !is_learned || issuers.iter().any(String::is_empty) {
            "it needs issuer, the iss of its tokens, or kubernetes: true"
        } else if issuers.iter().any(|name| name.contains(['*', '{'])) {
            "issuer is compared exactly: give each tenant an entry of its own"
        } else if issuer.audiences.is_empty() || issuer.audiences.iter().any(String::is_empty) {
            "it needs an audience, or tokens for any other service would count here"
        } else if issuer.rules.is_empty() {
            "it needs rules"
        } else {
            let check = |(n, rule)| self.check_rule(rule).map_err(|e| format!("rule {n}: {e}"));
            return (1..).zip(&issuer.rules).try_for_each(check);
        };
        Err(problem.to_owned())
    }

    fn check_rule(&self, rule: &Rule) -> Result<(), String> {
        if rule.claims.is_empty() {
            return Err("it needs claims, since some providers sign for all their customers; \
                        claims { sub: \"*\" } admits every user"
                .to_owned());
        }
        if let Some(name) = &rule.account
            && self.accounts.iter().all(|account| account.name != *name)
        {
            return Err(format!("the account {name:?} is not configured"));
        }
        check_directions(rule)?;
        let sample = self
            .complete(rule)
            .sample_permissions()
            .map_err(|e| e.to_string())?
            .unwrap_or_default();
        Checker::compile(&sample, &CheckerIds::default()).map(drop).map_err(|e| e.to_string())
    }

    /// The rules of `issuer`, with the permissions that a configured user would get in their place.
    pub(crate) fn rules_of(&self, issuer: &TokenIssuer) -> Vec<Rule> {
        issuer.rules.iter().map(|rule| self.complete(rule)).collect()
    }

    fn complete(&self, rule: &Rule) -> Rule {
        let name = rule.account.as_deref().unwrap_or(GLOBAL);
        let defaults = match self.accounts.iter().find(|account| account.name == name) {
            Some(account) => &account.default_permissions,
            None => &self.default_permissions,
        };
        let mut permissions = rule.permissions.clone();
        if let Some(own) = permissions.as_mut().filter(|own| own.subscribe.is_none()) {
            let inbox = SubjectPermission { allow: Some(vec![INBOX.to_owned()]), deny: Vec::new() };
            Arc::make_mut(own).subscribe = Some(inbox);
        }
        let mut permissions = permissions.or_else(|| defaults.clone());
        let callout = self.auth_callout.as_ref().map(|callout| callout.account.as_str());
        if callout.is_some_and(|own| own == name || own.is_empty() && name == GLOBAL) {
            let own = permissions.as_deref().cloned().unwrap_or_default();
            permissions = Some(Arc::new(own.without_callout()));
        }
        Rule { permissions, ..rule.clone() }
    }
}
