//! The journal on real files and virtual clocks.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};

use limiter::{
    Limit, Limiter, Op, Operation, Plan, Quota, Rate, Request, StoreConfig, Subject, Unmatched,
};
use persist::journal::{
    FrameHead, JournalIndex, JournalInput, JournalWriter, Recovered, UsageIdentity, frames,
};
use persist::{HEAD_START_NS, HostClocks};
use proptest::prelude::*;
use tempfile::TempDir;

use super::folder::folder_at;

const SECOND: u64 = 1_000_000_000;
const HOUR: u64 = 3_600 * SECOND;
const BURST: u64 = 1_000;
const SECRET: [u8; 16] = [7; 16];
const BOOTED: HostClocks = HostClocks { boot_id: 1, boot_ns: HOUR, unix_ns: 500_000 * HOUR };

/// One limit that refills a unit per hour.
fn plan(name: &str) -> Plan {
    let quota = Quota::TokenBucket { rate: Rate { count: 1, period_ns: HOUR }, burst: BURST };
    Plan::compile(vec![Limit::new(name, quota).with_eviction(false)], Unmatched::Allow).unwrap()
}

/// A process with a limiter and its journal. Dropping it is a crash.
struct Process {
    limiter: Limiter,
    journal: JournalWriter,
    clocks: Cell<HostClocks>,
    recovered: Recovered,
}

impl Process {
    fn start(dir: &Path, clocks: HostClocks) -> Self {
        Self::start_with(dir, clocks, StoreConfig::new(64 << 20, SECRET))
    }

    fn start_with(dir: &Path, clocks: HostClocks, store: StoreConfig) -> Self {
        let limiter = Limiter::new(plan("l"), store);
        let (fingerprint, secret) = (limiter.fingerprint(), Some(store.secret));
        let (identity, index) =
            (UsageIdentity { folder: 5, fingerprint, secret }, JournalIndex::read(folder_at(dir)));
        let (journal, recovered) = index.unwrap().resume(&limiter, identity, clocks);
        Self { limiter, journal, clocks: clocks.into(), recovered }
    }

    fn now_ns(&self) -> u64 {
        self.clocks.get().boot_ns + HEAD_START_NS
    }

    /// Lets a millisecond pass, and saves.
    fn try_step(&mut self) -> std::io::Result<()> {
        self.clocks.set(later(self.clocks.get(), 1_000_000));
        let read_clocks = &|| self.clocks.get();
        self.journal.step(JournalInput { limiter: &self.limiter, is_unshared: false, read_clocks })
    }

    fn step(&mut self) {
        self.try_step().unwrap();
    }

    fn spend(&self, key: &str, cost: u64) {
        let request = Request::check(b"", key.as_bytes()).with_cost(cost);
        assert!(self.limiter.decide(self.now_ns(), &request).unwrap().verdict.allowed);
    }

    fn spend_keys(&self, keys: usize) {
        (0..keys).for_each(|key| self.spend(&key.to_string(), 1));
    }

    fn used(&self, key: &str) -> u64 {
        let request = Request::check(b"", key.as_bytes()).with_op(Op::Peek);
        BURST - self.limiter.decide(self.now_ns(), &request).unwrap().verdict.remaining.unwrap()
    }

    fn operate(&self, operation: &Operation<'_>) {
        self.limiter.operate(self.now_ns(), operation).unwrap();
    }

    fn ban(&self, key: &str, for_ns: Option<u64>) {
        self.operate(&Operation::Ban { subject: Subject::Key(key.into()), for_ns });
    }

    /// Crashes, and starts again a second later.
    fn restart(self, dir: &Path) -> Self {
        let clocks = later(self.clocks.get(), SECOND);
        drop(self);
        Self::start(dir, clocks)
    }
}

fn later(clocks: HostClocks, ns: u64) -> HostClocks {
    HostClocks { boot_ns: clocks.boot_ns + ns, unix_ns: clocks.unix_ns + ns, ..clocks }
}

/// A folder in which `alice` has used 100 units.
fn with_alice() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut process = Process::start(dir.path(), BOOTED);
    process.spend("alice", 100);
    process.step();
    dir
}

/// All but the marker.
pub(super) fn files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()).collect();
    files.retain(|path| path.extension().is_none_or(|it| it != "marker"));
    files.sort();
    files
}

fn kept(dir: &Path) -> Vec<Vec<u8>> {
    let kept = files(dir).into_iter().filter(|it| it.extension().is_some_and(|it| it == "kept"));
    kept.map(|path| fs::read(path).unwrap()).collect()
}

#[test]
fn time_while_down_comes_from_the_boot_clock_or_else_the_wall_clock() {
    let HostClocks { boot_ns, unix_ns, .. } = later(BOOTED, SECOND);
    for (boot_id, boot_ns, unix_ns, used) in [
        (1, boot_ns + 30 * HOUR, unix_ns + 30 * HOUR, 70),
        (1, boot_ns + 30 * HOUR, unix_ns + 90 * HOUR, 70),
        (1, boot_ns + 30 * HOUR, 0, 70),
        (2, boot_ns + 90 * HOUR, unix_ns + 30 * HOUR, 70),
        (2, SECOND, unix_ns + 30 * HOUR, 70),
        (2, boot_ns + 90 * HOUR, unix_ns - 30 * HOUR, 100),
        // A time namespace can set the boot clock back.
        (1, SECOND, unix_ns + 30 * HOUR, 70),
    ] {
        let clocks = HostClocks { boot_id, boot_ns, unix_ns };
        assert_eq!(Process::start(with_alice().path(), clocks).used("alice"), used, "{clocks:?}");
    }
}

#[test]
fn time_adds_up_over_reboots_although_the_bucket_is_not_written_again() {
    let dir = with_alice();
    let set_back = HostClocks { boot_id: 2, boot_ns: SECOND, unix_ns: HOUR };
    let mut process = Process::start(dir.path(), set_back);
    process.step();
    process.clocks.set(later(set_back, 10 * HOUR));
    process.step();
    drop(process);
    let clocks = HostClocks { boot_id: 3, boot_ns: SECOND, unix_ns: 31 * HOUR + SECOND };
    assert_eq!(Process::start(dir.path(), clocks).used("alice"), 70);
}

#[test]
fn bans_overrides_and_their_ends_are_stored() {
    let dir = with_alice();
    let mut process = Process::start(dir.path(), BOOTED);
    ["kept", "lifted", "expired", "brief"].into_iter().for_each(|key| process.ban(key, None));
    let request = || Request::check(b"", b"bob");
    let quota = Quota::TokenBucket { rate: Rate { count: 7, period_ns: 99 * HOUR }, burst: 50 };
    process.operate(&Operation::Override { request: request(), limit: "l", quota, for_ns: None });
    process.spend("bob", 20);
    process.step();
    process.operate(&Operation::Unban { subject: Subject::Key("lifted".into()) });
    process.operate(&Operation::Reset { request: Request::check(b"", b"alice"), limit: None });
    process.ban("expired", Some(SECOND / 2));
    process.ban("timed", Some(HOUR));
    process.step();
    let copy = copy_of(dir.path());
    assert_eq!(Process::start(copy.path(), later(BOOTED, SECOND)).used("alice"), 0);
    process.ban("brief", Some(1));
    process.limiter.sweep(process.now_ns() + 1, 0);
    process.step();

    let process = process.restart(dir.path());
    let bans = process.limiter.bans(process.now_ns());
    let left_s = |for_ns: Option<u64>| for_ns.map(|ns| ns.div_ceil(SECOND));
    let bans: Vec<_> = bans.into_iter().map(|ban| (ban.subject, left_s(ban.for_ns))).collect();
    assert_eq!(
        bans,
        [(Subject::Key("kept".into()), None), (Subject::Key("timed".into()), Some(3_599))]
    );
    assert_eq!((process.used("alice"), process.used("bob")), (0, BURST - 30));
}

fn copy_of(dir: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for file in files(dir) {
        fs::copy(&file, copy.path().join(file.file_name().unwrap())).unwrap();
    }
    copy
}

#[test]
fn the_files_stay_bounded_and_a_crash_at_any_step_loses_nothing_that_was_saved() {
    const KEYS: usize = 20_000;
    let dir = with_alice();
    let mut process = Process::start(dir.path(), BOOTED);
    for step in 1..=20 {
        process.spend_keys(KEYS);
        process.step();
        let (bytes, _) = process.journal.bytes();
        assert!(bytes < 1_500_000 && files(dir.path()).len() <= 10, "{bytes} at {step}");
        if step % 3 == 0 {
            process = process.restart(dir.path());
            assert_eq!([0, KEYS - 1].map(|key| process.used(&key.to_string())), [step; 2]);
            assert_eq!(process.used("alice"), 100);
        }
    }
}

#[test]
fn a_round_of_several_steps_keeps_the_old_files_until_it_is_complete() {
    const KEYS: usize = 350_000;
    let dir = tempfile::tempdir().unwrap();
    let mut process = Process::start(dir.path(), BOOTED);
    process.spend_keys(KEYS);
    process.step();
    let (mut process, first) = (process.restart(dir.path()), files(dir.path()));
    process.step();
    assert!(first.iter().all(|file| file.exists()));
    let mut process = process.restart(dir.path());
    assert_eq!(process.limiter.usage().entries, KEYS as u64);
    process.step();
    process.step();
    assert!(!first.iter().any(|file| file.exists()));
    assert_eq!(process.restart(dir.path()).limiter.usage().entries, KEYS as u64);
}

#[test]
fn an_idle_journal_writes_only_once_a_minute() {
    let dir = with_alice();
    let mut process = Process::start(dir.path(), later(BOOTED, SECOND));
    process.step();
    assert_eq!(process.journal.bytes().1, 0);
    process.clocks.set(later(BOOTED, 61 * SECOND));
    process.step();
    assert_eq!(process.journal.bytes().1, 80);
}

#[test]
fn a_limit_that_a_reload_removed_returns_with_its_usage() {
    let dir = with_alice();
    let mut process = Process::start(dir.path(), BOOTED);
    process.limiter.replace(process.now_ns(), plan("other")).unwrap();
    process.step();
    assert_eq!(process.restart(dir.path()).used("alice"), 100);
}

#[test]
fn files_that_cannot_be_loaded_completely_are_kept_unchanged() {
    let other_secret = StoreConfig::new(64 << 20, [8; 16]);
    let no_room = StoreConfig::new(1 << 20, SECRET).with_entries_max(Some(1));
    let newer_format = |bytes: &mut Vec<u8>| {
        let (at, length, _) = frames(bytes).last().unwrap();
        bytes[at + 8] = 3;
        let checksum = crc32fast::hash(&bytes[at + 8..at + length]);
        bytes[at + 4..at + 8].copy_from_slice(&checksum.to_le_bytes());
    };
    let usual = StoreConfig::new(64 << 20, SECRET);
    type Damage = fn(&mut Vec<u8>);
    let cases: [(_, Damage); 4] = [
        (other_secret, |_| {}),
        (no_room, |_| {}),
        (usual, newer_format),
        (usual, |bytes| bytes[100] ^= 1),
    ];
    for (store, change) in cases {
        let dir = tempfile::tempdir().unwrap();
        let mut process = Process::start(dir.path(), BOOTED);
        process.spend_keys(20);
        process.step();
        drop(process);
        let file = files(dir.path()).remove(0);
        let mut bytes = fs::read(&file).unwrap();
        change(&mut bytes);
        fs::write(&file, &bytes).unwrap();
        for damaged_files in [1, 0] {
            let mut process = Process::start_with(dir.path(), later(BOOTED, SECOND), store);
            assert_eq!(process.recovered.damaged_files, damaged_files);
            process.step();
            assert_eq!(kept(dir.path()), [bytes.clone()]);
        }
    }
}

#[test]
fn a_folder_that_is_removed_or_blocked_is_written_again_in_full() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("usage");
    let mut process = Process::start(&dir, BOOTED);
    process.spend("alice", 100);
    process.ban("mallory", None);
    process.step();
    fs::remove_dir_all(&dir).unwrap();
    fs::write(&dir, "in the way").unwrap();
    process.spend("bob", 5);
    assert!(process.try_step().is_err());
    fs::remove_file(&dir).unwrap();
    process.step();
    let process = process.restart(&dir);
    assert_eq!((process.used("alice"), process.used("bob")), (100, 5));
    assert_eq!(process.limiter.bans(process.now_ns()).len(), 1);
}

#[test]
fn the_usage_in_an_older_file_that_is_removed_is_written_again() {
    let dir = with_alice();
    let mut process = Process::start(dir.path(), later(BOOTED, SECOND));
    process.spend("bob", 5);
    process.step();
    fs::remove_file(&files(dir.path())[0]).unwrap();
    process.step();
    assert_eq!(process.restart(dir.path()).used("alice"), 100);
}

#[test]
fn a_successor_keeps_the_files_of_another_folder_with_the_same_secret() {
    let (own, other) = (tempfile::tempdir().unwrap(), with_alice());
    let before: Vec<_> = files(other.path()).iter().map(|it| fs::read(it).unwrap()).collect();
    let mut process = Process::start(own.path(), BOOTED);
    let fingerprint = process.limiter.fingerprint();
    let identity = UsageIdentity { folder: 6, fingerprint, secret: Some(SECRET) };
    process.journal = JournalWriter::taking_over(folder_at(other.path()), identity);
    process.step();
    assert_eq!(kept(other.path()), before);
}

#[test]
fn a_folder_that_is_replaced_by_its_copy_gets_the_later_usage() {
    let (dir, moved) = (with_alice(), tempfile::tempdir().unwrap());
    let mut process = Process::start(dir.path(), later(BOOTED, SECOND));
    process.spend("bob", 5);
    process.step();
    let copy = copy_of(dir.path());
    fs::rename(dir.path(), moved.path()).unwrap();
    fs::rename(copy.path(), dir.path()).unwrap();
    process.spend("bob", 7);
    process.step();
    let process = process.restart(dir.path());
    assert_eq!((process.used("alice"), process.used("bob")), (100, 12));
}

#[test]
fn a_file_that_is_emptied_or_replaced_by_its_copy_is_written_again() {
    let replace = |file: &Path| {
        fs::copy(file, file.with_extension("copy")).unwrap();
        fs::rename(file.with_extension("copy"), file).unwrap();
    };
    for damage in [replace, |file: &Path| fs::write(file, "").unwrap()] {
        let dir = tempfile::tempdir().unwrap();
        let mut process = Process::start(dir.path(), BOOTED);
        process.spend("alice", 100);
        process.step();
        damage(files(dir.path()).last().unwrap());
        process.spend("bob", 5);
        process.step();
        let process = process.restart(dir.path());
        assert_eq!((process.used("alice"), process.used("bob")), (100, 5));
    }
}

#[test]
fn a_volume_that_arrives_after_the_start_stays_untouched_until_its_files_are_moved_away() {
    let (volume, dir, moved) =
        (with_alice(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let contents =
        |dir: &Path| files(dir).iter().map(|it| fs::read(it).unwrap()).collect::<Vec<_>>();
    let stored = contents(volume.path());
    let mut process = Process::start_with(dir.path(), BOOTED, StoreConfig::new(64 << 20, [8; 16]));
    process.spend("bob", 5);
    process.step();
    fs::rename(dir.path(), moved.path()).unwrap();
    fs::rename(volume.path(), dir.path()).unwrap();
    for _ in 0..2 {
        assert_eq!(process.try_step().unwrap_err().kind(), std::io::ErrorKind::AlreadyExists);
    }
    assert_eq!(contents(dir.path()), stored);

    files(dir.path()).iter().for_each(|file| fs::remove_file(file).unwrap());
    process.step();
    drop(process);
    let store = StoreConfig::new(64 << 20, [8; 16]);
    assert_eq!(Process::start_with(dir.path(), later(BOOTED, SECOND), store).used("bob"), 5);
}

/// Such a process once kept the lock after it had seen the files, or set them aside after a restart.
#[test]
fn a_process_that_waits_for_a_folder_leaves_it_to_its_owner() {
    for writer in [JournalWriter::new, JournalWriter::taking_over] {
        let (dir, elsewhere) = (with_alice(), tempfile::tempdir().unwrap());
        let owner = Process::start(dir.path(), BOOTED);
        let mut second = Process::start(elsewhere.path(), BOOTED);
        let fingerprint = second.limiter.fingerprint();
        let identity = UsageIdentity { folder: 6, fingerprint, secret: Some(SECRET) };
        second.journal = writer(folder_at(dir.path()), identity);
        assert_eq!(second.try_step().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
        drop(owner);
        assert_eq!(second.try_step().unwrap_err().kind(), std::io::ErrorKind::AlreadyExists);
        assert_eq!(Process::start(dir.path(), BOOTED).used("alice"), 100);
    }
}

#[test]
fn only_one_process_gets_a_folder() {
    let dir = with_alice();
    let _first = Process::start(dir.path(), BOOTED);
    let error = JournalIndex::read(folder_at(dir.path())).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
}

/// A way in which a disk can lose or misplace writes. The numbers choose the places.
#[derive(Clone, Copy, Debug)]
enum DiskFault {
    Truncate(usize),
    FlipBit(usize),
    ZeroSector(usize),
    SwapSectors(usize, usize),
    ReverseFrames,
}

impl DiskFault {
    fn any() -> impl Strategy<Value = Self> {
        let place = || 0..usize::MAX / 2;
        prop_oneof![
            place().prop_map(Self::Truncate),
            place().prop_map(Self::FlipBit),
            place().prop_map(Self::ZeroSector),
            (place(), place()).prop_map(|(one, other)| Self::SwapSectors(one, other)),
            Just(Self::ReverseFrames),
        ]
    }

    fn apply(self, bytes: &mut Vec<u8>) {
        let length = bytes.len();
        let sector = |place: usize| place % (length / 512) * 512;
        match self {
            Self::Truncate(place) => bytes.truncate(place % length),
            Self::FlipBit(place) => bytes[place / 8 % length] ^= 1 << (place % 8),
            Self::ZeroSector(place) => bytes[sector(place)..][..512].fill(0),
            Self::SwapSectors(one, other) => {
                (0..512).for_each(|at| bytes.swap(sector(one) + at, sector(other) + at));
            }
            Self::ReverseFrames => {
                let mut all: Vec<_> =
                    frames(bytes).map(|(at, len, _)| &bytes[at..][..len]).collect();
                all.reverse();
                *bytes = all.concat();
            }
        }
    }
}

proptest! {
    /// Each step writes one frame, with one more unit for every key of its third.
    #[test]
    fn damage_costs_only_the_frames_that_it_touches(fault in DiskFault::any()) {
        const STEPS: usize = 9;
        let key = |step: usize, number: usize| format!("{}-{number}", step % 3);
        let dir = tempfile::tempdir().unwrap();
        let mut process = Process::start(dir.path(), BOOTED);
        for step in 0..STEPS {
            (0..50).for_each(|number| process.spend(&key(step, number), 1));
            process.step();
        }
        let file = files(dir.path()).remove(0);
        let (written, mut bytes) = (fs::read(&file).unwrap(), fs::read(&file).unwrap());
        fault.apply(&mut bytes);
        fs::write(&file, &bytes).unwrap();

        let mut want = [0; 3];
        prop_assert_eq!(frames(&written).count(), STEPS);
        for (step, (at, length, _)) in frames(&written).enumerate() {
            if bytes.windows(length).any(|it| it == &written[at..][..length]) {
                want[step % 3] = step as u64 / 3 + 1;
            }
        }
        let process = process.restart(dir.path());
        for (step, number) in (0..3).flat_map(|step| (0..50).map(move |number| (step, number))) {
            prop_assert_eq!(process.used(&key(step, number)), want[step]);
        }
    }

    #[test]
    fn no_input_panics_the_reader(mut bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        bytes.splice(..0, *b"RLNJ");
        prop_assert_eq!(FrameHead::read(&bytes), None);
    }
}
