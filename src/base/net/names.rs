//! Finds the addresses of a host name, and the first of them that answers.
//!
//! The C library does the look-up, but glibc misses names that Go finds. It reads only one line of
//! the hosts file unless `/etc/host.conf` says otherwise, finds no name with a final dot there, and
//! ends the search list at the first domain that the name server refuses.

use crate::base::Clock;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// How long an attempt to connect runs alone before the next address is tried too (RFC 8305).
pub(super) const HEAD_START: Duration = Duration::from_millis(250);

/// The addresses of `host`. Blocks.
pub(super) fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let ask = |name: &str| (name, port).to_socket_addrs().map(Vec::from_iter);
    if cfg!(windows) {
        // Callers know a failed look-up by its lack of an error number.
        return ask(host).map_err(|e| io::Error::other(e.to_string()));
    }
    let listed = listed(&read("/etc/hosts"), host);
    let listed = Vec::from_iter(listed.into_iter().map(|ip| SocketAddr::new(ip, port)));
    if !listed.is_empty() && !asks_dns_first() {
        return Ok(listed);
    }
    ask(host).or_else(|e| {
        let found =
            searched(&read("/etc/resolv.conf"), host).iter().find_map(|name| ask(name).ok());
        found.or(Some(listed).filter(|listed| !listed.is_empty())).ok_or(e)
    })
}

fn read(path: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

/// Whether this machine's `nsswitch.conf` puts DNS before the hosts file.
pub fn asks_dns_first() -> bool {
    has_dns_first(&read("/etc/nsswitch.conf"))
}

fn has_dns_first(nsswitch_conf: &str) -> bool {
    let sources = nsswitch_conf.lines().find_map(|line| line.trim_start().strip_prefix("hosts:"));
    let mut sources = lines(sources.unwrap_or_default()).flatten();
    sources.find(|source| ["files", "dns"].contains(source)) == Some("dns")
}

/// The words of each line, without comments.
fn lines(file: &str) -> impl Iterator<Item = std::str::SplitWhitespace<'_>> {
    file.lines().map(|line| line.split(['#', ';']).next().unwrap_or_default().split_whitespace())
}

/// All addresses of `host` in a hosts file.
fn listed(hosts: &str, host: &str) -> Vec<IpAddr> {
    let is_host =
        |name: &str| name.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.'));
    let mut found = Vec::new();
    for mut words in lines(hosts) {
        let ip = words.next().and_then(|ip| ip.parse().ok());
        found.extend(ip.filter(|ip| words.any(is_host) && !found.contains(ip)));
    }
    found
}

/// The full names that the search list of a `resolv.conf` makes of `host`.
fn searched(resolv_conf: &str, host: &str) -> Vec<String> {
    let lists = lines(resolv_conf)
        .filter_map(|mut words| matches!(words.next(), Some("search" | "domain")).then_some(words));
    let domains = lists.last().filter(|_| !host.ends_with('.')).into_iter().flatten();
    let domains = domains.map(|domain| domain.trim_matches('.')).filter(|it| !it.is_empty());
    domains.map(|domain| format!("{host}.{domain}.")).collect()
}

/// The addresses in their order, but IPv4 and IPv6 in turns.
pub(super) fn in_turns(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let is_like_first = |address: &SocketAddr| address.is_ipv4() == addresses[0].is_ipv4();
    let (first, other): (Vec<_>, Vec<_>) = addresses.iter().copied().partition(is_like_first);
    (0..addresses.len()).flat_map(|at| [first.get(at), other.get(at)]).flatten().copied().collect()
}

/// Returns the first success of `dial` with the addresses. The next one is tried as soon as an attempt
/// fails, or has had its [`HEAD_START`].
///
/// # Errors
/// The last failure; `None` if there is no address.
pub(crate) async fn first_to_answer<T, E, F: Future<Output = Result<T, E>>>(
    clock: &Clock,
    addresses: &[SocketAddr],
    dial: impl Fn(SocketAddr) -> F,
) -> Result<T, Option<E>> {
    let mut waiting = in_turns(addresses).into_iter();
    let (mut running, mut failure) = (Vec::new(), None);
    loop {
        running.extend(waiting.next().map(|address| Box::pin(dial(address))));
        if running.is_empty() {
            return Err(failure);
        }
        let ending = std::future::poll_fn(|cx| poll_any(&mut running, cx));
        let ended = match waiting.len() {
            0 => Some(ending.await),
            _ => clock.timeout(HEAD_START, ending).await,
        };
        match ended {
            Some(Ok(connected)) => return Ok(connected),
            Some(Err(e)) => failure = Some(e),
            None => {}
        }
    }
}

/// Polls all futures until one is ready, and removes that.
fn poll_any<F: Future>(running: &mut Vec<Pin<Box<F>>>, cx: &mut Context<'_>) -> Poll<F::Output> {
    for at in 0..running.len() {
        if let Poll::Ready(output) = running[at].as_mut().poll(cx) {
            running.remove(at);
            return Poll::Ready(output);
        }
    }
    Poll::Pending
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_of_the_hosts_file_counts() {
        let hosts = "10.0.0.1 a b # c\n::1 B.\nnonsense b\n10.0.0.1 b\n#10.0.0.2 b\n";
        let of = |host| listed(hosts, host).iter().map(IpAddr::to_string).collect::<Vec<_>>();
        assert_eq!(of("b"), ["10.0.0.1", "::1"]);
        assert_eq!(of("A."), ["10.0.0.1"]);
        assert!(of("c").is_empty() && of("").is_empty());
    }

    #[test]
    fn the_order_of_nsswitch_counts() {
        assert!(has_dns_first("passwd: files\nhosts:\tmdns4 [NOTFOUND=return] dns files\n"));
        assert!(!has_dns_first("#hosts: dns\nhosts: files dns") && !has_dns_first("hosts: # dns"));
    }

    #[test]
    fn the_last_search_list_counts_unless_the_name_is_complete() {
        let conf = "domain old\nsearch one.test. . two.test ; comment\nnameserver ::1\n";
        assert_eq!(searched(conf, "hub"), ["hub.one.test.", "hub.two.test."]);
        assert!(searched(conf, "hub.").is_empty() && searched("", "hub").is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_delays_the_next_by_a_moment() {
        let clock = Clock::simulated();
        // Port 1 is silent, 2 refuses, 3 answers.
        let dial = |to: SocketAddr| async move {
            match to.port() {
                1 => std::future::pending().await,
                2 => Err(to),
                _ => Ok(to),
            }
        };
        let all: [SocketAddr; 4] =
            ["[::1]:1", "[::2]:1", "127.0.0.1:2", "127.0.0.2:3"].map(|a| a.parse().unwrap());
        let start = clock.now();
        assert_eq!(first_to_answer(&clock, &all, dial).await, Ok(all[3]));
        assert!((2 * HEAD_START..3 * HEAD_START).contains(&clock.now().since(start)));
        assert_eq!(first_to_answer(&clock, &all[2..3], dial).await, Err(Some(all[2])));
        assert_eq!(first_to_answer(&clock, &[], dial).await, Err(None));
    }
}
