//! The standard library is the model.

use super::map::CHUNK_MAX;
use super::{Sort, SortedMap};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

/// Steps take runs of keys, so that chunks fill, split, join and go.
#[derive(Clone, Debug)]
enum Step {
    Insert(Vec<u16>),
    Count(Vec<u16>),
    Remove(Vec<u16>),
    KeepMultiplesOf(u16),
    Pop(u8),
}

const KEYS: u16 = 1500;

fn step() -> impl Strategy<Value = Step> {
    let run = || {
        (0..KEYS, prop_oneof![Just(1), Just(KEYS - 1), 1..KEYS], 0..600_usize).prop_map(
            |(first, stride, len)| {
                let keys = std::iter::successors(Some(first), |key| Some((key + stride) % KEYS));
                keys.take(len).collect::<Vec<u16>>()
            },
        )
    };
    prop_oneof![
        run().prop_map(Step::Insert),
        run().prop_map(Step::Count),
        run().prop_map(Step::Remove),
        (1..9_u16).prop_map(Step::KeepMultiplesOf),
        any::<u8>().prop_map(Step::Pop),
    ]
}

fn bound() -> impl Strategy<Value = Bound<u16>> {
    prop_oneof![
        (0..KEYS).prop_map(Bound::Included),
        (0..KEYS).prop_map(Bound::Excluded),
        Just(Bound::Unbounded)
    ]
}

fn apply(step: Step, map: &mut SortedMap<u16, usize>, model: &mut BTreeMap<u16, usize>) {
    match step {
        Step::Insert(keys) => {
            for (value, key) in keys.into_iter().enumerate() {
                assert_eq!(map.insert(key, value), model.insert(key, value));
            }
        }
        Step::Count(keys) => {
            for key in keys {
                *map.entry(key).or_default() += 1;
                *model.entry(key).or_default() += 1;
            }
        }
        Step::Remove(keys) => {
            for key in keys {
                assert_eq!(map.get(&key), model.get(&key));
                assert_eq!(map.remove(&key), model.remove(&key));
            }
        }
        Step::KeepMultiplesOf(factor) => {
            let mut goes = |key: &u16, visits: &mut usize| {
                *visits += 1;
                !key.is_multiple_of(factor)
            };
            assert!(map.remove_if(&mut goes).into_iter().eq(model.extract_if(.., goes)));
        }
        Step::Pop(count) => (0..count).for_each(|_| assert_eq!(map.pop_first(), model.pop_first())),
    }
}

proptest! {
    #[test]
    fn a_map_behaves_like_a_btree_map(
        steps in prop::collection::vec((step(), (bound(), bound())), 1..20),
    ) {
        let (mut map, mut model) = (SortedMap::new(), BTreeMap::new());
        for (step, range) in steps {
            apply(step, &mut map, &mut model);
            prop_assert_eq!(map.len(), model.len());
            prop_assert!(map.iter().eq(&model) && map.iter_mut().eq(&mut model));
            let within = model.iter().filter(|(key, _)| range.contains(*key));
            prop_assert!(map.range(range).eq(within.clone()));
            prop_assert!(map.range(range).rev().eq(within.rev()));
            prop_assert!(map.chunks.len() <= 2 + map.len() / (CHUNK_MAX / 4));
        }
        let text = serde_json::to_string(&map).unwrap();
        prop_assert_eq!(&text, &serde_json::to_string(&model).unwrap());
        prop_assert_eq!(&map, &crate::base::json::from_slice_exactly(text.as_bytes()).unwrap());
        prop_assert!(map.into_iter().eq(model));
    }

    #[test]
    fn slices_are_sorted_stably(mut items in prop::collection::vec((0..20_u8, any::<u8>()), 0..200)) {
        let (mut by_key, mut by_cached_key) = (items.clone(), items.clone());
        by_key.order_by_key(|item| item.0);
        by_cached_key.order_by_cached_key(|item| item.0);
        items.sort_by_key(|item| item.0);
        prop_assert_eq!(&by_key, &items);
        prop_assert_eq!(&by_cached_key, &items);
    }
}
