//! Compares everything with the standard library, in seeded runs.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::Bound;

use rng::Rng;

use crate::map::RUN_LEN_MAX;
use crate::{CompactSort, SortedMap, SortedSet};

fn bound(rng: &mut Rng, key: u64) -> Bound<u64> {
    rng.one_of(&[Bound::Included(key), Bound::Excluded(key), Bound::Unbounded])
}

/// Changes or asks both maps in the same way. While `grows`, most steps insert.
fn step(
    rng: &mut Rng,
    key: u64,
    grows: bool,
    map: &mut SortedMap<u64, u64>,
    model: &mut BTreeMap<u64, u64>,
) {
    let value = rng.between(0, 1_000);
    match rng.between(0, 9) {
        0..=2 if grows => assert_eq!(map.insert(key, value), model.insert(key, value)),
        3..=5 if grows => {
            *map.entry(key).or_default() += value;
            *model.entry(key).or_default() += value;
        }
        0..=6 => assert_eq!(map.remove(&key), model.remove(&key)),
        7 if value.is_multiple_of(2) => assert_eq!(map.pop_first(), model.pop_first()),
        7 => assert_eq!(map.pop_last(), model.pop_last()),
        _ => {
            let range = (bound(rng, key), bound(rng, key + 1 + value % 200));
            assert!(map.range(range).take(200).eq(model.range(range).take(200)));
            assert!(map.range(range).rev().take(200).eq(model.range(range).rev().take(200)));
        }
    }
}

#[test]
fn a_map_behaves_like_the_standard_one_while_it_grows_and_shrinks() {
    for seed in 0..12 {
        let rng = &mut Rng::new(seed);
        let (mut map, mut model) = (SortedMap::new(), BTreeMap::new());
        for grows in [true, false, true] {
            for count in 0..2_000 {
                let key = [rng.between(0, 2_000), count, 2_000 - count]
                    [usize::try_from(seed % 3).unwrap()];
                step(rng, key, grows, &mut map, &mut model);
                assert_eq!(
                    (map.len(), map.get(&key)),
                    (model.len(), model.get(&key)),
                    "seed {seed}"
                );
            }
            assert!(!grows || map.len() > 2 * RUN_LEN_MAX, "the runs have split");
            map.values_mut().for_each(|value| *value += 1);
            model.values_mut().for_each(|value| *value += 1);
            // This takes single entries, the ends of runs, and whole runs.
            let is_taken =
                |key: &u64, value: &mut u64| value.is_multiple_of(5) || key / 600 == seed % 4;
            let taken: Vec<_> = model.extract_if(.., is_taken).collect();
            assert_eq!(map.take_if(is_taken), taken);
            assert!(map.iter().eq(&model) && map.iter().rev().eq(model.iter().rev()));
        }
        assert_eq!(format!("{map:?}"), format!("{model:?}"));
        let hasher = RandomState::new();
        assert_eq!(hasher.hash_one(&map), hasher.hash_one(&model));
        assert!(map.into_iter().eq(model));
    }
}

#[test]
fn both_ends_of_an_iterator_meet() {
    let set: SortedSet<_> = (0..2 * RUN_LEN_MAX).collect();
    for from_front in [0, 1, RUN_LEN_MAX, RUN_LEN_MAX + 1, 2 * RUN_LEN_MAX] {
        let mut items = set.iter();
        assert_eq!(items.by_ref().take(from_front).count(), from_front);
        assert!(items.by_ref().rev().copied().eq((from_front..2 * RUN_LEN_MAX).rev()));
        assert_eq!(items.next(), None);
    }
}

#[test]
fn sets_compare_by_their_items_in_whichever_order_they_were_filled() {
    let (up, down): (SortedSet<_>, SortedSet<_>) = ((0..500).collect(), (0..500).rev().collect());
    let model: BTreeSet<_> = (0..500).collect();
    let hasher = RandomState::new();
    assert!(up == down && up.cmp(&down).is_eq());
    assert_eq!(hasher.hash_one(&down), hasher.hash_one(&model));
    let other = SortedSet::from([499, 500]);
    assert!(up < other && up != other && !other.is_subset(&up) && up.is_subset(&down));
    assert!((&up | &other).into_iter().eq(0..=500));
    assert_eq!([&other - &up, &other & &up], [[500].into(), [499].into()]);
}

#[test]
fn the_sorts_are_stable_at_every_length() {
    for len in (0..40).chain([1_000]) {
        let mut rng = Rng::new(len);
        let items: Vec<_> = (0..len).map(|position| (rng.between(0, 7), position)).collect();
        let [mut expected, mut by_key, mut by_cached_key] = [(); 3].map(|()| items.clone());
        expected.sort_by_key(|item| item.0);
        by_key.compact_sort_by_key(|item| item.0);
        by_cached_key.compact_sort_by_cached_key(|item| item.0);
        assert_eq!([by_key, by_cached_key], [expected.clone(), expected], "seed {len}");
    }
}
