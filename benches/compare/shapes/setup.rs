//! The configuration of a shape's servers: JetStream, a system account, and one feature.

use std::path::Path;
use std::time::Duration;

use super::operator;
use crate::conn::Target;
use crate::settings::{self, Ports};
use crate::{Result, backups};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    None,
    /// Three servers, whatever the command line says.
    Cluster,
    Encryption,
    /// Every sync takes 5 ms longer.
    SlowDisk,
    /// The same, with a sync before every acknowledgement.
    SlowDiskAlways,
    /// As many JWT accounts as the size says.
    Operator,
    /// As many accounts that import a stream.
    Importers,
    /// The same, but each imports all of it.
    WideImporters,
    Tls,
    LeafNodes,
    Mqtt,
    /// Only ours has them.
    Backups,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Setup {
    pub nodes: usize,
    pub feature: Feature,
    pub size: u64,
}

/// Clients without a login remain in the global account.
const SYSTEM: &str = "'$SYS' { users: [{ user: system, password: system }] }\n";

impl Setup {
    pub fn sync_delay(self) -> Option<Duration> {
        matches!(self.feature, Feature::SlowDisk | Feature::SlowDiskAlways)
            .then_some(Duration::from_millis(5))
    }

    /// The configuration of server number `node`; tells `target` how to log in.
    pub fn text(
        self,
        folder: &Path,
        ports: &[Ports],
        node: usize,
        target: &mut Target,
    ) -> Result<String> {
        let mut text = match self.nodes {
            1 => format!("server_name: {}\n", settings::FIRST),
            _ => settings::cluster(ports, node),
        };
        let (url, every) = (folder.join(backups::FOLDER), backups::EVERY.as_secs());
        let key = backups::KEY;
        let backup =
            format!("backup {{ url: '{}', every: '{every}s', key: '{key}' }}", url.display());
        let option = match self.feature {
            Feature::Backups => &backup,
            Feature::Encryption => "key: 'a key for measurements'",
            Feature::SlowDiskAlways => "sync_interval: always",
            _ => "enabled: true",
        };
        text += &settings::jetstream_with(folder, option);
        let edge = ports[node].edge;
        match self.feature {
            Feature::Operator => {
                target.jwt = Some(operator::user(0));
                return Ok(text + &operator::configure(folder, self.size)?);
            }
            Feature::Importers => {
                return Ok(text + &importers(self.size, |n| format!("tenant.{n}.>")));
            }
            Feature::WideImporters => {
                return Ok(text + &importers(self.size, |_| "tenant.>".into()));
            }
            Feature::Tls => {
                let (block, client) = settings::tls(folder)?;
                target.tls = Some(client);
                text += &block;
            }
            Feature::LeafNodes => {
                text += &format!("leafnodes {{ listen: '{edge}', compression: off }}\n")
            }
            Feature::Mqtt => text += &format!("mqtt {{ listen: '{edge}' }}\n"),
            _ => {}
        }
        Ok(format!("{text}accounts {{ {SYSTEM} }}\n"))
    }
}

/// Clients without a login are in the exporting account.
fn importers(count: u64, subject: fn(u64) -> String) -> String {
    let tenant = |n| {
        let subject = subject(n);
        format!(
            "T{n} {{ users: [{{ user: tenant{n}, password: tenant }}], \
             imports: [{{ stream: {{ account: MAIN, subject: '{subject}' }} }}] }}\n"
        )
    };
    let tenants: String = (0..count).map(tenant).collect();
    let main = "jetstream: enabled, users: [{ user: main }], exports: [{ stream: 'tenant.>' }]";
    format!("no_auth_user: main\naccounts {{ {SYSTEM}{tenants}MAIN {{ {main} }} }}\n")
}

/// The same server, for a user of the system account.
pub fn system(target: &Target) -> Target {
    match target.jwt {
        Some(_) => Target { jwt: Some(operator::user(operator::SYSTEM)), ..target.clone() },
        None => Target { login: Some(("system".into(), "system".into())), ..target.clone() },
    }
}
