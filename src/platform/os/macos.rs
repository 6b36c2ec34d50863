//! The functions of [`os`](super) on macOS.

use std::{
    env,
    fs::File,
    io,
    os::unix::{net::SocketAddr, process::parent_id},
    path::{Path, PathBuf},
    process,
};

use rustix::{
    fs::{FallocateFlags, fallocate, fstatvfs, statfs},
    io::Errno,
};

use super::{FileSystem, MemoryLimit, Ports, orphans};

pub(super) const URL_OPENER: &str = "open";

/// `OPEN_MAX` of `sys/syslimits.h`. The hard limit of open files is usually infinite, which macOS refuses as the soft one.
const OPEN_MAX: u64 = 10_240;

pub(super) fn file_system(path: &Path) -> io::Result<FileSystem> {
    let padded_name = statfs(path)?.f_fstypename.map(i8::cast_unsigned);
    Ok(match padded_name.split(|byte| *byte == 0).next() {
        Some(b"tmpfs") => FileSystem::Tmpfs,
        Some(b"nfs") => FileSystem::Nfs,
        _ => FileSystem::Other,
    })
}

pub(super) fn allocate(file: &File, length: u64) -> io::Result<()> {
    // rustix asks `F_PREALLOCATE` for `length` bytes beyond the blocks that the file has, so all of that must be free.
    match fallocate(file, FallocateFlags::empty(), 0, length) {
        // Unlike on Linux, this error number differs from `EOPNOTSUPP`.
        Err(Errno::NOTSUP) => Err(io::ErrorKind::Unsupported.into()),
        allocated => Ok(allocated?),
    }
}

/// Only checks the free space, because rustix offers `F_PREALLOCATE` only together with a change of the file's length.
pub(super) fn allocate_beyond_end(file: &File, bytes: u64) -> io::Result<()> {
    let space = fstatvfs(file)?;
    if space.f_bavail.saturating_mul(space.f_frsize) < bytes { Err(Errno::NOSPC.into()) } else { Ok(()) }
}

pub(super) fn highest_file_limit(hard_limit: Option<u64>) -> Option<u64> {
    Some(hard_limit.map_or(OPEN_MAX, |limit| limit.min(OPEN_MAX)))
}

/// Does nothing: on macOS the size limit on core dumps always applies.
pub(super) fn hide_memory() -> io::Result<()> {
    Ok(())
}

/// Always `None`, since querying the kernel would need `unsafe` code.
pub(super) fn resident_bytes() -> Option<u64> {
    None
}

/// Always `None`, since querying the kernel would need `unsafe` code.
pub(super) fn memory_limit() -> Option<MemoryLimit> {
    None
}

pub(super) fn running_program() -> io::Result<PathBuf> {
    env::current_exe()
}

pub(super) fn restart_path() -> io::Result<PathBuf> {
    env::current_exe()
}

pub(super) fn die_with_parent() -> io::Result<()> {
    orphans::kill_when_orphaned(process::id(), parent_id())
}

pub(super) fn has_connection(_pid: u32, _ports: Ports) -> io::Result<bool> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux shows the connections of a process"))
}

pub(super) fn abstract_socket(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux has abstract sockets"))
}
