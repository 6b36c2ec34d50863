//! A memory limit that the kernel enforces, as for a container: a cgroup (v1) nested in the test's own.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::tools::missing;

/// The cgroup is removed on drop, so its processes must have exited by then.
pub struct MemoryGroup(PathBuf);

impl MemoryGroup {
    /// Why memory cgroups are unavailable on this machine; `None` if they are available.
    pub fn missing() -> Option<String> {
        missing(true, &[]).or(own_group().is_none().then(|| "needs the memory controller of cgroups v1".into()))
    }

    pub fn create(node: u64, limit_mib: u64) -> Self {
        let group = Self(own_group().unwrap().join(format!("meshstore-{}-{node}", std::process::id())));
        fs::create_dir(&group.0).unwrap();
        fs::write(group.0.join("memory.limit_in_bytes"), (limit_mib << 20).to_string()).unwrap();
        fs::write(group.0.join("memory.swappiness"), "0").unwrap();
        group
    }

    /// The command prefix that runs a program in the group.
    pub fn enter(&self) -> Vec<String> {
        let script = r#"echo $$ >"$0/cgroup.procs" && exec "$@""#;
        ["sh", "-c", script, self.0.to_str().unwrap()].map(str::to_owned).into()
    }

    /// The memory that the kernel cannot reclaim. The page cache fills the rest of the limit.
    pub fn anonymous_bytes(&self) -> u64 {
        self.counter("memory.stat", "rss ")
    }

    /// How many processes the kernel has killed for lack of memory.
    pub fn oom_kills(&self) -> u64 {
        self.counter("memory.oom_control", "oom_kill ")
    }

    fn counter(&self, file: &str, prefix: &str) -> u64 {
        let text = fs::read_to_string(self.0.join(file)).unwrap();
        text.lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok()).unwrap()
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.0) {
            eprintln!("{}: {error}", self.0.display());
        }
    }
}

fn own_group() -> Option<PathBuf> {
    let memberships = fs::read_to_string("/proc/self/cgroup").ok()?;
    let (_, group) = memberships.lines().find_map(|line| line.split_once(":memory:/"))?;
    Some(Path::new("/sys/fs/cgroup/memory").join(group)).filter(|path| path.exists())
}
