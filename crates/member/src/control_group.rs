//! Finds the control groups that limit this process, in versions 1 and 2. It reads no limit.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Returns the folders of the process's group for `controller`, and of that group's parents.
///
/// # Errors
/// Fails if the kernel does not name the groups.
pub fn folders(controller: &str) -> io::Result<Vec<PathBuf>> {
    let groups = fs::read_to_string("/proc/self/cgroup")?;
    Ok(folders_below(Path::new("/sys/fs/cgroup"), &groups, controller))
}

/// A container may see only its own group, as the `root`, so some of the folders may not exist.
pub(crate) fn folders_below(root: &Path, groups: &str, controller: &str) -> Vec<PathBuf> {
    let mut folders = Vec::new();
    for line in groups.lines() {
        let [_, controllers, group] = line.splitn(3, ':').collect::<Vec<_>>()[..] else {
            continue;
        };
        if controllers.is_empty() || controllers.split(',').any(|it| it == controller) {
            let folder = root.join(controllers).join(group.trim_start_matches('/'));
            let parents = folder.ancestors().take_while(|it| it.starts_with(root));
            folders.extend(parents.map(Path::to_owned));
        }
    }
    folders
}
