//! The version of every origin in every part. All parts have the same one, except during a merge.

use std::ops::Range;

use compact::SortedMap;

use crate::model::{
    BatchPlace, Gap, ORIGINS_MAX, OriginVersion, PARTS, PartSet, ResetOrigin, SavedHistory,
    VersionVector, segment_end, segment_start,
};

#[derive(Debug)]
pub(crate) struct OriginTable {
    /// Rows refer to their origin by its index here. A removed origin leaves its place free.
    /// The first places are those of [`ResetOrigin::ALL`], which have no version and are never dropped.
    places: Vec<OriginState>,
    free: Vec<u16>,
    by_id: SortedMap<u64, u16>,
}

#[derive(Debug)]
struct OriginState {
    id: u64,
    /// One entry for all parts, or one for each.
    marks: Vec<OriginMark>,
    active_ns: u64,
    is_saved: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct OriginMark {
    seen: u64,
    dropped: u64,
}

impl Default for OriginTable {
    fn default() -> Self {
        Self {
            places: ResetOrigin::ALL.map(OriginState::new).collect(),
            free: Vec::new(),
            by_id: SortedMap::new(),
        }
    }
}

impl OriginTable {
    /// Returns the index of `origin`, which it adds if necessary. `None` means that the table is full.
    pub(crate) fn index(&mut self, id: u64) -> Option<u16> {
        if let Some(index) = self.by_id.get(&id) {
            return Some(*index);
        }
        if let Some(reset) = ResetOrigin::from_origin(id) {
            return Some(reset.index());
        }
        let state = OriginState::new(id);
        let index = match self.free.pop() {
            Some(index) => {
                self.places[usize::from(index)] = state;
                index
            }
            None if self.by_id.len() < ORIGINS_MAX => {
                self.places.push(state);
                u16::try_from(self.places.len() - 1).expect("`ORIGINS_MAX` is small")
            }
            None => return None,
        };
        self.by_id.insert(id, index);
        Some(index)
    }

    pub(super) fn id(&self, index: u16) -> u64 {
        self.places[usize::from(index)].id
    }

    #[inline]
    pub(super) fn dropped(&self, index: u16, part: u16) -> u64 {
        self.places[usize::from(index)].mark(part).dropped
    }

    /// Returns the position before which all parts have dropped the batches of an origin.
    pub(super) fn dropped_everywhere(&self, index: u16) -> u64 {
        let marks = self.places[usize::from(index)].marks.iter();
        marks.map(|mark| mark.dropped).min().expect("an origin has a mark")
    }

    /// Returns what all parts have of `origin`.
    pub(crate) fn version(&self, origin: u64) -> OriginVersion {
        self.by_id.get(&origin).map(|it| self.places[usize::from(*it)].least()).unwrap_or_default()
    }

    /// Returns what all parts have.
    pub(crate) fn vector(&self) -> VersionVector {
        VersionVector(self.states().map(|it| (it.id, it.least())).collect())
    }

    /// Returns only the origins that stand for gaps, including those that have ended.
    pub(crate) fn gaps(&self) -> VersionVector {
        let origins = Gap::origins().into_iter().flat_map(|origins| self.by_id.range(origins));
        VersionVector(origins.map(|(id, _)| (*id, self.version(*id))).collect())
    }

    /// Returns the position before which `part` has all batches of `origin`.
    pub(crate) fn seen(&self, origin: u64, part: u16) -> u64 {
        self.by_id.get(&origin).map_or(0, |it| self.places[usize::from(*it)].mark(part).seen)
    }

    /// Returns whether `part` has all the batches that `vector` names.
    pub(crate) fn covers(&self, part: u16, vector: &VersionVector) -> bool {
        vector.0.iter().all(|(origin, version)| self.seen(*origin, part) >= version.seen)
    }

    /// Returns the vector of the first of `parts`, and where the parts with that vector end.
    pub(crate) fn run(&self, parts: &Range<u16>) -> (VersionVector, u16) {
        let uneven = self.states().filter(|it| it.marks.len() > 1);
        let end = uneven.fold(parts.end, |end, it| {
            (parts.start..end).find(|part| it.mark(*part) != it.mark(parts.start)).unwrap_or(end)
        });
        let versions = self.states().map(|it| (it.id, it.version(it.mark(parts.start))));
        (VersionVector(versions.collect()), end)
    }

    /// Advances the parts in which the batch at `place` is the next one, and returns them.
    pub(crate) fn advance(&mut self, now_ns: u64, index: u16, place: &BatchPlace) -> PartSet {
        let state = &mut self.places[usize::from(index)];
        let (is_even, mut parts) = (state.marks.len() == 1, PartSet::EMPTY);
        for (part, mark) in (0..).zip(&mut state.marks) {
            if (place.previous..place.positions.end).contains(&mark.seen) {
                mark.seen = place.positions.end;
                parts.insert(part);
            }
        }
        if parts == PartSet::EMPTY {
            return parts;
        }
        (state.active_ns, state.is_saved) = (now_ns, false);
        state.even_out();
        debug_assert!(
            state.marks.iter().all(|it| !(place.previous..place.positions.end).contains(&it.seen)),
            "no part accepts a batch twice"
        );
        if is_even { PartSet::ALL } else { parts }
    }

    /// Records that `parts` now also contain `theirs`. Batches that came without rows are dropped.
    pub(super) fn join(&mut self, parts: &Range<u16>, origin: u64, theirs: OriginVersion) {
        if theirs.seen <= self.version(origin).seen {
            return;
        }
        let Some(index) = self.index(origin) else { return };
        let state = &mut self.places[usize::from(index)];
        state.marks.resize(PARTS.into(), state.marks[0]);
        for mark in &mut state.marks[parts.start.into()..parts.end.into()] {
            if mark.seen < theirs.catch_up_from() {
                mark.dropped = mark.dropped.max(segment_end(theirs.dropped));
            }
            mark.seen = mark.seen.max(theirs.seen);
        }
        (state.active_ns, state.is_saved) = (state.active_ns.max(theirs.active_ns), false);
        state.even_out();
    }

    /// Raises `dropped` to the segment of the position that `before` returns for each origin.
    /// Returns whether any has changed.
    pub(super) fn raise_dropped(&mut self, before: impl Fn(u64, OriginVersion) -> u64) -> bool {
        let mut has_changed = false;
        for state in self.by_id.values().map(|index| usize::from(*index)).collect::<Vec<_>>() {
            let state = &mut self.places[state];
            for index in 0..state.marks.len() {
                let dropped = segment_start(before(state.id, state.version(state.marks[index])));
                if dropped > state.marks[index].dropped {
                    (state.marks[index].dropped, state.is_saved, has_changed) =
                        (dropped, false, true);
                }
            }
        }
        has_changed
    }

    /// Makes the state claim nothing of `origin`, which must have no rows.
    pub(crate) fn clear(&mut self, origin: u64) {
        if let Some(index) = self.by_id.get(&origin) {
            let state = &mut self.places[usize::from(*index)];
            (state.marks, state.is_saved) = (vec![OriginMark::default()], false);
        }
    }

    /// Returns when the `count`-th most recent origin was last active, or 0 if there are fewer.
    pub(crate) fn active_since_ns(&self, count: usize) -> u64 {
        let Some(older) = self.by_id.len().checked_sub(count) else { return 0 };
        let mut times: Vec<_> = self.states().map(|it| it.active_ns).collect();
        *times.select_nth_unstable(older).1
    }

    /// Drops all batches of the origins that were last active before `since_ns`. Returns whether
    /// there is any such origin.
    pub(super) fn drop_inactive(&mut self, since_ns: u64) -> bool {
        self.raise_dropped(|_, it| if it.active_ns < since_ns { u64::MAX } else { 0 })
    }

    /// Removes those origins. They must have no rows.
    pub(super) fn remove_inactive(&mut self, since_ns: u64) {
        let is_inactive =
            |_: &u64, it: &mut u16| self.places[usize::from(*it)].active_ns < since_ns;
        self.free.extend(self.by_id.take_if(is_inactive).into_iter().map(|(_, index)| index));
    }

    /// Appends all origins, or with `is_incremental` those that changed since the last such call.
    pub(crate) fn save(&mut self, is_incremental: bool, out: &mut Vec<SavedHistory>) {
        for index in self.by_id.values() {
            let state = &mut self.places[usize::from(*index)];
            if !is_incremental || !std::mem::replace(&mut state.is_saved, true) {
                let mut runs: Vec<_> =
                    (0..).zip(state.marks.iter().map(|it| state.version(*it))).collect();
                runs.dedup_by_key(|(_, version)| *version);
                out.push(SavedHistory::Origin(state.id, runs));
            }
        }
    }

    /// Replaces the versions of `origin` by saved ones.
    pub(crate) fn load(&mut self, origin: u64, runs: &[(u16, OriginVersion)]) {
        let Some(index) = self.index(origin) else { return };
        let state = &mut self.places[usize::from(index)];
        state.marks = vec![OriginMark::default(); if runs.len() > 1 { PARTS.into() } else { 1 }];
        for &(first, OriginVersion { seen, dropped, active_ns }) in runs {
            let marks = state.marks.iter_mut().skip(first.into());
            marks.for_each(|mark| *mark = OriginMark { seen, dropped: segment_end(dropped) });
            state.active_ns = active_ns;
        }
    }

    pub(super) fn mark_unsaved(&mut self) {
        self.places.iter_mut().for_each(|state| state.is_saved = false);
    }

    fn states(&self) -> impl Iterator<Item = &OriginState> {
        self.by_id.values().map(|index| &self.places[usize::from(*index)])
    }
}

impl OriginState {
    fn new(id: u64) -> Self {
        Self { id, marks: vec![OriginMark::default()], active_ns: 0, is_saved: false }
    }

    #[inline]
    fn mark(&self, part: u16) -> OriginMark {
        *self.marks.get(usize::from(part)).unwrap_or(&self.marks[0])
    }

    fn version(&self, OriginMark { seen, dropped }: OriginMark) -> OriginVersion {
        debug_assert_eq!(dropped, segment_start(dropped), "a tail drops only whole segments");
        OriginVersion { seen, dropped, active_ns: self.active_ns }
    }

    /// The batches that all parts contain, and those that any part has dropped.
    fn least(&self) -> OriginVersion {
        let least = |a: OriginMark, b: &OriginMark| OriginMark {
            seen: a.seen.min(b.seen),
            dropped: a.dropped.max(b.dropped),
        };
        self.version(self.marks.iter().fold(self.marks[0], least))
    }

    /// Returns to one entry once all parts contain the same batches.
    fn even_out(&mut self) {
        if self.marks.len() > 1 && self.marks.iter().all(|it| it.seen == self.marks[0].seen) {
            let OriginVersion { seen, dropped, .. } = self.least();
            self.marks = vec![OriginMark { seen, dropped }];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(previous: u64, position: u64) -> BatchPlace {
        BatchPlace { origin: 7, previous, positions: position..position + 1 }
    }

    #[test]
    fn a_batch_applies_only_where_it_is_the_next_one() {
        let mut table = OriginTable::default();
        let index = table.index(7).unwrap();
        assert_eq!(table.advance(1, index, &place(0, 5)), PartSet::ALL);
        assert_eq!(table.advance(1, index, &place(0, 5)), PartSet::EMPTY, "a duplicate");
        assert_eq!(table.advance(1, index, &place(8, 9)), PartSet::EMPTY, "a gap");

        table.join(&(0..1), 7, OriginVersion { seen: 10, dropped: 0, active_ns: 1 });
        let mut first = PartSet::EMPTY;
        first.insert(0);
        assert_eq!(table.advance(1, index, &place(10, 10)), first);
        assert_eq!((table.version(7).seen, table.run(&(0..PARTS)).1), (6, 1));
        table.join(&(1..PARTS), 7, OriginVersion { seen: 11, dropped: 0, active_ns: 1 });
        assert_eq!((table.version(7).seen, table.places[0].marks.len()), (11, 1));
    }

    #[test]
    fn the_table_is_bounded_and_reuses_the_places_of_inactive_origins() {
        let mut table = OriginTable::default();
        for id in 0..ORIGINS_MAX as u64 {
            let index = table.index(id).unwrap();
            table.advance(id, index, &place(0, 0));
        }
        assert_eq!(table.index(u64::MAX), None);
        let oldest = table.index(0);
        table.remove_inactive(table.active_since_ns(ORIGINS_MAX - 1));
        assert_eq!(table.index(u64::MAX), oldest);
    }
}
