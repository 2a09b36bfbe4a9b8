//! The default memory budget in a container: what its cgroup's memory limit leaves for records.

use std::fs;
use std::path::Path;

use keyway::__private::{DEFAULT_MEMORY_BUDGET, MIN_MEMORY_BUDGET};

const MIB: usize = 1 << 20;

/// What the command needs beside the budget: its code, threads and connections.
const BASE_MEMORY: usize = 48 * MIB;

pub(super) fn default_budget() -> usize {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    lowest_limit(&groups, Path::new("/sys/fs/cgroup")).map_or(DEFAULT_MEMORY_BUDGET, budget_within)
}

/// Leaves a fifth for handlers.
fn budget_within(limit: usize) -> usize {
    (limit.saturating_sub(BASE_MEMORY) / 5 * 4).clamp(MIN_MEMORY_BUDGET, DEFAULT_MEMORY_BUDGET)
}

/// Returns the lowest limit of the process's cgroup and its ancestors. `groups` has lines of `id:controllers:path`. In a
/// container the own group is mounted at the root, which is the last ancestor.
fn lowest_limit(groups: &str, root: &Path) -> Option<usize> {
    let files = groups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        match controllers {
            "" => Some((root.to_owned(), path, "memory.max")),
            _ if controllers.split(',').any(|it| it == "memory") => {
                Some((root.join("memory"), path, "memory.limit_in_bytes"))
            }
            _ => None,
        }
    });
    let limits = files.flat_map(|(mount, path, file)| {
        let ancestors = Path::new(path.trim_start_matches('/')).ancestors();
        ancestors.filter_map(move |group| {
            fs::read_to_string(mount.join(group).join(file))
                .ok()?
                .trim()
                .parse()
                .ok()
        })
    });
    limits.min()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn budget_shrinks_only_in_small_containers() {
        let budget = |limit| budget_within(limit * MIB) / MIB;
        assert_eq!([32, 128, 384, 4_096].map(budget), [16, 64, 256, 256]);
    }

    #[test]
    fn lowest_ancestor_counts_in_both_versions() {
        let root = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("a/b/memory.max", "max"),
            ("a/memory.max", "300\n"),
            ("memory/memory.limit_in_bytes", "200\n"),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, limit).unwrap();
        }
        let limit = |groups| lowest_limit(groups, root.path());
        assert_eq!(limit("0::/a/b\n"), Some(300));
        assert_eq!(limit("5:cpu:/x\n4:memory:/docker/id\n"), Some(200));
        assert_eq!(limit("0::/\n"), None);
    }
}
