//! Compares what a replica holds with what publishers were told.

use std::collections::{BTreeMap, BTreeSet};

crate::cases! {
    "",
    library every_anomaly_is_told => [],
}

/// A message: its writer, and its number among that writer's.
pub(super) type Id = (usize, u64);

/// What is wrong with a replica.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Anomalies {
    /// Acknowledged, and not there.
    lost: Vec<Id>,
    /// There more than once.
    doubled: Vec<Id>,
    /// After a later message of its writer, or under another sequence than was acknowledged.
    reordered: Vec<Id>,
    /// There, although it was consumed or replaced.
    revived: Vec<Id>,
}

/// `expected` and `stored` are messages with their sequences.
pub(super) fn anomalies(expected: &BTreeMap<Id, u64>, stored: &[(Id, u64)]) -> Anomalies {
    let (mut found, mut seen, mut latest) =
        (Anomalies::default(), BTreeSet::new(), BTreeMap::new());
    for &(id, seq) in stored {
        if !seen.insert(id) {
            found.doubled.push(id);
        } else if !expected.contains_key(&id) {
            found.revived.push(id);
        } else if latest.insert(id.0, id.1) > Some(id.1) || expected[&id] != seq {
            found.reordered.push(id);
        }
    }
    found.lost = expected.keys().filter(|id| !seen.contains(id)).copied().collect();
    found
}

fn every_anomaly_is_told() {
    crate::exercises!("field_statements", "J2");
    let sound = [((0, 0), 1), ((1, 0), 2), ((0, 1), 3), ((0, 2), 4)];
    assert_eq!(anomalies(&sound.into(), &sound), Anomalies::default());
    let stored = [((0, 1), 3), ((0, 2), 4), ((0, 0), 5), ((0, 2), 6), ((2, 0), 7)];
    let [lost, doubled, reordered, revived] = [(1, 0), (0, 2), (0, 0), (2, 0)].map(|id| vec![id]);
    assert_eq!(anomalies(&sound.into(), &stored), Anomalies { lost, doubled, reordered, revived });
}
