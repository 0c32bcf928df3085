//! Counts what has happened in lives, and how often the models were in doubt.

use std::fmt;

/// The figures of one or more lives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LifeTally {
    /// The lives. Each seed has five.
    pub lives: u64,
    /// The processes that were killed.
    pub kills: u64,
    /// The processes that stopped cleanly.
    pub stops: u64,
    /// The processes that handed over to a successor.
    pub handovers: u64,
    /// The partitions and pauses.
    pub splits: u64,
    /// The merges that could only keep the larger usage.
    pub forks: u64,
    /// The files that running processes have loaded.
    pub reloads: u64,
    /// The rollouts that were undone before all hosts had the file.
    pub undone: u64,
    /// The resets, grants and refunds.
    pub returns: u64,
    /// The reservations that were committed or released.
    pub settlements: u64,
    /// The responses and refusals that a limit had to count.
    pub counted: u64,
    /// The blocks that had to start.
    pub blocks_due: u64,
    /// Those of them that waited for reservations.
    pub blocks_pending: u64,
    /// The short blocks that were watched until they ended.
    pub blocks_expired: u64,
    /// The times that a key had to be free after the reset of a long block.
    pub blocks_reset: u64,
    /// The billing periods that followed another one.
    pub periods_begun: u64,
    /// The billing periods that were found again after a change of the day was undone.
    pub periods_found: u64,
    /// The times that usage had to count again after a smaller or shorter quota.
    pub recalls: u64,
    /// The lives in which a flood of new keys overfills the store.
    pub floods: u64,
    /// The times that a key's checks began to name another plan.
    pub plan_changes: u64,
    /// The usage of such keys.
    pub named: Judgements,
    /// The hosts whose wall clock was wrong for a while.
    pub wrong_clocks: u64,
    /// The hosts that lacked the limits for a while.
    pub lacked_limits: u64,
    /// The totals in the lives of those two. One is in doubt if a list calls it partial.
    pub mistakes: Judgements,
    /// The totals of finished periods.
    pub previous: Judgements,
    /// The usage of the keys in plain lives.
    pub plain: Judgements,
    /// The usage of the keys whose quotas change.
    pub plans: Judgements,
    /// The usage of the keys with billing days.
    pub billing: Judgements,
    /// The usage of the keys under lockouts.
    pub logins: Judgements,
    /// Whether those keys are blocked.
    pub blocks: Judgements,
}

/// How often a model has judged a key on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Judgements {
    /// All of those times.
    pub all: u64,
    /// Those at which more than one answer was right.
    pub in_doubt: u64,
}

impl LifeTally {
    /// Adds the figures of `other`.
    pub fn add(&mut self, mut other: Self) {
        for ((_, sum), (_, more)) in self.events().into_iter().zip(other.events()) {
            *sum += *more;
        }
        for ((_, sum), (_, more)) in self.judgements().into_iter().zip(other.judgements()) {
            sum.all += more.all;
            sum.in_doubt += more.in_doubt;
        }
    }

    /// Each count of events, with its name in the summary.
    pub fn events(&mut self) -> [(&'static str, &mut u64); 22] {
        [
            ("lives", &mut self.lives),
            ("kills", &mut self.kills),
            ("stops", &mut self.stops),
            ("handovers", &mut self.handovers),
            ("splits", &mut self.splits),
            ("forks", &mut self.forks),
            ("reloads", &mut self.reloads),
            ("undone rollouts", &mut self.undone),
            ("returns", &mut self.returns),
            ("settlements", &mut self.settlements),
            ("counted failures", &mut self.counted),
            ("due blocks", &mut self.blocks_due),
            ("pending blocks", &mut self.blocks_pending),
            ("expired blocks", &mut self.blocks_expired),
            ("reset blocks", &mut self.blocks_reset),
            ("new periods", &mut self.periods_begun),
            ("periods found again", &mut self.periods_found),
            ("recalls", &mut self.recalls),
            ("floods", &mut self.floods),
            ("changes of named plans", &mut self.plan_changes),
            ("wrong clocks", &mut self.wrong_clocks),
            ("hosts without limits", &mut self.lacked_limits),
        ]
    }

    /// The judgements of each model, with its name in the summary.
    pub fn judgements(&mut self) -> [(&'static str, &mut Judgements); 8] {
        [
            ("plain keys", &mut self.plain),
            ("plans", &mut self.plans),
            ("billing periods", &mut self.billing),
            ("logins", &mut self.logins),
            ("blocks", &mut self.blocks),
            ("named plans", &mut self.named),
            ("finished periods", &mut self.previous),
            ("totals after mistakes", &mut self.mistakes),
        ]
    }
}

impl Judgements {
    pub(super) fn count(&mut self, is_in_doubt: bool) {
        self.all += 1;
        self.in_doubt += u64::from(is_in_doubt);
    }
}

impl fmt::Display for LifeTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut copy = *self;
        let events = copy.events().map(|(name, count)| format!("{count} {name}"));
        let doubts =
            copy.judgements().map(|(name, it)| format!("{} of {} {name}", it.in_doubt, it.all));
        write!(f, "{}; in doubt: {}", events.join(", "), doubts.join(", "))
    }
}
