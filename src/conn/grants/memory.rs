//! What a connection with grants remembers: what marks the consumers of its user.

use super::asker::{Asker, Finding};
use super::{Holder, Question, Refused};
use crate::auth::authenticator::Who;
use crate::broker::{Account, Hub};
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// The state of one connection, while its account and its user stay the same.
#[derive(Debug)]
pub(in crate::conn) struct Memory {
    hub: Arc<Hub>,
    account: Arc<Account>,
    who: Who,
    creator: String,
    /// Made at the first question, since it has a subscription.
    asker: Option<Asker>,
}

impl Memory {
    pub(in crate::conn) fn new(hub: &Arc<Hub>, account: &Arc<Account>, who: Who) -> Self {
        let identity =
            who.lasting_name().unwrap_or_else(|| format!("connection {}", hub.rng().letters(22)));
        Self {
            hub: hub.clone(),
            account: account.clone(),
            who,
            creator: HEXLOWER.encode(&Sha256::digest(identity)[..16]),
            asker: None,
        }
    }

    /// What marks the user's temporary consumers.
    pub(in crate::conn) fn creator(&self) -> &str {
        &self.creator
    }

    /// Whether it holds for this identity.
    pub(in crate::conn) fn renew(&self, account: &Account, who: &Who) -> bool {
        self.account.id == account.id && self.who == *who
    }

    /// Whether this server knows, without asking, that the answer to `question` lets its request pass.
    pub(in crate::conn) fn passes(&self, holder: Holder<'_>, question: &Question) -> bool {
        let Question::Owner { stream, name, verb } = question else { return false };
        // A deletion cannot be undone, and this server's table may lag, so that always asks.
        let Some(assets) = self.account.assets().filter(|_| *verb != "own") else { return false };
        let config = assets.consumer_config(stream, name);
        config.is_some_and(|it| holder.knowing(Some(&*assets)).is_own(stream, &it, &self.creator))
    }

    /// Asks JetStream about a client's request to `to`. `headers` are those that concern how it is read.
    pub(in crate::conn) async fn find(
        &mut self,
        holder: Holder<'_>,
        question: Question,
        to: &[u8],
        headers: &[u8],
    ) -> Finding {
        let asker = self.asker.get_or_insert_with(|| Asker::new(&self.hub, &self.account));
        let found = match question {
            Question::Message(search) => asker.search(holder, search, headers).await,
            Question::Subjects(subjects) => asker.subjects(subjects).await,
            Question::List(listing) => asker.list(holder, listing).await,
            Question::Owner { stream, name, verb } => {
                let config = asker.consumer(&stream, &name).await;
                config.map(|(config, info)| {
                    if !holder.is_own(&stream, &config, &self.creator) {
                        return Finding::Refuse(Refused::needs(&[verb, &stream, &name]));
                    }
                    // A second request would come later than that of a user without grants, amid the first
                    // deliveries. If its answer overtakes them, nats-py takes the bucket for empty.
                    let wants_info =
                        to.starts_with(b"$JS.API.CONSUMER.INFO.") && headers.is_empty();
                    if wants_info { Finding::Answer(info) } else { Finding::Pass }
                })
            }
        };
        found.unwrap_or_else(Finding::Error)
    }
}
