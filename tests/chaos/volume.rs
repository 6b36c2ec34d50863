//! A file system for one node, in an image file: its power can be cut, it can be filled, and it can become read-only.
//!
//! A power cut is `FS_IOC_SHUTDOWN` without a flush of the file system's journal. From then on nothing reaches the image, and
//! unsynced data is gone after the next mount.

use std::{
    env, fs,
    io::Write,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use super::tools::{missing, must, run};

/// The type of the file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    Ext4,
    Xfs,
}

/// A mounted image; it is unmounted and deleted when dropped.
pub struct Volume {
    image: PathBuf,
    mount: PathBuf,
    kind: FileSystem,
    mounted: bool,
}

/// Space that preallocation leaves free. The rest is filled by writing, which is slower but exact.
const ROUGHLY_KIB: u64 = 16_384;

/// Set in a test process that has a mount namespace of its own.
const PRIVATE_MOUNTS: &str = "CHAOS_PRIVATE_MOUNTS";

/// Runs the calling test in a new process with private mounts, and returns `true` once it has passed there. Returns `false` in
/// that process, and on a machine without volumes.
///
/// A process that creates a mount namespace gets a copy of each mount that it sees. Such a copy would keep a file system alive
/// after its power cut, and the next mount would return that dead file system.
pub fn rerun_with_private_mounts() -> bool {
    if env::var_os(PRIVATE_MOUNTS).is_some() || Volume::missing().is_some() {
        return false;
    }
    let test = thread::current().name().unwrap().to_owned();
    assert!(test.starts_with("chaos::"), "the thread {test} is not named after its test");
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private"]).arg(env::current_exe().unwrap());
    command.args(["--exact", &test, "--include-ignored", "--nocapture", "--quiet"]).env(PRIVATE_MOUNTS, "1");
    assert!(command.status().unwrap().success(), "{test} failed; see its output above");
    true
}

impl Volume {
    /// Why volumes are unavailable on this machine; `None` if they are available.
    pub fn missing() -> Option<String> {
        missing(true, &["mkfs.ext4", "xfs_io", "mount", "umount", "unshare", "fallocate"])
            .or_else(|| run("unshare", &["--mount", "losetup", "--find"]).err())
    }

    /// The image is sparse, so it takes only as much space as is written.
    pub fn create(directory: &Path, name: &str, kind: FileSystem, size_mib: u64) -> Self {
        assert!(env::var_os(PRIVATE_MOUNTS).is_some(), "a test with volumes must begin with rerun_with_private_mounts");
        let image = directory.join(format!("{name}.image"));
        let mount = directory.join(format!("{name}.mount"));
        fs::create_dir(&mount).unwrap();
        fs::File::create(&image).unwrap().set_len(size_mib << 20).unwrap();
        let text = image.to_str().unwrap();
        match kind {
            FileSystem::Ext4 => must("mkfs.ext4", &["-q", "-F", "-m", "0", text]),
            FileSystem::Xfs => must("mkfs.xfs", &["-q", "-f", text]),
        };
        let mut volume = Self { image, mount, kind, mounted: false };
        volume.mount();
        volume
    }

    pub fn path(&self) -> &Path {
        &self.mount
    }

    fn text(&self) -> &str {
        self.mount.to_str().unwrap()
    }

    pub fn mount(&mut self) {
        // Lets ext4 become read-only after an error.
        let options = if self.kind == FileSystem::Ext4 { "loop,errors=remount-ro" } else { "loop" };
        must("mount", &["-o", options, self.image.to_str().unwrap(), self.text()]);
        self.mounted = true;
    }

    /// Cuts the power: from now on nothing reaches the disk. Kill the process next, then call [`remount`](Self::remount).
    pub fn cut(&self) -> Result<(), String> {
        run("xfs_io", &["-x", "-c", "shutdown", self.text()]).map(drop)
    }

    /// Unmounts the file system. No process may have a file open there.
    pub fn unmount(&mut self) -> Result<(), String> {
        let mut tried = 0;
        while let Err(error) = run("umount", &[self.text()]) {
            tried += 1;
            if tried == 100 {
                return Err(error);
            }
            // A process that was just killed may still be closing its files.
            thread::sleep(Duration::from_millis(20));
        }
        self.mounted = false;
        Ok(())
    }

    pub fn remount(&mut self) {
        self.unmount().unwrap_or_else(|error| panic!("{error}"));
        if self.kind == FileSystem::Ext4 {
            // After an error ext4 needs a check. The journal is replayed there or by the mount.
            let _ = run("e2fsck", &["-p", self.image.to_str().unwrap()]);
        }
        self.mount();
    }

    fn ballast(&self) -> PathBuf {
        self.mount.join("ballast")
    }

    /// Fills the file system, except for this many KiB.
    pub fn fill(&self, leave_kib: u64) -> Result<(), String> {
        let free_kib = self.free_kib()?;
        let length = format!("{}KiB", free_kib.saturating_sub(ROUGHLY_KIB).max(1));
        let ballast = self.ballast();
        run("fallocate", &["-l", &length, ballast.to_str().unwrap()])?;
        // The file system reserves some space for itself, so the exact limit is found by writing.
        let mut rest = fs::File::create(self.mount.join("ballast-rest")).map_err(|error| error.to_string())?;
        let page = [b'x'; 4_096];
        let mut written = 0;
        while rest.write_all(&page).is_ok() {
            written += page.len() as u64;
        }
        rest.set_len(written.saturating_sub(leave_kib << 10)).map_err(|error| error.to_string())
    }

    fn free_kib(&self) -> Result<u64, String> {
        let stat = rustix::fs::statvfs(&self.mount).map_err(|error| error.to_string())?;
        Ok(stat.f_bavail * stat.f_frsize / 1_024)
    }

    /// Undoes [`fill`](Self::fill).
    pub fn relieve(&self) {
        let _ = fs::remove_file(self.ballast());
        let _ = fs::remove_file(self.mount.join("ballast-rest"));
    }

    /// Causes an error in the file system, which makes it read-only. Only for ext4.
    pub fn turn_read_only(&self) -> Result<(), String> {
        let source = must("findmnt", &["-n", "-o", "SOURCE", self.text()]);
        let device = source.trim_start_matches("/dev/");
        fs::write(format!("/sys/fs/ext4/{device}/trigger_fs_error"), "chaos").map_err(|error| error.to_string())
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if self.mounted
            && let Err(error) = self.unmount()
        {
            eprintln!("{error}");
            let _ = run("umount", &["-l", self.text()]);
        }
        let _ = fs::remove_file(&self.image);
        let _ = fs::remove_dir(&self.mount);
    }
}
