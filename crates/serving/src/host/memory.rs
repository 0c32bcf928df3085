//! Finds how much memory the process may use: the machine's, or less in a container or a service.

use std::fs;
use std::path::Path;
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
        // A container may not see the group that limits it. lxcfs then shows that limit as the machine's memory.
        let shown = field(Path::new("/proc/meminfo"), "MemTotal:").map(|kib| kib << 10);
        // Without `/proc`, as in a bare chroot, only the machine's memory is known.
        let groups = control_group_folders("memory").unwrap_or_default();
        groups.iter().flat_map(|it| limits_of(it)).chain(shown).fold(machine, u64::min)
    });
    *BYTES
}

fn limits_of(group: &Path) -> impl Iterator<Item = u64> {
    let read = |name| fs::read_to_string(group.join(name)).ok()?.trim().parse().ok();
    // Version 1 also names the least limit of all parents.
    let inherited = field(&group.join("memory.stat"), "hierarchical_memory_limit");
    LIMIT_FILES.into_iter().filter_map(read).chain(inherited)
}

/// The number that follows `name` at the start of a line in `file`.
fn field(file: &Path, name: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_of_version_1_has_the_limit_of_a_parent_that_it_cannot_see() {
        let group = tempfile::tempdir().unwrap();
        fs::write(group.path().join("memory.limit_in_bytes"), "9223372036854771712\n").unwrap();
        let stat = "cache 5\nhierarchical_memory_limit 402653184\nhierarchical_memsw_limit 1\n";
        fs::write(group.path().join("memory.stat"), stat).unwrap();
        assert_eq!(limits_of(group.path()).min(), Some(384 << 20));
    }
}
