//! `nats-server token` tells what a configuration makes of a token, without a running server.

use crate::auth::authenticator::Who;
use crate::auth::permissions::CheckerIds;
use crate::auth::tokens::{Reason, Rule, Token};
use crate::base::Env;
use crate::base::limits::{JWT_MAX, TOKEN_CONNECT_MAX};
use crate::base::tasks::TaskScope;
use crate::base::text::decode_file;
use crate::broker::account::GLOBAL_ACCOUNT;
use crate::conn::issuers::Issuers;
use crate::logging::Logger;
use std::fmt::Write as _;
use std::io::Read;

const USAGE: &str = "\
Usage: nats-server token -c FILE < TOKEN

Reads a token from standard input, fetches the keys of the token_issuers in FILE, and prints the token's
rule, user, account and permissions. For each rule before that one, it tells which claims do not match.
Exits with 1, and prints the reason, if the token would be refused.
";

/// The text to print, or why the token is refused.
pub(super) async fn run(env: &Env, args: &[String], input: impl Read) -> Result<String, String> {
    let file = match args {
        [flag, file] if ["-c", "--config", "-config"].contains(&flag.as_str()) => file,
        [flag] if ["-h", "--help", "help"].contains(&flag.as_str()) => return Ok(USAGE.to_owned()),
        _ => return Err(USAGE.trim_end().to_owned()),
    };
    let (mut options, _) = crate::config::load(env, file).map_err(|e| e.to_string())?;
    options.validate().map_err(|e| e.to_string())?;
    let mut bytes = Vec::new();
    let read = input.take(JWT_MAX as u64).read_to_end(&mut bytes);
    let text = read.and_then(|_| decode_file(bytes)).map_err(|e| format!("standard input: {e}"))?;
    let text = String::from_utf8_lossy(&text).into_owned();
    let token = Token::parse(&text).ok_or(
        "standard input has no token: three parts with dots between them. Opaque tokens need an auth callout",
    )?;
    let size = token.text().len();
    if size > TOKEN_CONNECT_MAX.max(usize::try_from(options.max_control_line).unwrap_or(0)) {
        return Err(format!("the token has {size} bytes: raise max_control_line well above that"));
    }

    let (issuers, tasks, came) = (Issuers::default(), TaskScope::new(), env.clock().now());
    issuers.set(issuers.prepare(env, &Logger::none(env), &tasks, &options));
    for issuer in issuers.all().iter() {
        issuer.first_fetch().await;
    }
    let candidates = issuers.of(&token).ok_or_else(|| token.stranger())?;
    let (issuer, verified) = candidates.verify(env.clock(), &token, came).await;
    let (name, misses) = (&issuer.options.name, misses(&issuer.options.rules, &token));
    let admitted =
        verified.and_then(|()| issuers.admit(issuer, &token, None, &CheckerIds::default()));
    let (rule, identity) = admitted.map_err(|e| {
        let misses = if e.reason == Reason::Rule { misses.as_str() } else { "" };
        format!("token of issuer {name:?} not accepted: {e}\n{misses}").trim_end().to_owned()
    })?;

    let user = if let Who::User(user) = &identity.who { user.as_str() } else { "" };
    let account = identity.account.as_deref().unwrap_or(GLOBAL_ACCOUNT);
    let mut text = format!("issuer: {name}\nrule: {rule}\nuser: {user:?}\naccount: {account}\n");
    let types = &issuer.options.rules[rule - 1].connection_types;
    if !types.is_empty() {
        let _ = writeln!(text, "only by: {:?}", Vec::from_iter(types.iter().map(|it| it.name())));
    }
    let listed = identity.permissions.map(|it| it.listed().clone()).unwrap_or_default();
    for (verb, side) in [("publish", listed.publish), ("subscribe", listed.subscribe)] {
        let side = side.unwrap_or_default();
        let allowed = side.allow.map_or_else(|| "all".to_owned(), |list| format!("{list:?}"));
        let _ = writeln!(text, "{verb}: {allowed}");
        if !side.deny.is_empty() {
            let _ = writeln!(text, "{verb} denied: {:?}", side.deny);
        }
    }
    if listed.response.is_some() {
        text.push_str("responses: allowed\n");
    }
    Ok(text + &misses)
}

/// A line for each rule before the first that matches.
fn misses(rules: &[Rule], token: &Token<'_>) -> String {
    let missed = rules.iter().map(|rule| rule.misses(token)).take_while(|it| !it.is_empty());
    let line =
        |(n, why): (usize, Vec<String>)| format!("rule {n} does not match: {}\n", why.join("; "));
    (1..).zip(missed).map(line).collect()
}
