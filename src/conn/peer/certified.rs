//! Chooses the name that a dialed server's certificate must have.
//!
//! Servers tell each other IP addresses, while certificates mostly have host names. An address is
//! therefore verified against a configured host name first. If the certificate lacks that name, the
//! next attempt expects the address itself, and so on in turns.

use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedSet;
use crate::config::url::Url;
use crate::tls::is_wrong_name;
use std::net::IpAddr;

/// Most addresses to remember. A forgotten one costs one failed handshake.
const ADDRESSES_MAX: usize = 1024;

/// The addresses and ports whose certificates lacked the configured host name.
#[derive(Debug)]
pub(in crate::conn) struct Certified(Mutex<SortedSet<(IpAddr, u16)>>);

impl Certified {
    pub(in crate::conn) fn new() -> Self {
        Self(Mutex::new(Rank::Leaf, SortedSet::new()))
    }

    /// The name to expect at `url`: the `usual` one, unless it is the turn of the address.
    pub(in crate::conn) fn name(&self, url: &Url, usual: String) -> String {
        let listed = address(url).filter(|address| self.0.lock().contains(address));
        listed.map_or(usual, |(ip, _)| ip.to_string())
    }

    /// Notes that a handshake with `url`, which expected `name`, failed with `problem`.
    pub(in crate::conn) fn failed(&self, url: &Url, name: &str, problem: &str) {
        let Some(address) = address(url).filter(|_| is_wrong_name(problem)) else { return };
        let mut listed = self.0.lock();
        if name.parse::<IpAddr>().is_ok() {
            listed.remove(&address);
            return;
        }
        if listed.len() >= ADDRESSES_MAX {
            listed.pop_first();
        }
        listed.insert(address);
    }
}

/// `None` if the URL has a host name.
fn address(url: &Url) -> Option<(IpAddr, u16)> {
    let (host, port) = url.host_and_port()?;
    Some((host.parse().ok()?, port))
}
