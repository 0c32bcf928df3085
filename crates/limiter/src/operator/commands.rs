//! Stores the active bans and key overrides. Each is a last-writer-wins register, so nodes converge
//! in whatever order they receive the commands. One that ends or expires stays as a tombstone, because
//! an absent member or the storage may still have an older command for its target.

use std::sync::atomic::{AtomicU64, Ordering};

use compact::{CompactSort, SortedMap, SortedSet};
use hashbrown::HashSet;
use parking_lot::Mutex;

use super::command::{
    Banned, CommandEffect, CommandTarget, KeyParameters, MatchedOverride, OperatorCommand,
    Overridden,
};
use super::quota::set_quota;
use crate::model::{
    BucketId, NO_KEY, OPERATION_NS_MAX, OPERATIONS_MAX, OperationError, SCHEMES, also_reached_key,
};
use crate::plan::{Bans, Plan};
use crate::state::LimiterState;

/// The maximum number of registers of each kind, including tombstones.
const REGISTERS_MAX: usize = 2 * OPERATIONS_MAX;
/// This bit of a version says that the command ends sooner than an earlier one for its target would
/// have. Its tombstone is then the last to be dropped, however many brief commands follow.
const CUTS_SHORT: u64 = 1;

#[derive(Debug)]
struct Register {
    version: u64,
    /// The value of [`Registers::changes`] at the last write.
    changed: u64,
    /// `None` is the tombstone of a command that has ended.
    effect: Option<ActiveEffect>,
}

#[derive(Debug)]
struct ActiveEffect {
    until_ns: Option<u64>,
    parameters: Option<(Vec<u8>, KeyParameters)>,
}

#[derive(Debug, Default)]
struct Registers {
    rows: SortedMap<CommandTarget, Register>,
    bans: RegisterKind,
    overrides: RegisterKind,
    changes: u64,
    /// The highest version seen.
    version: u64,
    /// The checks do not see the present bans yet.
    have_bans_changed: bool,
    /// The same for what [`Self::extend_overrides`] derives from the overrides.
    have_overrides_changed: bool,
    /// The buckets of `KEY` that follow an override of `Bearer KEY`, each with that one's version.
    followers: SortedMap<CommandTarget, u64>,
}

/// The registers of all bans, or of all overrides.
#[derive(Debug, Default)]
struct RegisterKind {
    active: usize,
    /// In the order in which they are dropped: by [`CUTS_SHORT`], and then the oldest version first.
    tombstones: SortedSet<(u64, u64, CommandTarget)>,
}

impl Registers {
    /// The commands that have not ended.
    fn active(&self) -> impl Iterator<Item = (&CommandTarget, &ActiveEffect)> {
        self.rows.iter().filter_map(|(target, row)| Some((target, row.effect.as_ref()?)))
    }

    fn is_active(&self, target: &CommandTarget) -> bool {
        self.rows.get(target).is_some_and(|row| row.effect.is_some())
    }

    fn kind(&mut self, target: &CommandTarget) -> &mut RegisterKind {
        if matches!(target, CommandTarget::Ban(_)) { &mut self.bans } else { &mut self.overrides }
    }

    fn has_room_for(&mut self, target: &CommandTarget) -> bool {
        self.is_active(target) || self.kind(target).active < OPERATIONS_MAX
    }

    /// The override of a removed limit that must give way to the `new` command, if any.
    fn retired_override_for(
        &mut self,
        state: &LimiterState,
        new: &CommandTarget,
    ) -> Option<CommandTarget> {
        if self.has_room_for(new) || matches!(new, CommandTarget::Ban(_)) {
            return None;
        }
        let plan = state.plan();
        let is_retired = |target: &&CommandTarget| match target {
            CommandTarget::Override { rule, .. } => plan.counting_rule(*rule).is_none(),
            CommandTarget::Ban(_) => false,
        };
        self.active().map(|(it, _)| it).find(is_retired).cloned()
    }

    /// Applies a command that is newer than its register. Returns `false` if too many of its kind
    /// are active.
    fn write(&mut self, state: &LimiterState, now_ns: u64, command: OperatorCommand) -> bool {
        let OperatorCommand { target, version, effect } = command;
        if effect.is_some() && !self.has_room_for(&target) {
            return false;
        }
        let effect = effect.map(|effect| ActiveEffect {
            until_ns: effect.for_ns.map(|ns| now_ns.saturating_add(ns.min(OPERATION_NS_MAX))),
            parameters: effect.parameters,
        });
        self.changes += 1;
        self.version = self.version.max(version);
        self.put(state, now_ns, target, Register { version, changed: self.changes, effect });
        true
    }

    /// Stores and applies the register `row`. Beyond the bound, that drops a tombstone.
    fn put(&mut self, state: &LimiterState, now_ns: u64, target: CommandTarget, row: Register) {
        apply_override(state, now_ns, &target, row.effect.as_ref());
        self.have_bans_changed |= matches!(target, CommandTarget::Ban(_));
        self.have_overrides_changed |= matches!(target, CommandTarget::Override { .. });
        // That has replaced any quota that the bucket had as a follower.
        self.followers.remove(&target);
        let tombstone = |row: &Register| (row.version & CUTS_SHORT, row.version, target.clone());
        let old = self.rows.remove(&target);
        let kind = self.kind(&target);
        match old {
            Some(Register { effect: Some(_), .. }) => kind.active -= 1,
            Some(old) => _ = kind.tombstones.remove(&tombstone(&old)),
            None => {}
        }
        match row.effect {
            Some(_) => kind.active += 1,
            None => _ = kind.tombstones.insert(tombstone(&row)),
        }
        let is_full = kind.active + kind.tombstones.len() > REGISTERS_MAX;
        let dropped = is_full.then(|| kind.tombstones.pop_first()).flatten();
        self.rows.insert(target, row);
        dropped.map(|(.., target)| self.rows.remove(&target));
    }

    /// Lets an override of `-` reach all callers without a key, and one of `Bearer KEY` reach `KEY`.
    /// Each node derives both from the same commands.
    fn extend_overrides(&mut self, state: &LimiterState, now_ns: u64) {
        let masked = state.hasher.digester().mask(NO_KEY);
        let mut pooled = HashSet::new();
        let mut followers = SortedMap::new();
        for (target, active) in self.active() {
            let CommandTarget::Override { rule, hash } = *target else { continue };
            let Some((key, _)) = &active.parameters else { continue };
            if key == NO_KEY || *key == *masked {
                pooled.insert(hash);
            }
            if let Some(follower) =
                follower_of(state, rule, hash, key).filter(|it| !self.is_active(it))
            {
                followers.insert(follower, (self.rows[target].version, active));
            }
        }
        for (follower, (version, active)) in &followers {
            if self.followers.get(follower) != Some(version) {
                apply_override(state, now_ns, follower, Some(active));
            }
        }
        for former in self.followers.keys() {
            if !followers.contains_key(former) && !self.is_active(former) {
                apply_override(state, now_ns, former, None);
            }
        }
        self.followers = followers.into_iter().map(|(it, (version, _))| (it, version)).collect();
        state.hasher.set_pooled(pooled);
    }
}

/// The bans and key overrides of one limiter.
#[derive(Debug)]
pub(crate) struct ActiveCommands {
    /// Distinguishes the versions that two nodes issue in the same millisecond. It leaves
    /// [`CUTS_SHORT`] free.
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
            node_tag: u16::from_le_bytes([low, high]) << 1,
            registers: Mutex::default(),
            changes: AtomicU64::new(0),
            due_ns: AtomicU64::new(u64::MAX),
        }
    }

    pub(crate) fn due_ns(&self) -> u64 {
        self.due_ns.load(Ordering::Relaxed)
    }

    /// Makes the contents of `registers` visible to checks and to the sync thread.
    fn publish(&self, state: &LimiterState, now_ns: u64, registers: &mut Registers) {
        if std::mem::take(&mut registers.have_bans_changed) {
            let bans = registers.active().filter_map(|(target, active)| {
                let CommandTarget::Ban(subject) = target else { return None };
                Some((subject.clone(), active.until_ns))
            });
            state.set_bans(Bans::new(bans, state.hasher.digester()));
        }
        if std::mem::take(&mut registers.have_overrides_changed) {
            registers.extend_overrides(state, now_ns);
        }
        self.changes.store(registers.changes, Ordering::Release);
        let due_ns = registers.active().filter_map(|(_, active)| active.until_ns).min();
        self.due_ns.store(due_ns.unwrap_or(u64::MAX), Ordering::Relaxed);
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
        rows.compact_sort_by_key(|(_, row)| row.changed);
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
                for_ns: active.left_ns(now_ns).map(|ns| ns.max(1)),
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
        let mut dropped = 0;
        for mut command in commands {
            restore_scheme(state, &mut command);
            if registers.rows.get(&command.target).is_none_or(|row| row.version < command.version) {
                dropped += usize::from(!registers.write(state, now_ns, command));
            }
        }
        self.publish(state, now_ns, &mut registers);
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
        if effect.is_none() && !registers.is_active(&target) {
            return Ok(false);
        }
        if let Some(target) = registers.retired_override_for(state, &target) {
            let version = self.next_version(state, now_ns, &registers) | CUTS_SHORT;
            registers.write(state, now_ns, OperatorCommand { target, version, effect: None });
        }
        let for_ns = effect.as_ref().map_or(0, |it| it.for_ns.unwrap_or(u64::MAX));
        let cuts_short = registers.rows.get(&target).is_some_and(|old| {
            let left_ns = old.effect.as_ref().map(|it| it.left_ns(now_ns).unwrap_or(u64::MAX));
            old.version & CUTS_SHORT != 0 || left_ns > Some(for_ns)
        });
        let version = self.next_version(state, now_ns, &registers) | u64::from(cuts_short);
        if !registers.write(state, now_ns, OperatorCommand { target, version, effect }) {
            return Err(OperationError::Full);
        }
        self.publish(state, now_ns, &mut registers);
        Ok(true)
    }

    fn next_version(&self, state: &LimiterState, now_ns: u64, registers: &Registers) -> u64 {
        let unix_ms = state.store.now(now_ns).unix_ns / 1_000_000;
        let time = unix_ms.max((registers.version >> 16) + 1).min(u64::MAX >> 16);
        time << 16 | u64::from(self.node_tag)
    }

    /// Ends the expired bans and key overrides.
    pub(crate) fn expire(&self, state: &LimiterState, now_ns: u64) {
        if self.due_ns.load(Ordering::Relaxed) > now_ns {
            return;
        }
        let mut registers = self.registers.lock();
        let is_due = |row: &Register| row.effect.as_ref().is_some_and(|it| it.has_expired(now_ns));
        let due = registers.rows.iter().filter(|(_, row)| is_due(row));
        // A command expires on every node, so its tombstone is no change that peers must hear of.
        let ended = |row: &Register| Register { effect: None, ..*row };
        let due: Vec<_> = due.map(|(it, row)| (it.clone(), ended(row))).collect();
        for (target, row) in due {
            registers.put(state, now_ns, target, row);
        }
        self.publish(state, now_ns, &mut registers);
    }

    /// Applies all key overrides again after a reload.
    pub(crate) fn reapply(&self, state: &LimiterState, now_ns: u64) {
        let mut registers = self.registers.lock();
        for (target, active) in registers.active() {
            apply_override(state, now_ns, target, Some(active));
        }
        // No command has this version, so each follower gets its quota again too.
        registers.followers.values_mut().for_each(|version| *version = 0);
        registers.extend_overrides(state, now_ns);
    }

    /// Returns the active bans.
    pub(crate) fn bans(&self, now_ns: u64) -> Vec<Banned> {
        let registers = self.registers.lock();
        let running = registers.active().filter(|(_, active)| !active.has_expired(now_ns));
        let bans = running.filter_map(|(target, active)| {
            let CommandTarget::Ban(subject) = target else { return None };
            Some(Banned { subject: subject.clone(), for_ns: active.left_ns(now_ns) })
        });
        bans.collect()
    }

    /// Returns the active key overrides.
    pub(crate) fn overridden(&self, plan: &Plan, now_ns: u64) -> Vec<Overridden> {
        let registers = self.registers.lock();
        registers.active().filter_map(|(target, it)| it.to_override(target, plan, now_ns)).collect()
    }

    /// See [`crate::Limiter::matched_overrides`].
    pub(crate) fn matched_overrides(
        &self,
        state: &LimiterState,
        now_ns: u64,
        hashes: &[u64],
        keys: &[&[u8]],
    ) -> Vec<MatchedOverride> {
        let plan = state.plan();
        let digester = state.hasher.digester();
        // A key may be stored or given as a mask, and the mask of a mask is the same.
        let masks: Vec<_> = keys.iter().map(|key| digester.mask(key)).collect();
        let is_used = |target: &CommandTarget| match target {
            CommandTarget::Override { hash, .. } => hashes.contains(hash),
            CommandTarget::Ban(_) => false,
        };
        let registers = self.registers.lock();
        let followers = registers.followers.iter().filter(|(target, _)| is_used(target));
        let followed_versions: Vec<_> = followers.map(|(_, version)| *version).collect();
        let mut matched = Vec::new();
        for (target, active) in registers.active() {
            let Some((key, _)) = &active.parameters else { continue };
            let applies =
                is_used(target) || followed_versions.contains(&registers.rows[target].version);
            if applies || masks.contains(&digester.mask(key)) {
                let overridden = active.to_override(target, &plan, now_ns);
                matched
                    .extend(overridden.map(|overridden| MatchedOverride { overridden, applies }));
            }
        }
        matched
    }
}

/// Where a rule listed `Bearer KEY`, release 0.9.0 stored an override of `KEY` for the bucket of that
/// entry. Under the entry's name, it keeps reaching `KEY`, and an operator can end it.
fn restore_scheme(state: &LimiterState, command: &mut OperatorCommand) {
    let CommandTarget::Override { rule: id, hash } = command.target else { return };
    let Some(CommandEffect { parameters: Some((key, _)), .. }) = &mut command.effect else {
        return;
    };
    let plan = state.plan();
    let Some(rule) = plan.rule_by_id(id).filter(|rule| rule.template.is_key()) else { return };
    let entries = SCHEMES.map(|scheme| [scheme.as_bytes(), b" ", key].concat());
    let is_its_bucket =
        |entry: &Vec<u8>| state.hasher.hash_listed(id, &rule.template, entry) == hash;
    if let Some(entry) = entries.into_iter().find(is_its_bucket) {
        *key = state.hasher.digester().name(&entry).into_owned();
    }
}

/// The bucket of `KEY` in the rule `id`, if the bucket `hash` of `key` is that of `Bearer KEY` or the like.
fn follower_of(state: &LimiterState, id: u64, hash: u64, key: &[u8]) -> Option<CommandTarget> {
    let plan = state.plan();
    let rule = plan.rule_by_id(id).filter(|rule| rule.template.is_key())?;
    let hash = match also_reached_key(key) {
        Some(key) => state.hasher.hash_listed(id, &rule.template, &key),
        // A mask hides the scheme, and release 0.9.0 has stored some keys without it.
        None => plan.bare_bucket(&state.hasher, hash, key)?,
    };
    Some(CommandTarget::Override { rule: id, hash })
}

/// Starts or ends the key override `target`, if this node has its rule.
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
    let until_ns = active.and_then(|active| active.until_ns);
    let _: Result<(), _> = set_quota(state, now_ns, bucket, quota.as_ref(), until_ns);
}

impl ActiveEffect {
    /// Returns `None` unless this is a running override of a rule that `plan` has.
    fn to_override(&self, target: &CommandTarget, plan: &Plan, now_ns: u64) -> Option<Overridden> {
        let CommandTarget::Override { rule, hash } = target else { return None };
        if self.has_expired(now_ns) {
            return None;
        }
        let rule = plan.rules().iter().find(|it| it.id() == *rule && it.parameters().is_some())?;
        let (key, parameters) = self.parameters.clone()?;
        let quota = parameters.quota(rule, *hash)?;
        let limit = rule.label().to_owned();
        Some(Overridden { key, limit, quota, for_ns: self.left_ns(now_ns) })
    }

    /// The remaining duration. `None` means until an operator ends it.
    fn left_ns(&self, now_ns: u64) -> Option<u64> {
        self.until_ns.map(|until_ns| until_ns.saturating_sub(now_ns))
    }

    fn has_expired(&self, now_ns: u64) -> bool {
        self.left_ns(now_ns) == Some(0)
    }
}
