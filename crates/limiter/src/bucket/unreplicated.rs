//! What missing members do not know: spends kept apart from the common level while the cluster is
//! split, and what is owed to each missing member.

use smallvec::SmallVec;

use super::parameters::Parameters;
use super::ticks::saturated;
use crate::algorithm::{Count, Counter, Now, younger};
use crate::model::{Members, When};

/// Number of what is owed beside any batch: no peer has received it.
pub(crate) const UNSENT: u64 = u64::MAX;

/// One bucket's charge.
#[derive(Clone, Debug)]
pub(crate) struct Unreplicated {
    /// Ticks spent, by this node and the peers it hears of, that not all members know. Negative when
    /// more was given back.
    pub(crate) ticks: i64,
    /// The same as a count, where the algorithm counts; `ticks` are what is missing by it.
    count: Option<Box<Count>>,
    /// The part of `ticks` that members lost in a later step know and pay for out of their part; where the
    /// algorithm counts, when `relief_of` ticks were charged. It ages with them, and is reckoned anew
    /// from there each time, so that nothing is rounded away by looking.
    relief: i64,
    /// See `relief`; 0 where the algorithm keeps a level.
    relief_of: i64,
    /// Time up to which refill of the full level has paid the charge back.
    drained_ns: u64,
    /// What the last drain left over, in 1/N of a tick.
    remainder: u64,
    /// What this node owes, by sets of members and batch.
    backlog: SmallVec<[BacklogEntry; 1]>,
}

/// What is charged to a bucket and not in its common level.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Burden {
    /// Ticks, less relief; negative when more was given back.
    pub(crate) ticks: i128,
    /// What the last drain left over, in 1/N of a tick.
    pub(crate) remainder: u64,
}

/// Ticks with the times that they belong to.
pub(crate) type Sums = SmallVec<[(When, i64); 2]>;

/// Ticks that this node spent and `peers` may not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BacklogEntry {
    peers: Members,
    /// Batch, or sum sent at a heal, that carried it; [`UNSENT`] if none did.
    seq: u64,
    ticks: i64,
    /// Where in time they belong.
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

    /// Adds `ticks`, within `missing_max` either way; whether that cut it.
    pub(crate) fn add(&mut self, ticks: i128, missing_max: u64) -> bool {
        let missing_max = i128::from(missing_max);
        let before = i128::from(self.ticks);
        let wanted = before + ticks;
        self.ticks = saturated(wanted.clamp(-missing_max, missing_max));
        if ticks < 0 && before > 0 {
            // Of what is given back, the others had paid for their part.
            let left = i128::from(self.ticks.max(0));
            self.relief = saturated(i128::from(self.relief) * left / before);
        }
        wanted > missing_max
    }

    /// Pays the charge back by what a full level would have lost since the last drain: of `refill`
    /// ticks, the `n` of `size` that are this group's. `refill` is what flowed while the level was
    /// full. All that is owed shrinks in proportion.
    pub(crate) fn drain(&mut self, now_ns: u64, refill: u128, n: usize, size: usize) {
        self.drained_ns = self.drained_ns.max(now_ns);
        let whole = i128::from(self.ticks.max(0)) + self.refunds();
        if whole == 0 || refill == 0 {
            return;
        }
        let (n, size) = (n as u128, size as u128);
        let flow = refill.saturating_mul(n).saturating_add(u128::from(self.remainder));
        self.remainder = u64::try_from(flow % size).unwrap_or(0);
        let drained = i64::try_from(flow / size).unwrap_or(i64::MAX);
        self.ticks -= drained.min(self.ticks.max(0));
        self.relief = self.relief.min(self.ticks.max(0));
        self.scale_backlog(|_| true, (whole - i128::from(drained)).max(0), whole);
    }

    /// Ticks that were given back and that missing members may not know. They count in the whole by which
    /// rows shrink: else the refill of a small charge would wipe out a large refund.
    fn refunds(&self) -> i128 {
        self.backlog.iter().map(|backlog| -i128::from(backlog.ticks.min(0))).sum()
    }

    /// Bytes that it takes beside itself.
    pub(crate) fn heap_bytes(&self) -> usize {
        let count = self.count().map_or(0, |count| size_of::<Count>() + count.heap_bytes());
        let spilled = if self.backlog.spilled() { self.backlog.capacity() } else { 0 };
        count + spilled * size_of::<BacklogEntry>()
    }

    /// What is charged, by the times at which it was spent; none where nothing counts, or where the
    /// algorithm keeps a level.
    pub(crate) fn count(&self) -> Option<&Count> {
        self.count.as_deref()
    }

    /// Changes what is charged where the algorithm counts.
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

    /// Lets what is charged age up to `now`, where the algorithm counts: the relief ages with it, and what
    /// can no longer count anywhere is no longer owed.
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

    /// The part of what is charged that members lost in a later step know.
    pub(crate) fn relief(&self) -> i64 {
        saturated(self.relief_when(self.ticks.into()))
    }

    /// The same when `ticks` are charged, if nothing is added.
    pub(crate) fn relief_when(&self, ticks: i128) -> i128 {
        let (relief, of) = (i128::from(self.relief), i128::from(self.relief_of));
        let aged = if of > 0 && ticks < of { relief * ticks / of } else { relief };
        aged.min(ticks.max(0))
    }

    /// Makes the relief `ticks`, of what is charged now.
    pub(crate) fn set_relief(&mut self, ticks: i64) {
        self.relief = ticks.min(self.ticks.max(0));
        self.relief_of = if self.count.is_some() { self.ticks } else { 0 };
    }

    /// What it takes from what the group may spend.
    pub(crate) fn burden(&self) -> Burden {
        let ticks = i128::from(self.ticks) - i128::from(self.relief());
        Burden { ticks, remainder: self.remainder }
    }

    /// Time of the last drain.
    pub(crate) fn drained_ns(&self) -> u64 {
        self.drained_ns
    }

    /// Notes that `peers` may not know `ticks` of the time `when` that the batch `seq` carried. Whoever is
    /// owed that batch already is not owed it twice. `counter` says which times are told as one.
    pub(crate) fn add_backlog(
        &mut self,
        counter: Option<&Counter>,
        (peers, seq): (Members, u64),
        when: When,
        ticks: i64,
    ) {
        let is_one =
            |backlog: &BacklogEntry| counter.is_none_or(|it| it.is_one_class(backlog.when, when));
        let is_same =
            |backlog: &&BacklogEntry| backlog.seq == seq && seq != UNSENT && backlog.when == when;
        let same = self.backlog.iter().filter(is_same);
        let peers = same.fold(peers, |peers, backlog| peers.minus(backlog.peers));
        if peers.is_empty() || ticks == 0 {
            return;
        }
        let mut rows = self.backlog.iter_mut();
        match rows.find(|backlog| backlog.peers == peers && backlog.seq == seq && is_one(backlog)) {
            Some(backlog) if seq == UNSENT || counter.is_none() || backlog.when == when => {
                backlog.ticks = backlog.ticks.saturating_add(ticks);
                backlog.when = younger(backlog.when, when);
            }
            _ => self.backlog.push(BacklogEntry { peers, seq, ticks, when }),
        }
    }

    /// Shrinks what is owed to any of `peers` to `part`/`whole`, rounded away from zero: a peer may be
    /// told of a fraction of a tick too much, never of too little.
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

    /// What is owed to `peer` in all, by the times at which it was spent.
    pub(crate) fn backlog_for(&self, counter: Option<&Counter>, peer: u8) -> Sums {
        let mut sums = Sums::new();
        for backlog in self.backlog.iter().filter(|backlog| backlog.peers.contains(peer)) {
            let is_one = |when| counter.is_none_or(|it| it.is_one_class(when, backlog.when));
            match sums.iter_mut().find(|(when, _)| is_one(*when)) {
                Some((when, ticks)) => {
                    *when = younger(*when, backlog.when);
                    *ticks = ticks.saturating_add(backlog.ticks);
                }
                None => sums.push((backlog.when, backlog.ticks)),
            }
        }
        sums.retain(|(_, ticks)| *ticks != 0);
        sums
    }

    /// From now on `seq` carries `ticks` of the time `when` to `peer`, and nothing else is owed to it that
    /// was not tagged since `from`.
    pub(crate) fn tag(&mut self, peer: u8, tagged: &[(u64, When, i64)]) {
        for backlog in self.backlog.iter_mut().filter(|backlog| backlog.peers.contains(peer)) {
            backlog.peers = backlog.peers.without(peer);
        }
        self.backlog.retain(|backlog| !backlog.peers.is_empty());
        let peers = Members::only(peer);
        let rows = tagged.iter().map(|(seq, when, ticks)| BacklogEntry {
            peers,
            seq: *seq,
            ticks: *ticks,
            when: *when,
        });
        self.backlog.extend(rows);
    }

    /// What is owed to `peers` no longer is.
    pub(crate) fn forget(&mut self, peers: Members) {
        for backlog in &mut self.backlog {
            backlog.peers = backlog.peers.minus(peers);
        }
        self.backlog.retain(|backlog| !backlog.peers.is_empty());
    }

    /// Whether nothing is left of it.
    pub(crate) fn is_settled(&self) -> bool {
        // What peers spent in a window that has not begun here is charged and takes nothing yet.
        self.ticks == 0 && self.backlog.is_empty() && self.count.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refill_of_a_small_charge_leaves_a_large_refund() {
        let mut charge = Unreplicated::new(0);
        charge.add(4, 1_000);
        charge.add_backlog(None, (Members::only(1), 5), When::Untimed, 744);
        charge.add_backlog(None, (Members::only(1), 6), When::Untimed, -740);
        charge.drain(1, 8, 1, 2);
        charge.received(1, 6);
        assert_eq!((charge.ticks, charge.backlog_for(None, 1)[0].1), (0, -736));
    }

    #[test]
    fn a_batch_is_owed_to_each_peer_once() {
        let mut charge = Unreplicated::new(0);
        let mut add_backlog =
            |peers, seq, ticks| charge.add_backlog(None, (peers, seq), When::Untimed, ticks);
        add_backlog(Members::only(1).with(2), 5, 10);
        add_backlog(Members::only(2).with(3), 5, 10);
        add_backlog(Members::only(2), 6, 4);
        for _ in 0..2 {
            // What no batch carried is another spend each time.
            add_backlog(Members::only(2), UNSENT, 100);
        }
        let backlog =
            |peer| charge.backlog_for(None, peer).iter().map(|(_, ticks)| *ticks).sum::<i64>();
        assert_eq!([1, 2, 3].map(backlog), [10, 214, 10]);
    }
}
