//! Stores the active bans and key overrides. Each is a last-writer-wins register, so nodes converge
//! in whatever order they receive the commands.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::command::{About, Act, Banned, Given, Holds, Overridden};
use super::quota::set_quota;
use crate::model::{BucketId, OPERATION_NS_MAX, OPERATIONS_MAX, OperationError};
use crate::plan::{Bans, Plan};
use crate::state::LimiterState;

/// The maximum number of registers of each kind, including tombstones.
const REGISTERS_MAX: usize = 2 * OPERATIONS_MAX;

#[derive(Debug)]
struct Register {
    version: u64,
    /// The value of [`Registers::changes`] at the last write.
    changed: u64,
    /// `None` is the tombstone of a command that an operator ended.
    holds: Option<ActiveEffect>,
}

#[derive(Debug)]
struct ActiveEffect {
    until_ns: Option<u64>,
    given: Option<(Vec<u8>, Given)>,
}

#[derive(Debug, Default)]
struct Registers {
    rows: BTreeMap<About, Register>,
    changes: u64,
    /// The highest version seen.
    version: u64,
}

impl Registers {
    fn is_full(&self, about: &About) -> bool {
        let live =
            self.rows.iter().filter(|(it, row)| is_same_kind(it, about) && row.holds.is_some());
        live.count() >= OPERATIONS_MAX
    }

    /// Overwrites a register. The caller has checked that `version` is newer.
    fn set(&mut self, about: About, version: u64, holds: Option<ActiveEffect>) {
        self.changes += 1;
        self.version = self.version.max(version);
        self.rows.insert(about.clone(), Register { version, changed: self.changes, holds });
        let same_kind = || self.rows.iter().filter(|(it, _)| is_same_kind(it, &about));
        if same_kind().count() > REGISTERS_MAX {
            // The oldest tombstone is the least likely to be needed again.
            let ended = same_kind().filter(|(_, row)| row.holds.is_none());
            let oldest = ended.min_by_key(|(_, row)| row.version).map(|(about, _)| about.clone());
            oldest.map(|about| self.rows.remove(&about));
        }
    }

    fn due_ns(&self) -> u64 {
        let due = self.rows.values().filter_map(|row| row.holds.as_ref()?.until_ns);
        due.min().unwrap_or(u64::MAX)
    }
}

fn is_same_kind(a: &About, b: &About) -> bool {
    std::mem::discriminant(a) == std::mem::discriminant(b)
}

/// The bans and key overrides of one limiter.
#[derive(Debug)]
pub(crate) struct ActiveCommands {
    /// Distinguishes the versions that two nodes issue in the same millisecond.
    node_tag: u16,
    registers: Mutex<Registers>,
    /// A copy of [`Registers::changes`] that needs no lock.
    changes: AtomicU64,
    /// When the next ban or override ends.
    due_ns: AtomicU64,
}

impl ActiveCommands {
    /// `id` is the member id, or `None` on a standalone node.
    pub(crate) fn new(id: Option<u64>) -> Self {
        let [low, high, ..] = id.unwrap_or(0).to_le_bytes();
        Self {
            node_tag: u16::from_le_bytes([low, high]),
            registers: Mutex::default(),
            changes: AtomicU64::new(0),
            due_ns: AtomicU64::new(u64::MAX),
        }
    }

    pub(crate) fn due_ns(&self) -> u64 {
        self.due_ns.load(Ordering::Relaxed)
    }

    /// Makes the contents of `registers` visible to checks and to the sync thread.
    fn publish(&self, state: &LimiterState, registers: &Registers, has_bans_changed: bool) {
        if has_bans_changed {
            let mut subjects = Bans::default();
            for (about, row) in &registers.rows {
                if let (About::Ban(subject), Some(active)) = (about, &row.holds) {
                    subjects.insert(subject.clone(), active.until_ns);
                }
            }
            state.set_bans(subjects);
        }
        self.changes.store(registers.changes, Ordering::Release);
        self.due_ns.store(registers.due_ns(), Ordering::Relaxed);
    }

    /// Returns the number of changes to bans and key overrides since startup. It serves as a cursor
    /// for [`Self::since`].
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Returns up to `max` commands after the cursor `since`, and the new cursor. Pass 0 to start
    /// from the beginning.
    pub(crate) fn since(&self, now_ns: u64, since: u64, max: usize) -> (Vec<Act>, u64) {
        let registers = self.registers.lock();
        let mut rows: Vec<_> =
            registers.rows.iter().filter(|(_, row)| row.changed > since).collect();
        rows.sort_unstable_by_key(|(_, row)| row.changed);
        let is_all = rows.len() <= max;
        rows.truncate(max);
        let cursor = match rows.last() {
            Some((_, row)) if !is_all => row.changed,
            _ => registers.changes,
        };
        let act = |(about, row): (&About, &Register)| Act {
            about: about.clone(),
            version: row.version,
            holds: row.holds.as_ref().map(|active| Holds {
                for_ns: active.until_ns.map(|until| until.saturating_sub(now_ns).max(1)),
                given: active.given.clone(),
            }),
        };
        (rows.into_iter().map(act).collect(), cursor)
    }

    /// Merges a peer's bans and key overrides. Returns how many were dropped because the table was
    /// full.
    pub(crate) fn merge(&self, state: &LimiterState, now_ns: u64, acts: Vec<Act>) -> usize {
        let mut registers = self.registers.lock();
        let (mut dropped, mut has_bans_changed) = (0, false);
        for act in acts {
            let known = registers.rows.get(&act.about);
            if known.is_some_and(|row| row.version >= act.version) {
                continue;
            }
            let active = known.is_some_and(|row| row.holds.is_some());
            if act.holds.is_some() && !active && registers.is_full(&act.about) {
                dropped += 1;
                continue;
            }
            has_bans_changed |= matches!(act.about, About::Ban(_));
            let holds = act.holds.map(|holds| ActiveEffect {
                until_ns: holds.for_ns.map(|ns| now_ns.saturating_add(ns.min(OPERATION_NS_MAX))),
                given: holds.given,
            });
            apply_override(state, now_ns, &act.about, holds.as_ref());
            registers.set(act.about, act.version, holds);
        }
        self.publish(state, &registers, has_bans_changed);
        dropped
    }

    /// Applies a local command, and returns whether it changed anything.
    pub(crate) fn issue(
        &self,
        state: &LimiterState,
        now_ns: u64,
        about: About,
        holds: Option<Holds>,
    ) -> Result<bool, OperationError> {
        let mut registers = self.registers.lock();
        let active = registers.rows.get(&about).is_some_and(|row| row.holds.is_some());
        match &holds {
            None if !active => return Ok(false),
            Some(_) if !active && registers.is_full(&about) => return Err(OperationError::Full),
            _ => {}
        }
        let holds = holds.map(|holds| ActiveEffect {
            until_ns: holds.for_ns.map(|ns| now_ns.saturating_add(ns.min(OPERATION_NS_MAX))),
            given: holds.given,
        });
        let unix_ms = state.store.now(now_ns).unix_ns / 1_000_000;
        let time = unix_ms.max((registers.version >> 16) + 1).min(u64::MAX >> 16);
        let version = time << 16 | u64::from(self.node_tag);
        apply_override(state, now_ns, &about, holds.as_ref());
        let has_bans_changed = matches!(about, About::Ban(_));
        registers.set(about, version, holds);
        self.publish(state, &registers, has_bans_changed);
        Ok(true)
    }

    /// Removes the expired bans and key overrides.
    pub(crate) fn expire(&self, state: &LimiterState, now_ns: u64) {
        if self.due_ns.load(Ordering::Relaxed) > now_ns {
            return;
        }
        let mut registers = self.registers.lock();
        let is_due = |row: &Register| {
            row.holds
                .as_ref()
                .and_then(|active| active.until_ns)
                .is_some_and(|until| until <= now_ns)
        };
        let due = registers.rows.iter().filter(|(_, row)| is_due(row));
        let due: Vec<About> = due.map(|(about, _)| about.clone()).collect();
        for about in &due {
            apply_override(state, now_ns, about, None);
            // The command expires on every node, so it needs no tombstone.
            registers.rows.remove(about);
        }
        self.publish(state, &registers, true);
    }

    /// Applies all key overrides again after a reload.
    pub(crate) fn reapply(&self, state: &LimiterState, now_ns: u64) {
        let registers = self.registers.lock();
        let first = About::Override { rule: 0, hash: 0 };
        for (about, row) in registers.rows.range((Bound::Included(first), Bound::Unbounded)) {
            if row.holds.is_some() {
                apply_override(state, now_ns, about, row.holds.as_ref());
            }
        }
    }

    /// Returns the active bans.
    pub(crate) fn bans(&self, now_ns: u64) -> Vec<Banned> {
        let registers = self.registers.lock();
        let ban = |(about, row): (&About, &Register)| match (about, &row.holds) {
            (About::Ban(subject), Some(active)) => {
                Some(Banned { subject: subject.clone(), for_ns: active.left_ns(now_ns)? })
            }
            _ => None,
        };
        registers.rows.iter().filter_map(ban).collect()
    }

    /// Returns the active key overrides.
    pub(crate) fn overridden(&self, plan: &Plan, now_ns: u64) -> Vec<Overridden> {
        let registers = self.registers.lock();
        let overridden = |(about, row): (&About, &Register)| {
            let (About::Override { rule, .. }, Some(active)) = (about, &row.holds) else {
                return None;
            };
            let rule = plan.rules().iter().find(|it| it.id() == *rule)?;
            let (key, given) = active.given.clone()?;
            let quota = given.quota(rule.quota())?;
            let limit = rule.name().to_owned();
            Some(Overridden { key, limit, quota, for_ns: active.left_ns(now_ns)? })
        };
        registers.rows.iter().filter_map(overridden).collect()
    }
}

/// Starts or ends the key override `about`, if this node has its rule.
fn apply_override(state: &LimiterState, now_ns: u64, about: &About, active: Option<&ActiveEffect>) {
    let About::Override { rule, hash } = about else { return };
    let plan = state.plan();
    let Some(rule) = plan.rules().iter().find(|it| it.id() == *rule) else { return };
    let given = active.and_then(|active| active.given.as_ref());
    let quota = given.and_then(|(_, given)| given.quota(rule.quota()));
    let bucket = BucketId { slot: rule.slot(), hash: *hash };
    // A peer with another configuration may send a quota that is invalid here. The bucket then
    // keeps its parameters.
    let _: Result<(), String> = set_quota(state, now_ns, bucket, quota.as_ref());
}

impl ActiveEffect {
    /// The remaining duration. `None` means expired, and `Some(None)` means permanent.
    #[expect(clippy::option_option, reason = "expired and permanent are different results")]
    fn left_ns(&self, now_ns: u64) -> Option<Option<u64>> {
        match self.until_ns {
            None => Some(None),
            Some(until) => until.checked_sub(now_ns).filter(|left| *left > 0).map(Some),
        }
    }
}
