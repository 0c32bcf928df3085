//! Finds how much memory the process may use: the machine's, or less in a container or a service.

use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;

use member::internals::control_group_folders;

/// Version 2 kills a group at the first limit, and stalls it at the second. The third is that of
/// version 1. A group without a limit has `max` there, or a huge number.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// Returns the memory that the process could use when it started. Its tables keep their size, so
/// a reload must get the same answer.
pub fn limit_bytes() -> u64 {
    static BYTES: LazyLock<u64> = LazyLock::new(|| {
        let system = rustix::system::sysinfo();
        let machine = u128::from(system.totalram) * u128::from(system.mem_unit);
        let machine = u64::try_from(machine).unwrap_or(u64::MAX);
        // Without `/proc`, as in a bare chroot, only the machine's memory is known.
        let groups = control_group_folders("memory").unwrap_or_default();
        least_limit(&groups).map_or(machine, |limit| limit.min(machine))
    });
    *BYTES
}

fn least_limit(groups: &[PathBuf]) -> Option<u64> {
    let files = groups.iter().flat_map(|group| LIMIT_FILES.map(|name| group.join(name)));
    files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok()).min()
}
