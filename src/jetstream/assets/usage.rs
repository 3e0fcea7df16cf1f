//! Servers tell each other what each account uses, so that its limits hold for all of them
//! together.
//!
//! An update on `$JSC.ARU.<account>.<peer>` has one record for each tier, with little-endian
//! numbers:
//!
//! ```text
//! first    memory:8 store:8 requests:8 errors:8 further_records:4 name_length:8 name
//! further  memory:8 store:8 name_length:8 name
//! ```

use super::{Assets, TICK};
use crate::base::sorted::SortedMap;
use crate::broker::Arrival;
use crate::jetstream::usage::{Share, TIERS};
use crate::raft::wire::PeerId;
use crate::wire::subject;

/// An unchanged update is repeated after this many ticks, for servers that have loaded the account
/// since.
const REPEAT: u64 = 6;

fn encode(share: &Share, is_tiered: bool) -> Vec<u8> {
    let tiers = if is_tiered { 1..TIERS.len() } else { 0..1 };
    let (further, mut out) = (tiers.len() as u32 - 1, Vec::new());
    for tier in tiers {
        let is_first = out.is_empty();
        out.extend(share.bytes[tier].map(u64::to_le_bytes).as_flattened());
        if is_first {
            out.extend(share.requests.map(u64::to_le_bytes).as_flattened());
            out.extend(further.to_le_bytes());
        }
        out.extend((TIERS[tier].len() as u64).to_le_bytes());
        out.extend(TIERS[tier].as_bytes());
    }
    out
}

fn number(input: &mut &[u8]) -> Option<u64> {
    let number = i64::from_le_bytes(input.split_off(..8)?.try_into().ok()?);
    // Upstream's counts can drift below zero.
    Some(u64::try_from(number).unwrap_or(0))
}

fn decode(mut update: &[u8]) -> Option<Share> {
    let input = &mut update;
    let mut bytes = [number(input)?, number(input)?];
    let mut share = Share { requests: [number(input)?, number(input)?], ..Share::default() };
    input.split_off(..4)?;
    loop {
        let len = usize::try_from(number(input)?).ok()?;
        let name = input.split_off(..len)?;
        if let Some(tier @ 1..) = TIERS.iter().position(|tier| tier.as_bytes() == name) {
            share.bytes[tier] = bytes;
        }
        share.bytes[0] = [0, 1].map(|kind| share.bytes[0][kind].saturating_add(bytes[kind]));
        if input.is_empty() {
            return Some(share);
        }
        bytes = [number(input)?, number(input)?];
    }
}

impl Assets {
    /// Publishes this server's share of each account that has used it, forever.
    pub(super) async fn share_usage(&self) {
        let mut published = SortedMap::new();
        for tick in 0_u64.. {
            self.ctx.hub.env.clock().sleep(TICK).await;
            for account in self.accounts() {
                let share = account.share();
                let has_changed = published.insert(account.account.id, share) != Some(share);
                // Repeat an empty share rarely: it only corrects reports from before a restart.
                let every = if share == Share::default() { 10 * REPEAT } else { REPEAT };
                if has_changed || tick.is_multiple_of(every) {
                    let to = format!("$JSC.ARU.{}.{}", account.account.name, self.node.id);
                    self.node.send(
                        to.as_bytes(),
                        b"",
                        &encode(&share, !account.limits.load().tiers.is_empty()),
                    );
                }
            }
        }
    }

    /// Takes another server's update.
    pub fn take_usage(&self, arrival: &Arrival<'_>) {
        let token = |at| subject::token_at(arrival.subject, at);
        if let Some(peer) = PeerId::decode(token(4)).filter(|peer| *peer != self.node.id)
            && let Some(account) = self.account(&String::from_utf8_lossy(token(3)))
            && let Some(share) = decode(arrival.payload)
        {
            account.tiers.set_share(peer, share);
        }
    }

    /// Stops counting a removed server's usage.
    pub fn forget_usage(&self, peer: PeerId) {
        self.accounts().iter().for_each(|account| account.tiers.set_share(peer, Share::default()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiers_add_up_and_a_cut_update_is_refused() {
        let share =
            Share { bytes: [[4, 6], [1, 2], [0, 0], [3, 4], [0, 0], [0, 0]], requests: [7, 1] };
        let update = encode(&share, true);
        assert_eq!(decode(&update), Some(share));
        assert_eq!(decode(&update[..update.len() - 1]), None);
        assert_eq!(encode(&share, false).len(), 44);
    }
}
