//! Finds the memory limit of this process on Linux: the lowest of its control group and that group's parents, in cgroup v2 and v1.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{MemoryLimit, MemorySource};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

/// A mounted hierarchy that may have the memory controller.
struct Mount {
    version: Version,
    /// The group that is mounted. In a container it is often not the root of the hierarchy.
    group: PathBuf,
    directory: PathBuf,
}

/// The lower of the limit of the control groups and the machine's memory. `root` is the root of the file system.
pub(super) fn memory_limit(root: &Path) -> Option<MemoryLimit> {
    let machine = number_after(&read(&root.join("proc/meminfo")), "MemTotal:")
        .map(|kib| MemoryLimit { bytes: kib.saturating_mul(1 << 10), source: MemorySource::Machine });
    let memberships = read(&root.join("proc/self/cgroup"));
    let mounts = read(&root.join("proc/self/mountinfo"));
    let groups = mounts.lines().filter_map(Mount::parse).filter_map(|mount| mount.limit(root, &memberships));
    let groups = groups.map(|bytes| MemoryLimit { bytes, source: MemorySource::ControlGroup });
    machine.into_iter().chain(groups).min_by_key(|limit| limit.bytes)
}

impl Mount {
    /// Parses a line of `mountinfo`, as proc(5) describes it.
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let version = match file_system.split(' ').collect::<Vec<_>>().as_slice() {
            ["cgroup2", ..] => Version::Two,
            ["cgroup", _, options, ..] if has_memory(options) => Version::One,
            _ => return None,
        };
        // The kernel writes a space and a backslash in octal. systemd's cgroup names often contain backslashes.
        let mut paths = mount.split(' ').skip(3).map(|path| path.replace("\\040", " ").replace("\\134", "\\"));
        Some(Self { version, group: paths.next()?.into(), directory: paths.next()?.into() })
    }

    /// The lowest limit from the group of this process up to the mounted one.
    fn limit(&self, root: &Path, memberships: &str) -> Option<u64> {
        let own_group = memberships.lines().find_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
            let is_this_hierarchy = match self.version {
                Version::One => has_memory(controllers),
                Version::Two => controllers.is_empty(),
            };
            is_this_hierarchy.then_some(Path::new(group))
        })?;
        let directory = root.join(self.directory.strip_prefix("/").ok()?);
        let groups = own_group.strip_prefix(&self.group).ok()?.ancestors();
        groups.filter_map(|group| self.limit_of(&directory.join(group))).min()
    }

    fn limit_of(&self, group: &Path) -> Option<u64> {
        // "max" does not parse as a number, and so sets no limit.
        let number = |name: &str| read(&group.join(name)).trim().parse::<u64>().ok();
        let limits = match self.version {
            // `hierarchical_memory_limit` includes the parent groups that a container cannot see.
            Version::One => [
                number("memory.limit_in_bytes"),
                number_after(&read(&group.join("memory.stat")), "hierarchical_memory_limit"),
            ],
            // Above `memory.high` a process is not killed, but throttled until it is useless.
            Version::Two => [number("memory.max"), number("memory.high")],
        };
        limits.into_iter().flatten().min()
    }
}

fn has_memory(controllers: &str) -> bool {
    controllers.split(',').any(|name| name == "memory")
}

/// A file that cannot be read sets no limit.
fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn number_after(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: MemoryLimit = MemoryLimit { bytes: 8 << 30, source: MemorySource::Machine };
    const V2: &str = "30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

    fn limit_with(memberships: &str, mounts: &str, files: &[(&str, &str)]) -> Option<MemoryLimit> {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("proc/meminfo", "MemTotal:        8388608 kB\nMemFree:  1 kB\n");
        write("proc/self/cgroup", memberships);
        write("proc/self/mountinfo", mounts);
        files.iter().for_each(|(path, text)| write(&format!("sys/fs/cgroup/{path}"), text));
        memory_limit(root.path())
    }

    fn of_group(bytes: u64) -> Option<MemoryLimit> {
        Some(MemoryLimit { bytes, source: MemorySource::ControlGroup })
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_parents_applies() {
        let files = [("pod/memory.max", "300\n"), ("pod/node/memory.max", "max\n"), ("other/memory.max", "1\n")];
        assert_eq!(limit_with("0::/pod/node\n", V2, &files), of_group(300));
        assert_eq!(limit_with("0::/\n", V2, &[("memory.max", "500\n"), ("memory.high", "400\n")]), of_group(400));
    }

    #[test]
    fn a_container_of_version_1_has_its_own_group_mounted() {
        let memberships = "5:cpu:/\n4:memory:/docker/a\\x2db\n0::/\n";
        let mounts = "1 0 0:1 /docker/a\\134x2db /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n\
                      2 0 0:2 / /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu\n";
        let own = ("memory/memory.limit_in_bytes", "700\n");
        assert_eq!(limit_with(memberships, mounts, &[own]), of_group(700));
        let parents = ("memory/memory.stat", "cache 1\nhierarchical_memory_limit 600\n");
        assert_eq!(limit_with(memberships, mounts, &[own, parents]), of_group(600));
        let unlimited = ("memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(limit_with(memberships, mounts, &[unlimited]), Some(MACHINE));
    }

    #[test]
    fn without_a_readable_limit_the_machine_memory_applies() {
        assert_eq!(limit_with("0::/a\n", V2, &[("a/memory.max", "max\n")]), Some(MACHINE));
        assert_eq!(limit_with("nonsense", "more - nonsense", &[]), Some(MACHINE));
        assert_eq!(memory_limit(tempfile::tempdir().unwrap().path()), None);
    }
}
