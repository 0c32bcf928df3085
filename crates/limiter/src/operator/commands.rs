//! Stores the active bans and key overrides. Each is a last-writer-wins register, so nodes converge
//! in whatever order they receive the commands.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::command::{
    Banned, CommandEffect, CommandTarget, KeyParameters, OperatorCommand, Overridden,
};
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
    effect: Option<ActiveEffect>,
}

#[derive(Debug)]
struct ActiveEffect {
    until_ns: Option<u64>,
    parameters: Option<(Vec<u8>, KeyParameters)>,
}

#[derive(Debug, Default)]
struct Registers {
    rows: BTreeMap<CommandTarget, Register>,
    changes: u64,
    /// The highest version seen.
    version: u64,
}

impl Registers {
    fn is_full(&self, target: &CommandTarget) -> bool {
        let live =
            self.rows.iter().filter(|(it, row)| is_same_kind(it, target) && row.effect.is_some());
        live.count() >= OPERATIONS_MAX
    }

    /// Overwrites a register. The caller has checked that `version` is newer.
    fn set(&mut self, target: CommandTarget, version: u64, effect: Option<ActiveEffect>) {
        self.changes += 1;
        self.version = self.version.max(version);
        self.rows.insert(target.clone(), Register { version, changed: self.changes, effect });
        let same_kind = || self.rows.iter().filter(|(it, _)| is_same_kind(it, &target));
        if same_kind().count() > REGISTERS_MAX {
            // The oldest tombstone is the least likely to be needed again.
            let ended = same_kind().filter(|(_, row)| row.effect.is_none());
            let oldest = ended.min_by_key(|(_, row)| row.version).map(|(target, _)| target.clone());
            oldest.map(|target| self.rows.remove(&target));
        }
    }

    fn due_ns(&self) -> u64 {
        let due = self.rows.values().filter_map(|row| row.effect.as_ref()?.until_ns);
        due.min().unwrap_or(u64::MAX)
    }
}

fn is_same_kind(a: &CommandTarget, b: &CommandTarget) -> bool {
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
            for (target, row) in &registers.rows {
                if let (CommandTarget::Ban(subject), Some(active)) = (target, &row.effect) {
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
    pub(crate) fn since(&self, now_ns: u64, since: u64, max: usize) -> (Vec<OperatorCommand>, u64) {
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
        let command = |(target, row): (&CommandTarget, &Register)| OperatorCommand {
            target: target.clone(),
            version: row.version,
            effect: row.effect.as_ref().map(|active| CommandEffect {
                for_ns: active.until_ns.map(|until| until.saturating_sub(now_ns).max(1)),
                parameters: active.parameters.clone(),
            }),
        };
        (rows.into_iter().map(command).collect(), cursor)
    }

    /// Merges a peer's bans and key overrides. Returns how many were dropped because the table was
    /// full.
    pub(crate) fn merge(
        &self,
        state: &LimiterState,
        now_ns: u64,
        commands: Vec<OperatorCommand>,
    ) -> usize {
        let mut registers = self.registers.lock();
        let (mut dropped, mut has_bans_changed) = (0, false);
        for command in commands {
            let known = registers.rows.get(&command.target);
            if known.is_some_and(|row| row.version >= command.version) {
                continue;
            }
            let active = known.is_some_and(|row| row.effect.is_some());
            if command.effect.is_some() && !active && registers.is_full(&command.target) {
                dropped += 1;
                continue;
            }
            has_bans_changed |= matches!(command.target, CommandTarget::Ban(_));
            let effect = command.effect.map(|effect| ActiveEffect {
                until_ns: effect.for_ns.map(|ns| now_ns.saturating_add(ns.min(OPERATION_NS_MAX))),
                parameters: effect.parameters,
            });
            apply_override(state, now_ns, &command.target, effect.as_ref());
            registers.set(command.target, command.version, effect);
        }
        self.publish(state, &registers, has_bans_changed);
        dropped
    }

    /// Applies a local command, and returns whether it changed anything.
    pub(crate) fn issue(
        &self,
        state: &LimiterState,
        now_ns: u64,
        target: CommandTarget,
        effect: Option<CommandEffect>,
    ) -> Result<bool, OperationError> {
        let mut registers = self.registers.lock();
        let active = registers.rows.get(&target).is_some_and(|row| row.effect.is_some());
        match &effect {
            None if !active => return Ok(false),
            Some(_) if !active && registers.is_full(&target) => return Err(OperationError::Full),
            _ => {}
        }
        let effect = effect.map(|effect| ActiveEffect {
            until_ns: effect.for_ns.map(|ns| now_ns.saturating_add(ns.min(OPERATION_NS_MAX))),
            parameters: effect.parameters,
        });
        let unix_ms = state.store.now(now_ns).unix_ns / 1_000_000;
        let time = unix_ms.max((registers.version >> 16) + 1).min(u64::MAX >> 16);
        let version = time << 16 | u64::from(self.node_tag);
        apply_override(state, now_ns, &target, effect.as_ref());
        let has_bans_changed = matches!(target, CommandTarget::Ban(_));
        registers.set(target, version, effect);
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
            row.effect
                .as_ref()
                .and_then(|active| active.until_ns)
                .is_some_and(|until| until <= now_ns)
        };
        let due = registers.rows.iter().filter(|(_, row)| is_due(row));
        let due: Vec<CommandTarget> = due.map(|(target, _)| target.clone()).collect();
        for target in &due {
            apply_override(state, now_ns, target, None);
            // The command expires on every node, so it needs no tombstone.
            registers.rows.remove(target);
        }
        self.publish(state, &registers, true);
    }

    /// Applies all key overrides again after a reload.
    pub(crate) fn reapply(&self, state: &LimiterState, now_ns: u64) {
        let registers = self.registers.lock();
        let first = CommandTarget::Override { rule: 0, hash: 0 };
        for (target, row) in registers.rows.range((Bound::Included(first), Bound::Unbounded)) {
            if row.effect.is_some() {
                apply_override(state, now_ns, target, row.effect.as_ref());
            }
        }
    }

    /// Returns the active bans.
    pub(crate) fn bans(&self, now_ns: u64) -> Vec<Banned> {
        let registers = self.registers.lock();
        let ban = |(target, row): (&CommandTarget, &Register)| match (target, &row.effect) {
            (CommandTarget::Ban(subject), Some(active)) => {
                Some(Banned { subject: subject.clone(), for_ns: active.left_ns(now_ns)? })
            }
            _ => None,
        };
        registers.rows.iter().filter_map(ban).collect()
    }

    /// Returns the active key overrides.
    pub(crate) fn overridden(&self, plan: &Plan, now_ns: u64) -> Vec<Overridden> {
        let registers = self.registers.lock();
        let overridden = |(target, row): (&CommandTarget, &Register)| {
            let (CommandTarget::Override { rule, hash }, Some(active)) = (target, &row.effect)
            else {
                return None;
            };
            let rule = plan.rules().iter().find(|it| it.id() == *rule)?;
            let (key, parameters) = active.parameters.clone()?;
            let quota = parameters.quota(rule, *hash)?;
            let limit = rule.name().to_owned();
            Some(Overridden { key, limit, quota, for_ns: active.left_ns(now_ns)? })
        };
        registers.rows.iter().filter_map(overridden).collect()
    }
}

/// Starts or ends the key override `about`, if this node has its rule.
fn apply_override(
    state: &LimiterState,
    now_ns: u64,
    target: &CommandTarget,
    active: Option<&ActiveEffect>,
) {
    let CommandTarget::Override { rule, hash } = target else { return };
    let plan = state.plan();
    let Some(rule) = plan.rules().iter().find(|it| it.id() == *rule) else { return };
    let parameters = active.and_then(|active| active.parameters.as_ref());
    let quota = parameters.and_then(|(_, parameters)| parameters.quota(rule, *hash));
    let bucket = BucketId { rule_number: rule.rule_number(), hash: *hash };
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
