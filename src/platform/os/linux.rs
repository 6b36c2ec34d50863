//! The functions of [`os`](super) on Linux.

use std::{
    env,
    fs::{self, File},
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::{ffi::OsStrExt, net::SocketAddr},
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{FallocateFlags, fallocate, statfs},
    process::{DumpableBehavior, Signal, set_dumpable_behavior, set_parent_process_death_signal},
};

pub(super) use super::sockets::has_connection;
use super::{FileSystem, MemoryLimit, cgroup};

pub(super) const URL_OPENER: &str = "xdg-open";

/// The binary of this process, even if its file was removed or replaced.
const SELF_EXE: &str = "/proc/self/exe";
/// What Linux appends to the path of a running program whose file was deleted.
const DELETED_SUFFIX: &[u8] = b" (deleted)";

pub(super) fn file_system(path: &Path) -> io::Result<FileSystem> {
    // The magic numbers of statfs(2). Their type depends on the CPU and the C library.
    Ok(match i128::from(statfs(path)?.f_type) {
        0x0102_1994 => FileSystem::Tmpfs,
        0x8584_58f6 => FileSystem::Ramfs,
        0x794c_7630 => FileSystem::Overlay,
        0x6969 => FileSystem::Nfs,
        _ => FileSystem::Other,
    })
}

pub(super) fn allocate(file: &File, length: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::empty(), 0, length)?)
}

pub(super) fn allocate_beyond_end(file: &File, bytes: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::KEEP_SIZE, file.metadata()?.len(), bytes)?)
}

pub(super) fn highest_file_limit(hard_limit: Option<u64>) -> Option<u64> {
    hard_limit
}

/// Needed because the size limit on core dumps does not apply to a dump that is piped to a program, such as
/// systemd-coredump.
pub(super) fn hide_memory() -> io::Result<()> {
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

pub(super) fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let size = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    size.trim().strip_suffix(" kB")?.parse::<u64>().ok().map(|kib| kib << 10)
}

pub(super) fn memory_limit() -> Option<MemoryLimit> {
    cgroup::memory_limit(Path::new("/"))
}

pub(super) fn running_program() -> io::Result<PathBuf> {
    Ok(SELF_EXE.into())
}

pub(super) fn restart_path() -> io::Result<PathBuf> {
    env::current_exe().map(unless_replaced)
}

/// A replaced file is not used, because the operator decides when the new version starts.
fn unless_replaced(program: PathBuf) -> PathBuf {
    let is_deleted = program.as_os_str().as_bytes().ends_with(DELETED_SUFFIX) && !program.exists();
    if is_deleted { SELF_EXE.into() } else { program }
}

pub(super) fn die_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

pub(super) fn abstract_socket(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_binary_is_restarted_through_proc_self_exe() {
        let directory = tempfile::tempdir().unwrap();
        let replaced = directory.path().join("meshstore (deleted)");
        assert_eq!(unless_replaced(replaced.clone()), Path::new(SELF_EXE));
        fs::write(&replaced, "").unwrap();
        assert_eq!(unless_replaced(replaced.clone()), replaced);
        assert_eq!(unless_replaced("/bin/meshstore".into()), Path::new("/bin/meshstore"));
    }
}
