//! Counts how often each feature has occurred in the seeds, and how strict the model could be.

use compact::SortedMap;

use super::charges::Bounds;
use super::client::{Call, Question, Sequel};
use super::file::{Key, Service, Tier};
use super::round::Round;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feature {
    Block,
    BlockAfterReservations,
    LaterStep,
    EndOfPeriod,
    NewBillingDay,
    LateRow,
    VanishedRow,
    SmallerQuota,
    BriefQuota,
    ReturnedQuota,
    RolloutByRestart,
    Crash,
    NewLeader,
    UnansweredCheck,
    Debit,
    Refund,
    Release,
    CommitAboveEstimate,
    SettlementAtOtherNode,
    CutRange,
}

impl Feature {
    pub(super) const COUNT: usize = Self::CutRange as usize + 1;
}

/// The judgements of one kind.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Judgements {
    pub(super) all: u64,
    /// Those in which one unit more or less, or a block, would have caused an objection.
    pub(super) exact: u64,
}

impl Judgements {
    fn add(&mut self, is_exact: bool) {
        self.all += 1;
        self.exact += u64::from(is_exact);
    }
}

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Has only those that have occurred.
    pub(super) features: SortedMap<Feature, u64>,
    /// Of the usage, at the grants among the faults.
    pub(super) grants: Judgements,
    /// Of the usage, at the denials and peeks among the faults.
    pub(super) readings: Judgements,
    /// Of the usage, after a round.
    pub(super) audits: Judgements,
    /// Of whether a key is blocked after a round.
    pub(super) blocks: Judgements,
}

impl Tally {
    pub(super) fn note(&mut self, feature: Feature, has_occurred: bool) {
        if has_occurred {
            *self.features.entry(feature).or_default() += 1;
        }
    }

    pub(super) fn note_judgement(&mut self, is_grant: bool, allowed: Bounds) {
        let judgements = if is_grant { &mut self.grants } else { &mut self.readings };
        judgements.add(allowed.least == allowed.most);
    }

    pub(super) fn note_audit(&mut self, is_exact: bool) {
        self.audits.add(is_exact);
    }

    pub(super) fn note_block_judgement(&mut self, is_exact: bool) {
        self.blocks.add(is_exact);
    }

    pub(super) fn note_round(&mut self, round: &Round) {
        self.note(Feature::Crash, round.crashed_ns.iter().any(Option::is_some));
        round.calls.iter().flatten().for_each(|call| self.note_call(call));
        for key in Key::all().filter(|key| key.service() != Service::Login) {
            let former = round.former.rows[key.0];
            let row = round.file.rows[key.0];
            let has_moved_to = |tier| row.tier == tier && former.tier != tier;
            self.note(Feature::NewBillingDay, row.day != former.day);
            self.note(Feature::LateRow, row.is_listed && !former.is_listed);
            self.note(Feature::VanishedRow, former.is_listed && !row.is_listed);
            self.note(Feature::SmallerQuota, has_moved_to(Tier::Small));
            self.note(Feature::BriefQuota, has_moved_to(Tier::Brief));
            self.note(Feature::ReturnedQuota, has_moved_to(Tier::Large));
        }
    }

    fn note_call(&mut self, call: &Call) {
        let Some(reply) = call.reply else { return };
        self.note(Feature::UnansweredCheck, reply.is_unanswered);
        self.note(Feature::Debit, matches!(call.question, Question::Debit { .. }));
        if let Question::Reserve { estimate, .. } = call.question {
            self.note(Feature::CutRange, (1..estimate).contains(&reply.granted));
        }
        match call.sequel {
            Some(Sequel::Refund { .. }) => self.note(Feature::Refund, true),
            Some(Sequel::Settlement { machine, cost, .. }) => {
                self.note(Feature::Release, cost == 0);
                self.note(Feature::CommitAboveEstimate, cost > reply.granted);
                self.note(Feature::SettlementAtOtherNode, machine != call.machine);
            }
            None => {}
        }
    }
}
