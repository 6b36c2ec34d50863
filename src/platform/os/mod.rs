//! What differs between Linux and macOS. The rest of a node and of the CLI uses only what both have.
//!
//! Linux is for production, macOS for development. `linux.rs` and `macos.rs` have the same items, and each function here says
//! where macOS does less. Two differences are handled elsewhere:
//!
//! * **Syncs.** On macOS `fsync` leaves the data in the drive's cache, and only `F_FULLFSYNC` makes it durable. The
//!   standard library uses that for both `sync_data` and `sync_all`, so all syncs must go through these two, as those
//!   of sled and of backups do. SQLite makes its own system calls, and is configured with `PRAGMA fullfsync`.
//! * **The clock that keeps running during a suspend** is in [`meshstore_api::uptime`](mod@meshstore_api::uptime),
//!   since clients need it, too.

#[cfg(target_os = "linux")]
mod cgroup;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
#[cfg(any(target_os = "macos", test))]
mod orphans;
#[cfg(target_os = "linux")]
mod sockets;

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!(
    "a node needs Linux or macOS; for the client alone, depend on meshstore with `default-features = false`"
);

use std::{
    fmt,
    fs::File,
    io,
    os::unix::net::SocketAddr,
    path::{Path, PathBuf},
};

use rustix::process::{Resource, Rlimit, setrlimit};

#[cfg(target_os = "linux")]
use self::linux as system;
#[cfg(target_os = "macos")]
use self::macos as system;

/// The program that opens a URL in the user's browser.
pub const URL_OPENER: &str = system::URL_OPENER;

/// The kinds of file systems that are unfit for a data directory, and all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileSystem {
    /// In memory or swap.
    Tmpfs,
    /// In memory.
    Ramfs,
    /// The writable layer of a container.
    Overlay,
    /// On another machine.
    Nfs,
    /// Any other.
    Other,
}

/// How much memory a process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    /// The limit.
    pub bytes: u64,
    /// The source of the limit.
    pub source: MemorySource,
}

/// The source of a [`MemoryLimit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemorySource {
    /// The control group of a container or service, or one of its parents.
    ControlGroup,
    /// The machine's total memory.
    Machine,
    /// The configuration.
    Setting,
}

impl fmt::Display for MemorySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ControlGroup => "cgroup",
            Self::Machine => "machine",
            Self::Setting => "node_memory_mib",
        })
    }
}

/// How much memory this process may use. `None` on macOS.
pub fn memory_limit() -> Option<MemoryLimit> {
    system::memory_limit()
}

/// The kind of file system that holds `path`.
pub fn file_system(path: &Path) -> io::Result<FileSystem> {
    system::file_system(path)
}

/// Extends a shorter file to `length` bytes, and gives it disk blocks for them.
///
/// Errors: the disk is full; `Unsupported` if the file system cannot do it.
pub(crate) fn allocate(file: &File, length: u64) -> io::Result<()> {
    system::allocate(file, length)
}

/// Gives a file disk blocks for `bytes` beyond its end, without changing its length. On macOS it only checks that this
/// much space is free, so another program can still take the space.
///
/// Errors: the disk is full; `Unsupported` if the file system cannot do it.
pub fn allocate_beyond_end(file: &File, bytes: u64) -> io::Result<()> {
    system::allocate_beyond_end(file, bytes)
}

/// The highest soft limit of open files that the system accepts under a hard limit. `None` means no limit.
pub(crate) fn highest_file_limit(hard_limit: Option<u64>) -> Option<u64> {
    system::highest_file_limit(hard_limit)
}

/// Keeps the memory of this process out of core dumps. On Linux it is also hidden from debuggers without privileges.
pub(crate) fn forbid_core_dumps() -> io::Result<()> {
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    system::hide_memory()
}

/// The resident memory of this process, in bytes. `None` on macOS.
pub(crate) fn resident_bytes() -> Option<u64> {
    system::resident_bytes()
}

/// A path by which this process can start its own program. It means nothing to other programs.
///
/// On Linux it leads to the running version even after an upgrade has replaced the file; on macOS, to the new one.
pub fn running_program() -> io::Result<PathBuf> {
    system::running_program()
}

/// Like [`running_program`], but the binary's own path while it is still there, so that the process keeps its name in `ps`.
pub fn restart_path() -> io::Result<PathBuf> {
    system::restart_path()
}

/// Arranges for this process to be killed with SIGKILL when its parent exits, even after an `exec`. The parent may have
/// ended already, so the caller must check afterwards that it still has the parent that it expects.
///
/// On Linux the parent is the *thread* that started this process, and the setting belongs to the calling thread: call it on the
/// main thread. On macOS a helper process checks four times per second.
pub fn die_with_parent() -> io::Result<()> {
    system::die_with_parent()
}

/// The ports of a TCP connection, which identify it if both ends are on this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ports {
    /// That of the end that has connected.
    pub client: u16,
    /// That of the end that has listened.
    pub server: u16,
}

/// Whether the client's end of a connection belongs to this process, or to one that it has started.
///
/// Errors: there is no such process, or it is another user's; `Unsupported` on macOS.
pub fn has_connection(pid: u32, ports: Ports) -> io::Result<bool> {
    system::has_connection(pid, ports)
}

/// The address of a Unix socket that has a name but no file.
///
/// Errors: the name is too long; `Unsupported` on macOS.
pub fn abstract_socket(name: &[u8]) -> io::Result<SocketAddr> {
    system::abstract_socket(name)
}
