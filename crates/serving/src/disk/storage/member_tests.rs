//! A member's journal: its buckets and its history always fit each other.

use std::cell::RefCell;
use std::fs;
use std::path::Path;

use limiter::internals::{BatchPlace, PARTS, ShareConfig, StorePart, VersionVector};
use limiter::{Limit, Limiter, Op, Plan, Quota, Rate, Request, StoreConfig, Unmatched};
use persist::HostClocks;
use persist::journal::{JournalIndex, JournalInput, JournalWriter, UsageIdentity, frames};

use super::folder::folder_at;
use super::tests::files;

const BURST: u64 = 1_000;
const ORIGIN: u64 = 7;
const CLOCKS: HostClocks = HostClocks { boot_id: 1, boot_ns: 1 << 40, unix_ns: 1 << 60 };

/// The sole member of a cluster. Dropping it is a crash.
struct MemberProcess {
    limiter: Limiter,
    journal: JournalWriter,
}

impl MemberProcess {
    /// With a `secret`, the journal has no history, as in format 1.
    fn start(dir: &Path, secret: Option<[u8; 16]>) -> Self {
        let quota = Quota::TokenBucket {
            rate: Rate { count: 1, period_ns: 3_600_000_000_000 },
            burst: BURST,
        };
        let plan = Plan::compile(vec![Limit::new("l", quota)], Unmatched::Allow).unwrap();
        let members = vec![limiter::internals::ViewMember { index: 0, id: Some(1) }];
        let view = limiter::internals::View {
            members,
            me: 0,
            reachable: limiter::internals::Members::only(0),
            isolated: false,
        };
        let share = ShareConfig { sync_interval_ns: 200_000_000, view };
        let (limiter, now_ns) = (
            Limiter::new_member(plan, StoreConfig::new(64 << 20, [7; 16]), share),
            CLOCKS.node_ns(),
        );
        limiter.replica().publish_alone(now_ns, true);
        let identity = UsageIdentity { folder: 5, fingerprint: limiter.fingerprint(), secret };
        let (journal, _) =
            JournalIndex::read(folder_at(dir)).unwrap().resume(&limiter, identity, CLOCKS);
        Self { limiter, journal }
    }

    /// Continues with the journal of a successor, which loads nothing from `dir`.
    fn inherit(&mut self, dir: &Path) {
        let fingerprint = self.limiter.fingerprint();
        let identity = UsageIdentity { folder: 5, fingerprint, secret: None };
        self.journal = JournalWriter::taking_over(folder_at(dir), identity);
    }

    fn debit(&self, key: usize) {
        let key = key.to_string();
        self.limiter
            .decide(CLOCKS.node_ns(), &Request::check(b"", key.as_bytes()).with_op(Op::Debit))
            .unwrap();
    }

    /// Publishes one batch, with a unit of each key below `keys`.
    fn publish(&self, keys: usize) {
        (0..keys).for_each(|key| self.debit(key));
        let (replica, mut deltas) = (self.limiter.replica(), Vec::new());
        replica.collect_due(CLOCKS.node_ns(), false, (StorePart::START, usize::MAX), &mut deltas);
        let previous = replica.version(ORIGIN).seen;
        replica.record(
            CLOCKS.node_ns(),
            &BatchPlace { origin: ORIGIN, previous, positions: previous..previous + 1 },
            &deltas,
        );
        replica.acknowledged(CLOCKS.node_ns(), &deltas);
    }

    fn step(&mut self) {
        self.journal
            .step(JournalInput {
                limiter: &self.limiter,
                is_unshared: false,
                read_clocks: &|| CLOCKS,
            })
            .unwrap();
    }

    /// The usage of the first key by its bucket and by its rows, and the batches in the vector.
    fn counts(&self) -> [u64; 3] {
        let (now_ns, replica) = (CLOCKS.node_ns(), self.limiter.replica());
        let peek =
            self.limiter.decide(now_ns, &Request::check(b"", b"0").with_op(Op::Peek)).unwrap();
        let everything = (0..PARTS, usize::MAX);
        let rows = replica
            .read_chunk(
                now_ns,
                everything,
                &VersionVector::default(),
                limiter::internals::ChunkScope::All,
            )
            .rows;
        let units = rows.iter().map(|row| row.units.unsigned_abs()).max().unwrap_or(0);
        [BURST - peek.verdict.remaining.unwrap(), units, replica.version(ORIGIN).seen]
    }
}

#[test]
fn a_crash_after_any_frame_leaves_whole_steps_and_later_processes_agree() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = MemberProcess::start(dir.path(), None);
    for _ in 0..3 {
        process.publish(5);
        process.step();
    }
    let file = files(dir.path()).remove(0);
    let (bytes, mut seen) = (fs::read(&file).unwrap(), Vec::new());
    for (at, length, _) in frames(&bytes) {
        let cut = tempfile::tempdir().unwrap();
        fs::write(cut.path().join(file.file_name().unwrap()), &bytes[..at + length]).unwrap();
        let mut process = MemberProcess::start(cut.path(), None);
        let [steps, ..] = process.counts();
        assert_eq!(process.counts(), [steps; 3]);
        seen.push(steps);
        process.publish(1);
        process.step();
        drop(process);
        assert_eq!(MemberProcess::start(cut.path(), None).counts(), [steps + 1; 3]);
    }
    seen.dedup();
    assert_eq!(seen, [0, 1, 2, 3]);
}

/// Its first buckets had no history, so the peers added their tails to them a second time.
#[test]
fn a_crash_in_the_first_step_of_a_successor_leaves_the_history_whole() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = MemberProcess::start(dir.path(), None);
    process.publish(5);
    process.step();
    process.inherit(dir.path());
    process.publish(5);
    // A crash at each reading of the clocks leaves the files as they are then.
    let seen = RefCell::new(Vec::new());
    let read_clocks = &|| {
        let copy = tempfile::tempdir().unwrap();
        for file in fs::read_dir(dir.path()).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }
        seen.borrow_mut().push(MemberProcess::start(copy.path(), None).counts());
        CLOCKS
    };
    let input = JournalInput { limiter: &process.limiter, is_unshared: false, read_clocks };
    process.journal.step(input).unwrap();
    seen.borrow_mut().dedup();
    assert_eq!(seen.take(), [[1; 3], [2; 3]]);
}

/// Nothing counted until the round was complete, although the status said that it was saved.
#[test]
fn a_crash_during_the_first_round_of_a_new_folder_keeps_the_changes() {
    const KEYS: usize = 400_000;
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut process = MemberProcess::start(old.path(), None);
    process.limiter.replica().publish_alone(CLOCKS.node_ns(), false);
    (1..KEYS).for_each(|key| process.debit(key));
    process.step();
    process.limiter.replica().publish_alone(CLOCKS.node_ns(), true);
    process.inherit(new.path());
    process.publish(1);
    process.step();
    drop(process);
    let process = MemberProcess::start(new.path(), None);
    assert!(process.limiter.usage().entries < KEYS as u64, "the round needs several steps");
    assert_eq!(process.counts(), [1; 3]);
}

#[test]
fn usage_is_saved_with_the_batch_that_carries_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = MemberProcess::start(dir.path(), None);
    process.debit(0);
    process.step();
    process.publish(0);
    process.step();
    process.debit(0);
    process.step();
    drop(process);
    assert_eq!(MemberProcess::start(dir.path(), None).counts(), [1; 3]);
}

#[test]
fn rounds_keep_the_history_and_bound_the_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = MemberProcess::start(dir.path(), None);
    for step in 1..=24 {
        process.publish(8_000);
        process.step();
        assert!(process.journal.bytes().0 < 4_000_000, "{:?} at {step}", process.journal.bytes());
        if step % 8 == 0 {
            drop(process);
            process = MemberProcess::start(dir.path(), None);
            assert_eq!(process.counts(), [step; 3]);
        }
    }
}

#[test]
fn buckets_that_an_older_release_has_added_end_the_history() {
    let dir = tempfile::tempdir().unwrap();
    for secret in [None, Some([1; 16])] {
        let mut process = MemberProcess::start(dir.path(), secret);
        process.publish(1);
        process.step();
    }
    assert_eq!(MemberProcess::start(dir.path(), None).counts(), [2, 0, 0]);
}

/// The vector still claimed the lost usage, so the peers took these buckets in place of their own.
/// Without any vector, they would add their tails to them a second time.
#[test]
fn a_damaged_frame_leaves_a_gap_and_keeps_the_history() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = MemberProcess::start(dir.path(), None);
    for _ in 0..3 {
        process.publish(5);
        process.step();
    }
    let file = files(dir.path()).remove(0);
    let bytes = fs::read(&file).unwrap();
    for (at, length, _) in frames(&bytes) {
        let (copy, mut damaged) = (tempfile::tempdir().unwrap(), bytes.clone());
        damaged[at + length - 1] ^= 1;
        fs::write(copy.path().join(file.file_name().unwrap()), damaged).unwrap();
        let process = MemberProcess::start(copy.path(), None);
        let [used, _, batches] = process.counts();
        let has_gap = process.limiter.replica().has_gap(CLOCKS.node_ns());
        assert!(used >= 2 && batches >= used, "frame at {at}: {used} of {batches}");
        assert!(has_gap || (batches == used && at + length == bytes.len()), "frame at {at}");
    }
}

/// The member took its incomplete usage for complete, and erased the rest on its peers.
#[test]
fn a_missing_file_leaves_a_gap_unless_it_is_the_newest() {
    for lost in 0..3 {
        let dir = tempfile::tempdir().unwrap();
        for _ in 0..3 {
            let mut process = MemberProcess::start(dir.path(), None);
            process.publish(5);
            process.step();
        }
        fs::remove_file(&files(dir.path())[lost]).unwrap();
        for _ in 0..2 {
            let mut process = MemberProcess::start(dir.path(), None);
            assert_eq!(process.limiter.replica().has_gap(CLOCKS.node_ns()), lost < 2);
            assert!(lost < 2 || process.counts() == [2; 3]);
            process.step();
        }
    }
}

/// The second crash comes before a round has replaced the file that the first has cut. A gap would
/// let the next merge undo resets.
#[test]
fn two_crashes_in_a_row_leave_no_gap_but_a_later_cut_does() {
    for is_cut_by_crash in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut process = MemberProcess::start(dir.path(), None);
        for _ in 0..3 {
            process.publish(5);
            process.step();
        }
        drop(process);
        let file = files(dir.path()).remove(0);
        let whole = fs::read(&file).unwrap();
        let cut = &whole[..whole.len() - 1];
        fs::write(&file, if is_cut_by_crash { cut } else { &whole }).unwrap();

        let mut process = MemberProcess::start(dir.path(), None);
        process.publish(5);
        let limiter = &process.limiter;
        let input = JournalInput { limiter, is_unshared: false, read_clocks: &|| CLOCKS };
        // Unlike a step, this begins no round.
        process.journal.finish(input).unwrap();
        let counts = process.counts();
        drop(process);
        fs::write(&file, cut).unwrap();

        let process = MemberProcess::start(dir.path(), None);
        assert_eq!(process.limiter.replica().has_gap(CLOCKS.node_ns()), !is_cut_by_crash);
        assert_eq!(process.counts(), counts);
    }
}
