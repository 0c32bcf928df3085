//! Credits, which keep late usage from undoing an operator's reset or grant.
//!
//! Both commands are *grants* here. A grant travels as negative usage, after a notice of how much
//! usage the operator's node had received from each member. If it overtakes some of that usage, the
//! units that find nothing to cancel become a credit. The credit absorbs only the overtaken
//! batches, and ends when all of them have arrived.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use limiter::{Bucket, Delta, Members, Sum};
use wire::peer::{CREDITS_MAX, CreditsOf, Position, write_credits};

use super::received::BatchId;
use crate::config::SECOND;
use crate::membership::{ME, Membership};
use crate::output::encode;

/// The maximum number of buckets with a credit, and separately with a local grant.
const ROWS_MAX: usize = 10_000;
/// How long a credit waits for its usage. A day exceeds nearly every partition, and the refill time
/// of most limits.
const KEEP_NS: u64 = 86_400 * SECOND;
/// How long a grant suspends drift correction. A node that lacks the grant has a lower level, which
/// must not spread.
const SUSPEND_NS: u64 = 60 * SECOND;
/// How long a local grant is kept once it has reached all members. This exceeds the time to detect
/// a failure.
const KEEP_ANNOUNCED_NS: u64 = 5 * SECOND;
const EXPIRE_EVERY_NS: u64 = SECOND;

#[derive(Debug, Default)]
pub(crate) struct Credits {
    /// The grants of peers.
    rows: BTreeMap<Bucket, Credit>,
    granted: BTreeMap<Bucket, LocalGrant>,
    expired_ns: u64,
    dropped: u64,
}

#[derive(Debug)]
struct Credit {
    units: u64,
    /// The cancelled usage that has not arrived here.
    late: Vec<Watermark>,
    /// All usage that the latest grant cancelled.
    known: Arc<[Watermark]>,
    /// The time of the latest grant.
    at_ns: u64,
}

#[derive(Debug)]
struct LocalGrant {
    /// The usage that this node had at the time, by member name and by member index.
    positions: Arc<[Position]>,
    known: Arc<[Watermark]>,
    at_ns: u64,
    /// Whether a batch has carried the grant.
    is_announced: bool,
}

/// The batches below `next` of one member's incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Watermark {
    index: u8,
    incarnation: u64,
    next: u64,
}

/// Buckets with their units of credit.
type BucketCredits = Vec<(Bucket, u64)>;

impl Credits {
    /// Returns the number of credits that wait for late usage.
    pub(crate) fn waiting_len(&self) -> usize {
        self.waiting().count()
    }

    /// Returns how many credits and grants were dropped because their table was full.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Returns whether no grant of a peer affects incoming usage.
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Drops the grants of peers.
    pub(super) fn clear(&mut self) {
        self.rows.clear();
    }

    /// Records a local grant that cancels the usage before `positions`.
    pub(super) fn record_grant(
        &mut self,
        now_ns: u64,
        buckets: &[Bucket],
        positions: Vec<Position>,
        known: Arc<[Watermark]>,
    ) {
        let positions: Arc<[Position]> = positions.into();
        for bucket in buckets {
            if self.granted.len() >= ROWS_MAX && !self.granted.contains_key(bucket) {
                self.dropped += 1;
                continue;
            }
            let (positions, known) = (Arc::clone(&positions), Arc::clone(&known));
            let grant = LocalGrant { positions, known, at_ns: now_ns, is_announced: false };
            self.granted.insert(*bucket, grant);
        }
    }

    /// Returns the frames that announce the new local grants in the batch `seq`.
    pub(super) fn batch_notices(&self, seq: u64, deltas: &[Delta]) -> Vec<Arc<[u8]>> {
        let buckets = deltas.iter().map(|delta| delta.bucket);
        encode_notices(CreditsOf::Spends(seq), self.to_announce(buckets, false))
    }

    /// Returns the frames that announce all local grants in the resync frame `seq`.
    pub(super) fn resync_notices<'s>(
        &self,
        seq: u64,
        sums: impl Iterator<Item = &'s Sum>,
    ) -> Vec<Arc<[u8]>> {
        let buckets = sums.filter(|sum| sum.ticks < 0).map(|sum| sum.bucket);
        encode_notices(CreditsOf::Spends(seq), self.to_announce(buckets, true))
    }

    /// Returns the frames with the waiting credits of the snapshot chunk that covers `range`.
    /// `key` gives a bucket's place in a snapshot.
    pub(crate) fn chunk_notices(
        &self,
        members: &Membership,
        range: &RangeInclusive<u64>,
        key: impl Fn(Bucket) -> u64,
    ) -> Vec<Arc<[u8]>> {
        let mut groups: Vec<(&[Watermark], BucketCredits)> = Vec::new();
        for (bucket, credit) in self.waiting().filter(|(bucket, _)| range.contains(&key(**bucket)))
        {
            match groups.iter_mut().find(|(late, _)| *late == credit.late) {
                Some((_, list)) => list.push((*bucket, credit.units)),
                None => groups.push((&credit.late, vec![(*bucket, credit.units)])),
            }
        }
        // A credit from a snapshot may list this node, whose own usage is never late here.
        let position = |&Watermark { index, incarnation, next }: &Watermark| {
            Some(Position { name: members.get(index)?.name.clone()?, incarnation, next })
        };
        let named = groups
            .into_iter()
            .map(|(late, list)| (late.iter().filter_map(position).collect(), list));
        encode_notices(CreditsOf::Chunk(*range.start()), named)
    }

    /// Groups the local grants among `buckets` by command. Only a resync repeats announced ones.
    fn to_announce(
        &self,
        buckets: impl Iterator<Item = Bucket>,
        is_resync: bool,
    ) -> Vec<(Arc<[Position]>, BucketCredits)> {
        let mut groups: Vec<(Arc<[Position]>, BucketCredits)> = Vec::new();
        if self.granted.is_empty() {
            return groups;
        }
        for bucket in buckets {
            let grant = self.granted.get(&bucket).filter(|grant| is_resync || !grant.is_announced);
            let Some(grant) = grant else { continue };
            match groups.iter_mut().find(|(it, _)| Arc::ptr_eq(it, &grant.positions)) {
                Some((_, list)) if list.last().is_some_and(|(last, _)| *last == bucket) => {}
                Some((_, list)) => list.push((bucket, 0)),
                None => groups.push((Arc::clone(&grant.positions), vec![(bucket, 0)])),
            }
        }
        groups
    }

    pub(super) fn mark_announced(&mut self, buckets: impl Iterator<Item = Bucket>) {
        if self.granted.is_empty() {
            return;
        }
        for bucket in buckets {
            if let Some(grant) = self.granted.get_mut(&bucket) {
                grant.is_announced = true;
            }
        }
    }

    /// Records a peer's grant that cancels the `known` usage. `units` remain for its `late` part.
    pub(super) fn add(
        &mut self,
        now_ns: u64,
        bucket: Bucket,
        units: u64,
        known: &Arc<[Watermark]>,
        late: &[Watermark],
    ) {
        let units = if late.is_empty() { 0 } else { units };
        if self.rows.len() >= ROWS_MAX && !self.rows.contains_key(&bucket) {
            self.dropped += u64::from(units > 0);
            return;
        }
        let row = self.rows.entry(bucket);
        let credit = row.or_insert_with(|| Credit {
            units: 0,
            late: Vec::new(),
            known: Arc::clone(known),
            at_ns: now_ns,
        });
        credit.units = credit.units.saturating_add(units);
        (credit.known, credit.at_ns) = (Arc::clone(known), now_ns);
        if units == 0 {
            return;
        }
        for late in late {
            let is_same =
                |it: &&mut Watermark| it.index == late.index && it.incarnation == late.incarnation;
            match credit.late.iter_mut().find(is_same) {
                Some(known) => known.next = known.next.max(late.next),
                None => credit.late.push(*late),
            }
        }
    }

    /// Deducts credits from the `deltas` of the batch `id`, and drops incomparable levels.
    pub(super) fn absorb(&mut self, now_ns: u64, id: BatchId, deltas: &mut [Delta]) {
        if self.rows.is_empty() {
            return;
        }
        let origin = (id.index, id.incarnation);
        for delta in deltas {
            if delta.spent > 0
                && let Some(credit) = self.credit_for(delta.bucket, origin, Some(id.seq))
            {
                let absorbed = (*credit).min(delta.spent.unsigned_abs());
                *credit -= absorbed;
                delta.spent -= absorbed.cast_signed();
            }
            if !self.is_comparable(now_ns, delta.bucket) {
                delta.level = None;
            }
        }
    }

    /// Returns the credit for a member's usage in the batch `seq`. `None` stands for its backlog.
    pub(super) fn credit_for(
        &mut self,
        bucket: Bucket,
        (index, incarnation): (u8, u64),
        seq: Option<u64>,
    ) -> Option<&mut u64> {
        let credit = self.rows.get_mut(&bucket).filter(|credit| credit.units > 0)?;
        let is_late = |late: &Watermark| {
            late.index == index
                && late.incarnation == incarnation
                && seq.is_none_or(|seq| seq < late.next)
        };
        credit.late.iter().any(is_late).then_some(&mut credit.units)
    }

    /// Returns whether a grant has cancelled the usage of `bucket` in the batch `id`.
    pub(super) fn is_cancelled(&self, members: &Membership, bucket: Bucket, id: BatchId) -> bool {
        self.rows.get(&bucket).is_some_and(|credit| covers(members, &credit.known, id))
            || self.granted.get(&bucket).is_some_and(|grant| covers(members, &grant.known, id))
    }

    /// Drops settled and old entries. `is_acknowledged` means that no batch is outstanding.
    pub(super) fn expire(&mut self, now_ns: u64, members: &Membership, is_acknowledged: bool) {
        if self.due_ns().is_none_or(|due_ns| now_ns < due_ns) {
            return;
        }
        self.expired_ns = now_ns;
        let age_ns = |at_ns: u64| now_ns.saturating_sub(at_ns);
        self.rows.retain(|_, credit| {
            credit.late.retain(|mark| mark.is_late(members));
            if credit.late.is_empty() {
                credit.units = 0;
            }
            age_ns(credit.at_ns) < if credit.units > 0 { KEEP_NS } else { SUSPEND_NS }
        });
        self.granted.retain(|_, grant| {
            let has_reached_all = grant.is_announced && is_acknowledged && members.is_whole();
            age_ns(grant.at_ns) < if has_reached_all { KEEP_ANNOUNCED_NS } else { KEEP_NS }
        });
    }

    pub(crate) fn due_ns(&self) -> Option<u64> {
        let has_entries = !self.rows.is_empty() || !self.granted.is_empty();
        has_entries.then_some(self.expired_ns.saturating_add(EXPIRE_EVERY_NS))
    }

    /// Stops waiting for the usage of `removed` members.
    pub(super) fn forget(&mut self, removed: Members) {
        for credit in self.rows.values_mut() {
            credit.late.retain(|mark| !removed.contains(mark.index));
        }
    }

    fn is_comparable(&self, now_ns: u64, bucket: Bucket) -> bool {
        self.rows.get(&bucket).is_none_or(|it| now_ns.saturating_sub(it.at_ns) >= SUSPEND_NS)
    }

    fn waiting(&self) -> impl Iterator<Item = (&Bucket, &Credit)> {
        self.rows.iter().filter(|(_, credit)| credit.units > 0)
    }
}

impl Watermark {
    /// Returns whether some of these batches may still arrive.
    fn is_late(self, members: &Membership) -> bool {
        members.get(self.index).is_some_and(|peer| {
            if peer.cursor.incarnation == self.incarnation {
                peer.cursor.next < self.next
            } else {
                // An unlinked member may return as the marked incarnation.
                peer.link.is_none()
            }
        })
    }
}

/// Converts the `positions` of known members. `incarnation` is this node's.
pub(super) fn resolve_marks(
    members: &Membership,
    positions: &[Position],
    incarnation: u64,
) -> Arc<[Watermark]> {
    let marks = positions.iter().filter_map(|position| {
        let is_me = members.is_me(&position.name) && position.incarnation == incarnation;
        let index = if is_me { ME } else { members.index_of(&position.name)? };
        Some(Watermark { index, incarnation: position.incarnation, next: position.next })
    });
    marks.collect()
}

/// Returns the `marks` whose batches may still arrive.
pub(super) fn late_marks(members: &Membership, marks: &[Watermark]) -> Vec<Watermark> {
    marks.iter().copied().filter(|mark| mark.is_late(members)).collect()
}

/// Returns whether `marks` include the batch `id`. A mark also includes the member's other
/// incarnations that have ended, because no node sends their batches any more.
pub(super) fn covers(members: &Membership, marks: &[Watermark], id: BatchId) -> bool {
    let has_ended = id.index != ME && !members.is_current(id.index, id.incarnation);
    let mut own = marks.iter().filter(|mark| mark.index == id.index);
    own.any(|mark| if mark.incarnation == id.incarnation { id.seq < mark.next } else { has_ended })
}

fn encode_notices(
    of: CreditsOf,
    groups: impl IntoIterator<Item = (Arc<[Position]>, BucketCredits)>,
) -> Vec<Arc<[u8]>> {
    let mut frames = Vec::new();
    for (positions, credits) in groups {
        for credits in credits.chunks(CREDITS_MAX) {
            frames.push(encode(|out| {
                write_credits(out, of, &positions, credits);
            }));
        }
    }
    frames
}

#[cfg(test)]
mod tests {
    use wire::peer::Cursor;

    use super::*;

    const A: Bucket = Bucket { slot: 0, hash: 1 };

    fn members() -> Membership {
        let mut members = Membership::new("me", 1, 0);
        for name in ["b", "c"] {
            let (index, _) = members.admit(name, 0).unwrap();
            members.set_cursor(index, Cursor { incarnation: 7, next: 10 });
        }
        members
    }

    fn known() -> Arc<[Watermark]> {
        Arc::from([])
    }

    fn position(name: &str, incarnation: u64, next: u64) -> Position {
        Position { name: name.into(), incarnation, next }
    }

    #[test]
    fn a_credit_covers_cancelled_usage_that_has_not_arrived() {
        let mut members = members();
        let positions =
            [position("b", 7, 10), position("c", 7, 11), position("me", 1, 9), position("x", 1, 1)];
        let known = resolve_marks(&members, &positions, 1);
        assert_eq!(known.iter().map(|known| known.index).collect::<Vec<_>>(), [1, 2, ME]);
        let late = late_marks(&members, &known);
        assert_eq!(late, [Watermark { index: 2, incarnation: 7, next: 11 }]);
        let mut credits = Credits::default();
        credits.add(0, A, 5, &known, &late);
        let is_cancelled = |(index, incarnation, seq)| {
            let of = BatchId { index, incarnation, seq };
            credits.is_cancelled(&members, A, of)
        };
        let batches = [(1, 7, 9), (1, 7, 10), (2, 7, 10), (ME, 1, 8), (3, 7, 0)];
        assert_eq!(batches.map(is_cancelled), [true, false, true, true, false]);
        // An incarnation before the marked one, and one after it.
        assert!(is_cancelled((1, 6, 50)));
        members.set_cursor(1, Cursor { incarnation: 8, next: 10 });
        let is_cancelled = |incarnation| {
            let of = BatchId { index: 1, incarnation, seq: 0 };
            credits.is_cancelled(&members, A, of)
        };
        assert_eq!([7, 8].map(is_cancelled), [true, false]);
        assert_eq!(credits.credit_for(A, (1, 7), Some(10)), None, "of another member");
        assert_eq!(credits.credit_for(A, (2, 7), Some(11)), None, "a later batch");
        assert_eq!(credits.credit_for(A, (2, 8), Some(10)), None, "of another incarnation");
        *credits.credit_for(A, (2, 7), Some(10)).unwrap() -= 5;
        assert_eq!(credits.credit_for(A, (2, 7), None), None, "nothing is left");
    }

    #[test]
    fn a_grant_without_late_usage_leaves_no_credit() {
        let mut credits = Credits::default();
        credits.add(0, A, 5, &known(), &[]);
        assert_eq!(credits.waiting().count(), 0);
        assert!(!credits.is_comparable(SUSPEND_NS - 1, A) && credits.is_comparable(SUSPEND_NS, A));
        credits.expire(SUSPEND_NS - 1, &members(), true);
        assert_eq!(credits.rows.len(), 1);
        credits.expire(SUSPEND_NS + EXPIRE_EVERY_NS, &members(), true);
        assert_eq!(credits.rows.len(), 0);
    }

    #[test]
    fn a_credit_ends_when_its_usage_has_arrived_or_after_a_day() {
        let mut members = members();
        let mut credits = Credits::default();
        let late = late_marks(
            &members,
            &resolve_marks(&members, &[position("c", 7, 11), position("b", 8, 3)], 1),
        );
        assert_eq!(late.len(), 2, "`b` may return as an unknown incarnation");
        credits.add(0, A, 5, &known(), &late);
        credits.expire(KEEP_NS - 1, &members, true);
        assert_eq!(credits.waiting().count(), 1);
        members.set_cursor(2, Cursor { incarnation: 7, next: 11 });
        credits.forget(Members::only(1));
        credits.expire(KEEP_NS - 1 + EXPIRE_EVERY_NS, &members, true);
        assert_eq!(credits.rows.len(), 0);
        credits.add(0, A, 5, &known(), &late);
        credits.expire(2 * KEEP_NS, &members, true);
        assert_eq!(credits.rows.len(), 0);
    }

    #[test]
    fn credits_are_bounded() {
        let mut credits = Credits::default();
        let late = [Watermark { index: 1, incarnation: 1, next: 1 }];
        for hash in 0..ROWS_MAX as u64 + 3 {
            credits.add(0, Bucket { slot: 0, hash }, 1, &known(), &late);
        }
        assert_eq!((credits.rows.len(), credits.dropped), (ROWS_MAX, 3));
        credits.add(0, Bucket { slot: 0, hash: 5 }, 1, &known(), &late);
        assert_eq!((credits.rows.len(), credits.dropped), (ROWS_MAX, 3));
        let all: Vec<_> = (0..ROWS_MAX as u64 + 2).map(|hash| Bucket { slot: 0, hash }).collect();
        credits.record_grant(0, &all, Vec::new(), known());
        assert_eq!((credits.granted.len(), credits.dropped), (ROWS_MAX, 5));
    }

    #[test]
    fn batches_announce_a_grant_once_and_resyncs_every_time() {
        let mut credits = Credits::default();
        credits.record_grant(0, &[A], vec![position("b", 7, 3)], known());
        let groups = credits.to_announce([A, A].into_iter(), false);
        assert_eq!(groups.len(), 1);
        assert_eq!((&*groups[0].0, &*groups[0].1), (&[position("b", 7, 3)][..], &[(A, 0)][..]));
        credits.mark_announced([A].into_iter());
        assert!(credits.to_announce([A].into_iter(), false).is_empty());
        assert_eq!(credits.to_announce([A].into_iter(), true).len(), 1);
        let members = members();
        credits.expire(KEEP_ANNOUNCED_NS, &members, true);
        assert_eq!(credits.granted.len(), 1, "a member is missing");
        credits.expire(KEEP_NS, &members, true);
        assert!(credits.granted.is_empty());
    }
}
