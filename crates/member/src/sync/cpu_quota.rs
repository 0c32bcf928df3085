//! Reads the CPU quota of the process's control group, as a container's CPU limit sets it.
//!
//! Within its quota, a thread runs at full speed. Its times alone therefore do not show how near the
//! process is to being throttled.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use crate::control_group;

/// The process may run for `quota_us` in every `period_us`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CpuQuota {
    pub(super) quota_us: u32,
    pub(super) period_us: u32,
}

impl CpuQuota {
    const ONE_CPU: Self = Self { quota_us: 1, period_us: 1 };

    /// Returns `None` unless the quota is below one CPU, which is all that a thread can use.
    pub(super) fn of_this_process() -> io::Result<Option<Self>> {
        control_group::folders("cpu").map(|groups| Self::least_of(&groups))
    }

    /// The time in which the quota grants this much CPU time to one thread.
    pub(super) fn time_for(self, cpu: Duration) -> Duration {
        cpu.saturating_mul(self.period_us) / self.quota_us
    }

    fn least_of(groups: &[PathBuf]) -> Option<Self> {
        let mut least = Self::ONE_CPU;
        for quota in groups.iter().filter_map(|group| Self::read(group)) {
            if quota.time_for(Duration::from_secs(1)) > least.time_for(Duration::from_secs(1)) {
                least = quota;
            }
        }
        (least != Self::ONE_CPU).then_some(least)
    }

    /// Reads the files of version 2, or else of version 1. They have `max` or `-1` for no quota.
    fn read(folder: &Path) -> Option<Self> {
        let read = |name| fs::read_to_string(folder.join(name)).ok();
        let text = match read("cpu.max") {
            Some(text) => text,
            None => read("cpu.cfs_quota_us")? + &read("cpu.cfs_period_us")?,
        };
        let mut numbers = text.split_whitespace().map(|it| it.parse().ok().filter(|us| *us > 0));
        Some(Self { quota_us: numbers.next()??, period_us: numbers.next()?? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds that 100 ms of CPU time take for a process in `groups`, with these `files`.
    fn stretched_ms(groups: &str, files: &[(&str, &str)]) -> Option<u128> {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let quota = CpuQuota::least_of(&control_group::folders_below(root.path(), groups, "cpu"))?;
        Some(quota.time_for(Duration::from_millis(100)).as_millis())
    }

    #[test]
    fn the_least_quota_of_a_group_and_its_parents_holds() {
        let files = [
            ("pods/cpu.max", "25000 100000\n"),
            ("pods/edge/cpu.max", "max 100000\n"),
            ("pods/edge/rlnode/cpu.max", "50000 100000\n"),
        ];
        assert_eq!(stretched_ms("0::/pods/edge/rlnode\n", &files), Some(400));
        assert_eq!(stretched_ms("0::/other\n", &files), None);
    }

    #[test]
    fn a_container_of_version_one_sees_its_group_as_the_root() {
        let files = [
            ("cpu,cpuacct/cpu.cfs_quota_us", "20000\n"),
            ("cpu,cpuacct/cpu.cfs_period_us", "100000\n"),
        ];
        assert_eq!(
            stretched_ms("4:memory:/docker/ab\n3:cpu,cpuacct:/docker/ab\n", &files),
            Some(500)
        );
    }

    #[test]
    fn a_whole_cpu_is_no_quota_for_a_thread() {
        assert_eq!(stretched_ms("0::/\n", &[("cpu.max", "400000 100000\n")]), None);
        let unlimited = [("cpu/cpu.cfs_quota_us", "-1\n"), ("cpu/cpu.cfs_period_us", "100000\n")];
        assert_eq!(stretched_ms("1:cpu:/\n", &unlimited), None);
        assert_eq!(stretched_ms("", &[]), None);
    }
}
