//! `/debug/vars`: the command line without its secrets, and memory statistics.

use super::Monitor;
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::base::host;
use crate::base::secret::Secret;
use serde::Serialize;

const MASK: &str = "[REDACTED]";

#[derive(Debug, Serialize)]
struct Vars {
    cmdline: Vec<String>,
    memstats: MemStats,
}

/// The part of Go's `runtime.MemStats` that the kernel measures.
#[derive(Debug, Serialize)]
struct MemStats {
    #[serde(rename = "Sys", skip_serializing_if = "Option::is_none")]
    sys: Option<u64>,
}

pub fn handle(monitor: &Monitor, _: &Query) -> Result<Reply, Refusal> {
    let env = &monitor.ctx.hub.env.ungated();
    let memstats = MemStats { sys: host::data_bytes(env) };
    let vars = Vars { cmdline: redact(env.command_line()), memstats };
    if monitor.over_http { Ok(Reply::same_origin_json(&vars)) } else { monitor.reply(&vars) }
}

/// Hides credentials in both `-flag value` and `-flag=value`.
fn redact(args: &[Secret]) -> Vec<String> {
    let (mut shown, mut previous) = (Vec::new(), "");
    for arg in args {
        let arg: &str = arg;
        let own = match arg.split_once('=') {
            Some((flag, value)) if flag.starts_with('-') => {
                format!("{flag}={}", redact_value(flag, value))
            }
            _ => arg.to_owned(),
        };
        // A password may look like a flag, so the previous argument counts in either case.
        shown.push(redact_value(previous, &own));
        previous = arg;
    }
    shown
}

fn redact_value(flag: &str, value: &str) -> String {
    match flag.strip_prefix('-').unwrap_or_default().trim_start_matches('-') {
        "user" | "pass" | "auth" => MASK.to_owned(),
        "routes" => redact_urls(value),
        "cluster" | "cluster_listen" | "cluster_advertise" | "client_advertise" | "r"
        | "remote_syslog" => redact_url(value),
        _ => value.to_owned(),
    }
}

/// Only a comma before a scheme separates URLs here, since another one may be part of a password.
fn redact_urls(list: &str) -> String {
    let mut urls: Vec<String> = Vec::new();
    for part in list.split(',') {
        match urls.last_mut() {
            Some(url) if !part.contains("://") => url.extend([",", part]),
            _ => urls.push(part.to_owned()),
        }
    }
    urls.iter().map(|url| redact_url(url)).collect::<Vec<_>>().join(",")
}

fn redact_url(url: &str) -> String {
    let Some((before, host)) = url.trim().rsplit_once('@') else { return url.to_owned() };
    match before.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://{MASK}@{host}"),
        None => format!("{MASK}@{host}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Env;

    #[test]
    fn unusual_secrets_are_hidden() {
        for (given, shown) in [
            ("--pass -a=b -D", "--pass # -D"),
            ("-n -user -pass a", "-n -user # #"),
            ("-n pass -c a@b.conf", "-n pass -c a@b.conf"),
            ("-cluster nats://a:b=@c@h:1", "-cluster nats://#@h:1"),
            ("-routes=nats://a:1,2@h,nats://i", "-routes=nats://#@h,nats://i"),
            ("-routes a:b@h -r udp://a@h", "-routes #@h -r udp://#@h"),
        ] {
            let args: Vec<Secret> = given.split(' ').map(Secret::from).collect();
            assert_eq!(redact(&args).join(" "), shown.replace('#', MASK));
        }
    }

    #[tokio::test]
    async fn an_embedded_server_has_no_command_line() {
        assert!(Env::os().command_line().is_empty());
    }
}
