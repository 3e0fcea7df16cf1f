//! Synchronizes full resolvers: each server periodically sends the hash of its directory to one of
//! the others, and merges the newer JWTs from the response.

use super::Operator;
use super::resolver::directory::Directory;
use crate::auth::claims::{self, Account};
use crate::auth::nkey::{Kind, PublicKey};
use std::sync::Arc;
use std::time::Duration;

/// The time between two requests, unless configured.
const INTERVAL: Duration = Duration::from_secs(60);

impl Operator {
    /// Asks other servers for their JWTs, forever.
    pub(super) async fn run_sync(&self) {
        let directory = self.directory();
        let full = directory.filter(|directory| directory.options().full);
        let (Some(directory), Some(requests)) = (full, self.requests.get()) else { return };
        let interval = directory.options().interval.filter(|interval| !interval.is_zero());
        let reply = requests.pack_inbox();
        loop {
            self.env().clock().sleep(interval.unwrap_or(INTERVAL)).await;
            if requests.is_merging() {
                continue;
            }
            let hash = directory.hash();
            requests.send(self, b"$SYS.REQ.CLAIMS.PACK", reply.as_bytes(), [&hash[..]]);
        }
    }

    /// Merges another server's newer JWTs; `pack` holds lines of the form `<account>|<JWT>`.
    pub(super) async fn merge(&self, directory: &Arc<Directory>, pack: &[u8]) {
        for line in pack.split(|b| *b == b'\n').filter(|line| !line.is_empty()) {
            let line = String::from_utf8_lossy(line);
            let known = line.split_once('|').ok_or("a line is not of the form <account>|<JWT>");
            let merged = match known {
                Ok((name, jwt)) => self.merge_one(directory, name, jwt).await,
                Err(problem) => Err(problem.to_owned()),
            };
            if let Err(problem) = merged {
                self.log().error(format_args!(
                    "JWTs of another server: {problem}; accounts that it has may be missing here"
                ));
            }
        }
    }

    async fn merge_one(
        &self,
        directory: &Arc<Directory>,
        name: &str,
        jwt: &str,
    ) -> Result<(), String> {
        PublicKey::parse_kind(name, Kind::Account)
            .map_err(|_| format!("{name:?} is no account"))?;
        let claims = claims::decode::<Account>(jwt).map_err(|e| e.to_string())?;
        if !self.trust.keys.contains(&claims.issuer) {
            return Err(format!("that of {name} is not signed by a trusted operator"));
        }
        let (file, text) = (name.to_owned(), jwt.to_owned());
        let saved = self.on_disk(directory, move |d, env| d.save_if_newer(env, &file, &text)).await;
        let is_new = saved.ok_or("writing panicked")?.map_err(|e| e.to_string())?;
        if is_new && self.known(name).is_some() {
            self.take_over(name, jwt).await.map_err(|e| e.to_string())?;
        }
        Ok(())
    }
}
