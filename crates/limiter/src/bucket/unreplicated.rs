//! Usage that missing members lack. It stays outside the common level during a partition, and its
//! local part forms a backlog for each missing member.

use smallvec::SmallVec;

use super::parameters::Parameters;
use super::ticks::saturated;
use crate::algorithm::{Count, Counter, Now, later};
use crate::model::{Members, When};

/// The sequence number of backlog that no batch has carried.
pub(crate) const UNSENT: u64 = u64::MAX;

/// The unreplicated usage of one bucket.
#[derive(Clone, Debug)]
pub(crate) struct Unreplicated {
    /// The group's usage that some member lacks. It is negative if refunds exceed it.
    pub(crate) ticks: i64,
    /// The same usage with its times, for a window or log. `ticks` is derived from it.
    count: Option<Box<Count>>,
    /// The part of `ticks` that members lost in a later step know of, and deduct from their own
    /// partition quota.
    ///
    /// In a window or log it expires in proportion to `ticks`. Each read scales the stored value,
    /// so rounding errors do not accumulate.
    relief: i64,
    /// The value of `ticks` when `relief` was set, or 0 for a level.
    relief_of: i64,
    /// The time of the last drain.
    drained_ns: u64,
    /// The remainder of the last drain, in 1/N of a tick.
    remainder: u64,
    /// The local usage that peers may lack, by set of peers and by batch.
    backlog: SmallVec<[BacklogEntry; 1]>,
}

/// The amount by which unreplicated usage reduces the group's partition quota.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Deduction {
    /// The usage minus the relief. It is negative if refunds exceed it.
    pub(crate) ticks: i128,
    /// The remainder of the last drain, in 1/N of a tick.
    pub(crate) remainder: u64,
}

/// Ticks, grouped by the time of their usage.
pub(crate) type Sums = SmallVec<[(When, i64); 2]>;

/// Ticks that this node spent and `peers` may not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BacklogEntry {
    peers: Members,
    /// The batch or resync frame that carried the usage, or [`UNSENT`].
    seq: u64,
    ticks: i64,
    when: When,
}

impl Unreplicated {
    pub(crate) fn new(now_ns: u64) -> Self {
        let backlog = SmallVec::new();
        Self {
            ticks: 0,
            count: None,
            relief: 0,
            relief_of: 0,
            drained_ns: now_ns,
            remainder: 0,
            backlog,
        }
    }

    /// Adds `ticks`, and clamps the total to ±`missing_max`. Returns whether it exceeded the upper
    /// bound.
    pub(crate) fn add(&mut self, ticks: i128, missing_max: u64) -> bool {
        let missing_max = i128::from(missing_max);
        let before = i128::from(self.ticks);
        let wanted = before + ticks;
        self.ticks = saturated(wanted.clamp(-missing_max, missing_max));
        if ticks < 0 && before > 0 {
            // A refund shrinks the relief in proportion.
            let left = i128::from(self.ticks.max(0));
            self.relief = saturated(i128::from(self.relief) * left / before);
        }
        wanted > missing_max
    }

    /// Repays the usage with the group's `n / size` of `refill`, the ticks that overflowed the full
    /// level since the last drain. The backlog shrinks in proportion.
    pub(crate) fn drain(&mut self, now_ns: u64, refill: u128, n: usize, size: usize) {
        self.drained_ns = self.drained_ns.max(now_ns);
        let whole = i128::from(self.ticks.max(0)) + self.refunds();
        if whole == 0 || refill == 0 {
            return;
        }
        let (n, size) = (n as u128, size as u128);
        let flow = refill.saturating_mul(n).saturating_add(u128::from(self.remainder));
        self.remainder = u64::try_from(flow % size).expect("the remainder is below `size`");
        let drained = i64::try_from(flow / size).unwrap_or(i64::MAX);
        self.ticks -= drained.min(self.ticks.max(0));
        self.relief = self.relief.min(self.ticks.max(0));
        self.scale_backlog(|_| true, (whole - i128::from(drained)).max(0), whole);
    }

    /// The refunded ticks in the backlog. They count in the total by which entries are scaled.
    /// Otherwise, draining a little usage would wipe out a large refund.
    fn refunds(&self) -> i128 {
        self.backlog.iter().map(|backlog| -i128::from(backlog.ticks.min(0))).sum()
    }

    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        let count = self.count().map_or(0, |count| size_of::<Count>() + count.heap_bytes());
        let spilled = if self.backlog.spilled() { self.backlog.capacity() } else { 0 };
        count + spilled * size_of::<BacklogEntry>()
    }

    /// The usage of a window or log, if there is any.
    pub(crate) fn count(&self) -> Option<&Count> {
        self.count.as_deref()
    }

    /// Changes the usage of a window or log, and updates `ticks`.
    pub(crate) fn change_count<R>(
        &mut self,
        counter: &Counter,
        now: Now,
        act: impl FnOnce(&mut Count) -> R,
    ) -> R {
        let relief = self.relief();
        let result = act(self.count.get_or_insert_with(|| Box::new(counter.fresh(now))));
        self.ticks = saturated(counter.missing(self.count(), now).into());
        self.set_relief(relief);
        result
    }

    /// Advances a window or log to `now`, and drops backlog that has expired on every node.
    pub(crate) fn age(&mut self, counter: &Counter, now: Now) {
        self.drained_ns = self.drained_ns.max(now.ns);
        self.ticks = saturated(counter.missing(self.count(), now).into());
        if self.count().is_some_and(|count| counter.is_idle(count, now.ns)) {
            self.count = None;
        }
        let count = self.count.take();
        self.backlog.retain(|backlog| counter.counts(count.as_deref(), backlog.when, now));
        self.count = count;
    }

    /// The usage that members lost in a later step account for.
    pub(crate) fn relief(&self) -> i64 {
        saturated(self.relief_when(self.ticks.into()))
    }

    /// The relief once the usage has aged to `ticks`.
    pub(crate) fn relief_when(&self, ticks: i128) -> i128 {
        let (relief, of) = (i128::from(self.relief), i128::from(self.relief_of));
        let aged = if of > 0 && ticks < of { relief * ticks / of } else { relief };
        aged.min(ticks.max(0))
    }

    /// Sets the relief, relative to the current usage.
    pub(crate) fn set_relief(&mut self, ticks: i64) {
        self.relief = ticks.min(self.ticks.max(0));
        self.relief_of = if self.count.is_some() { self.ticks } else { 0 };
    }

    pub(crate) fn deduction(&self) -> Deduction {
        let ticks = i128::from(self.ticks) - i128::from(self.relief());
        Deduction { ticks, remainder: self.remainder }
    }

    pub(crate) fn drained_ns(&self) -> u64 {
        self.drained_ns
    }

    /// Adds `ticks` of the batch `seq` to the backlog of those `peers` that do not have it there
    /// yet. `counter` decides which times share an entry.
    pub(crate) fn add_backlog(
        &mut self,
        counter: Option<&Counter>,
        (peers, seq): (Members, u64),
        when: When,
        ticks: i64,
    ) {
        let may_merge = |backlog: &BacklogEntry| {
            counter.is_none_or(|it| it.shares_backlog_entry(backlog.when, when))
        };
        let is_same =
            |backlog: &&BacklogEntry| backlog.seq == seq && seq != UNSENT && backlog.when == when;
        let same = self.backlog.iter().filter(is_same);
        let peers = same.fold(peers, |peers, backlog| peers.minus(backlog.peers));
        if peers.is_empty() || ticks == 0 {
            return;
        }
        let mut rows = self.backlog.iter_mut();
        match rows
            .find(|backlog| backlog.peers == peers && backlog.seq == seq && may_merge(backlog))
        {
            Some(backlog) if seq == UNSENT || counter.is_none() || backlog.when == when => {
                backlog.ticks = backlog.ticks.saturating_add(ticks);
                backlog.when = later(backlog.when, when);
            }
            _ => self.backlog.push(BacklogEntry { peers, seq, ticks, when }),
        }
    }

    /// Scales the entries that include any of `peers` by `part / whole`. It rounds up, so a peer
    /// never receives too little usage.
    pub(crate) fn shrink_backlog(&mut self, peers: Members, part: i128, whole: i128) {
        let refunds = self.refunds();
        self.scale_backlog(
            |backlog| backlog.peers.minus(peers) != backlog.peers,
            part + refunds,
            whole + refunds,
        );
    }

    /// Converts the usage to the parameters `to`. It must be drained up to `now`.
    pub(super) fn convert(&mut self, from: &Parameters, to: &Parameters, now: Now) {
        let convert = |ticks: i64| saturated(to.convert_ticks(from, ticks.into()));
        let relief = convert(self.relief());
        self.ticks = convert(self.ticks);
        self.remainder = 0;
        self.backlog.iter_mut().for_each(|backlog| backlog.ticks = convert(backlog.ticks));
        self.backlog.retain(|backlog| backlog.ticks != 0);
        if let Some(counter) = to.counter() {
            match self.count().and_then(|count| to.convert_count(from, count, now)) {
                Some(count) => self.change_count(counter, now, |it| *it = count),
                None => self.ticks = 0,
            }
        }
        self.set_relief(relief);
    }

    fn scale_backlog(&mut self, which: impl Fn(&BacklogEntry) -> bool, part: i128, whole: i128) {
        if whole == 0 || part == whole {
            return;
        }
        for backlog in self.backlog.iter_mut().filter(|backlog| which(backlog)) {
            let scaled = i128::from(backlog.ticks) * part;
            let up = if scaled > 0 { (scaled + whole - 1) / whole } else { scaled / whole };
            backlog.ticks = i64::try_from(up).unwrap_or(backlog.ticks);
        }
        self.backlog.retain(|backlog| backlog.ticks != 0);
    }

    /// `peer` has received every batch below `next`.
    pub(crate) fn received(&mut self, peer: u8, next: u64) {
        for backlog in self.backlog.iter_mut().filter(|backlog| backlog.seq < next) {
            backlog.peers = backlog.peers.without(peer);
        }
        self.backlog.retain(|backlog| !backlog.peers.is_empty());
    }

    /// The total backlog of `peer`.
    pub(crate) fn backlog_for(&self, counter: Option<&Counter>, peer: u8) -> Sums {
        let mut sums = Sums::new();
        for backlog in self.backlog.iter().filter(|backlog| backlog.peers.contains(peer)) {
            let may_merge =
                |when| counter.is_none_or(|it| it.shares_backlog_entry(when, backlog.when));
            match sums.iter_mut().find(|(when, _)| may_merge(*when)) {
                Some((when, ticks)) => {
                    *when = later(*when, backlog.when);
                    *ticks = ticks.saturating_add(backlog.ticks);
                }
                None => sums.push((backlog.when, backlog.ticks)),
            }
        }
        sums.retain(|(_, ticks)| *ticks != 0);
        sums
    }

    /// Replaces the backlog of `peer` by the sums just sent to it, each with its frame's sequence
    /// number.
    pub(crate) fn mark_sent(&mut self, peer: u8, sent: &[(u64, When, i64)]) {
        for backlog in self.backlog.iter_mut().filter(|backlog| backlog.peers.contains(peer)) {
            backlog.peers = backlog.peers.without(peer);
        }
        self.backlog.retain(|backlog| !backlog.peers.is_empty());
        let peers = Members::only(peer);
        let rows = sent.iter().map(|(seq, when, ticks)| BacklogEntry {
            peers,
            seq: *seq,
            ticks: *ticks,
            when: *when,
        });
        self.backlog.extend(rows);
    }

    /// Drops the backlog of `peers`.
    pub(crate) fn forget(&mut self, peers: Members) {
        for backlog in &mut self.backlog {
            backlog.peers = backlog.peers.minus(peers);
        }
        self.backlog.retain(|backlog| !backlog.peers.is_empty());
    }

    /// Whether no usage or backlog remains.
    pub(crate) fn is_settled(&self) -> bool {
        // Usage in a window that has not begun here is in `count`, but not yet in `ticks`.
        self.ticks == 0 && self.backlog.is_empty() && self.count.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draining_a_little_usage_keeps_a_large_refund() {
        let mut usage = Unreplicated::new(0);
        usage.add(4, 1_000);
        usage.add_backlog(None, (Members::only(1), 5), When::Untimed, 744);
        usage.add_backlog(None, (Members::only(1), 6), When::Untimed, -740);
        usage.drain(1, 8, 1, 2);
        usage.received(1, 6);
        assert_eq!((usage.ticks, usage.backlog_for(None, 1)[0].1), (0, -736));
    }

    #[test]
    fn a_batch_enters_each_backlog_once() {
        let mut usage = Unreplicated::new(0);
        let mut add_backlog =
            |peers, seq, ticks| usage.add_backlog(None, (peers, seq), When::Untimed, ticks);
        add_backlog(Members::only(1).with(2), 5, 10);
        add_backlog(Members::only(2).with(3), 5, 10);
        add_backlog(Members::only(2), 6, 4);
        for _ in 0..2 {
            // Unsent usage is never a duplicate.
            add_backlog(Members::only(2), UNSENT, 100);
        }
        let backlog =
            |peer| usage.backlog_for(None, peer).iter().map(|(_, ticks)| *ticks).sum::<i64>();
        assert_eq!([1, 2, 3].map(backlog), [10, 214, 10]);
    }
}
