//! One file of a [`super::CrashFs`]: the content that a program sees, the content on the medium,
//! and the changes between them.

use crate::base::Rng;

/// A disk writes this many bytes completely or not at all.
const SECTOR: usize = 512;

/// A change to a file that no sync has made durable yet.
#[derive(Clone, Debug, PartialEq)]
enum Change {
    Write { offset: usize, data: Vec<u8> },
    SetLen(usize),
}

impl Change {
    fn apply(&self, image: &mut Vec<u8>) {
        match self {
            Self::Write { offset, data } => put(image, *offset, data),
            Self::SetLen(len) => image.resize(*len, 0),
        }
    }

    /// Keeps this change from undoing a `later` one that is synced. Returns whether it still has an effect.
    fn yield_to(&mut self, later: &Self) -> bool {
        let Self::Write { offset, data } = self else { return false };
        match later {
            Self::SetLen(len) => data.truncate(len.saturating_sub(*offset)),
            Self::Write { offset: from, data: new } => {
                let start = (*offset).max(*from);
                let end = (*offset + data.len()).min(from + new.len());
                if start < end {
                    data[start - *offset..end - *offset]
                        .copy_from_slice(&new[start - from..end - from]);
                }
            }
        }
        !data.is_empty()
    }
}

fn put(image: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    if image.len() < end {
        image.resize(end, 0);
    }
    image[offset..end].copy_from_slice(data);
}

/// A file's live and durable contents.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct FileImage {
    live: Vec<u8>,
    durable: Vec<u8>,
    /// The changes from `durable` to `live`, oldest first.
    pending: Vec<Change>,
    /// Changes lost by a failed sync: `live` shows them, but no later sync writes them.
    given_up: Vec<Change>,
}

impl FileImage {
    /// A file whose content is durable.
    pub(super) fn settled(content: Vec<u8>) -> Self {
        Self { live: content.clone(), durable: content, ..Self::default() }
    }

    pub(super) fn live(&self) -> &[u8] {
        &self.live
    }

    pub(super) fn write(&mut self, offset: usize, data: &[u8]) {
        put(&mut self.live, offset, data);
        self.pending.push(Change::Write { offset, data: data.to_vec() });
    }

    pub(super) fn set_len(&mut self, len: usize) {
        self.live.resize(len, 0);
        self.pending.push(Change::SetLen(len));
    }

    pub(super) fn sync(&mut self) {
        for change in self.pending.drain(..) {
            change.apply(&mut self.durable);
            self.given_up.retain_mut(|earlier| earlier.yield_to(&change));
        }
    }

    /// Handles a failed sync. The kernel marks the pages as clean anyway.
    pub(super) fn sync_failed(&mut self) {
        self.given_up.append(&mut self.pending);
    }

    /// XORs the byte at `offset` with `mask` in both images. Returns false if it is past the end.
    pub(super) fn damage(&mut self, offset: usize, mask: u8) -> bool {
        for image in [&mut self.live, &mut self.durable] {
            if let Some(byte) = image.get_mut(offset) {
                *byte ^= mask;
            }
        }
        offset < self.live.len()
    }

    /// Syncs, then truncates both images.
    pub(super) fn cut(&mut self, len: usize) {
        self.sync();
        for image in [&mut self.live, &mut self.durable] {
            image.truncate(len);
        }
    }

    /// The medium's content after a power loss.
    pub(super) fn after_power_loss(&self, rng: &mut Rng) -> Vec<u8> {
        let mut image = self.durable.clone();
        let mut changes: Vec<&Change> = self.given_up.iter().chain(&self.pending).collect();
        match rng.below(5) {
            // The disk had written nothing yet.
            0 => {}
            // The disk had written everything.
            1 => changes.iter().for_each(|change| change.apply(&mut image)),
            // The disk had written the changes in order, up to some byte.
            2 => in_order(&changes, &mut image, rng),
            // The file has its new length but not all data (blocks were allocated but never
            // written).
            3 => sizes_first(&changes, &mut image, rng),
            // The disk had written any sectors, in any order.
            _ => {
                shuffle(&mut changes, rng);
                for change in changes {
                    scattered(change, &mut image, rng);
                }
            }
        }
        image
    }
}

fn in_order(changes: &[&Change], image: &mut Vec<u8>, rng: &mut Rng) {
    let kept = rng.below(changes.len() as u64 + 1) as usize;
    changes[..kept].iter().for_each(|change| change.apply(image));
    if let Some(Change::Write { offset, data }) = changes.get(kept) {
        let len = rng.below(data.len() as u64 + 1) as usize;
        put(image, *offset, &data[..len]);
    }
}

fn sizes_first(changes: &[&Change], image: &mut Vec<u8>, rng: &mut Rng) {
    for change in changes {
        match change {
            Change::SetLen(len) => image.resize(*len, 0),
            Change::Write { offset, data } => {
                let end = offset + data.len();
                if image.len() < end {
                    image.resize(end, 0);
                }
                if rng.below(2) == 0 {
                    put(image, *offset, data);
                }
            }
        }
    }
}

fn scattered(change: &Change, image: &mut Vec<u8>, rng: &mut Rng) {
    match change {
        Change::SetLen(_) => {
            if rng.below(2) == 0 {
                change.apply(image);
            }
        }
        Change::Write { offset, data } => {
            let mut from = 0;
            while from < data.len() {
                let until = (SECTOR - (offset + from) % SECTOR + from).min(data.len());
                if rng.below(2) == 0 {
                    put(image, offset + from, &data[from..until]);
                }
                from = until;
            }
        }
    }
}

fn shuffle<T>(items: &mut [T], rng: &mut Rng) {
    for i in (1..items.len()).rev() {
        items.swap(i, rng.below(i as u64 + 1) as usize);
    }
}
