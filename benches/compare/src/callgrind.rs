//! Runs programs under valgrind's callgrind, and reads how many instructions they execute.

use std::{
    cell::Cell,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;

/// The command that runs a program under callgrind, which counts nothing until a [`Counter`] starts. Its files go into `home`.
pub fn command(program: &Path, home: &Path) -> Command {
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--instr-atstart=no", "--compress-strings=no", "--quiet"]);
    command.arg(format!("--callgrind-out-file={}/profile-%p", home.display())).arg(pipes(home)).arg(program);
    command
}

fn pipes(home: &Path) -> String {
    format!("--vgdb-prefix={}/pipe", home.display())
}

/// A method of a type, with any generic arguments, whether inherent or of a trait.
#[derive(Clone, Copy)]
pub struct Method {
    pub type_path: &'static str,
    pub name: &'static str,
}

/// The instructions that a process has executed.
pub struct Executed {
    pub instructions: u64,
    pub elapsed: Duration,
    /// The profile, in callgrind's format.
    pub profile: String,
}

impl Executed {
    /// The instructions executed by a method, including its callees.
    pub fn within(&self, method: Method) -> u64 {
        // A symbol reads `<path::Type<Arguments> as Trait>::name`.
        let start = format!("cfn=<{}", method.type_path);
        let end = format!(">::{}", method.name);
        let lines: Vec<&str> = self.profile.lines().collect();
        // A call is three lines: the callee, the number of calls, and a position followed by their cost.
        let calls = lines.windows(3).filter(|call| call[0].starts_with(&start) && call[0].ends_with(&end));
        calls.filter_map(|call| call[2].split_once(' ')?.1.parse::<u64>().ok()).sum()
    }
}

/// Counts the instructions of processes that were started with [`command`].
pub struct Counter {
    home: PathBuf,
    pids: Vec<u32>,
    /// The number of profiles that each process has written.
    profiles: Cell<u32>,
}

impl Counter {
    pub async fn start(home: &Path, pids: Vec<u32>) -> Result<Self> {
        let counter = Self { home: home.into(), pids, profiles: Cell::new(0) };
        counter.tell_all(&["instrumentation", "on"]).await?;
        Ok(counter)
    }

    /// Counts the instructions that each process executes while `work` runs.
    pub async fn count(&self, work: impl Future<Output = Result<()>>) -> Result<Vec<Executed>> {
        let began = self.tell_all(&["zero"]).await?;
        work.await?;
        self.tell_all(&["dump"]).await?;
        self.profiles.set(self.profiles.get() + 1);
        self.pids.iter().zip(began).map(|(pid, began)| self.read_profile(*pid, began)).collect()
    }

    fn read_profile(&self, pid: u32, began: SystemTime) -> Result<Executed> {
        let profile = self.home.join(format!("profile-{pid}.{}", self.profiles.get()));
        let text = fs::read(&profile).with_context(|| format!("cannot read {}", profile.display()))?;
        let text = String::from_utf8_lossy(&text).into_owned();
        let total = text.lines().find_map(|line| line.strip_prefix("totals: ")).context("a profile has no total")?;
        // The process does no other work once it has created the file, so the measurement ends there.
        let elapsed = fs::metadata(&profile)?.created()?.duration_since(began)?;
        Ok(Executed { instructions: total.trim().parse()?, elapsed, profile: text })
    }

    /// Sends a monitor command to all processes. Returns when each has executed it.
    #[expect(clippy::disallowed_methods, reason = "it is compared with the time of a file")]
    async fn tell_all(&self, words: &[&str]) -> Result<Vec<SystemTime>> {
        let tell = async |pid| {
            let mut vgdb = tokio::process::Command::new("vgdb");
            // Without this limit vgdb would interrupt the process with ptrace, which containers often forbid.
            vgdb.arg(pipes(&self.home)).arg("--max-invoke-ms=0").arg(format!("--pid={pid}")).args(words);
            let output = vgdb.kill_on_drop(true).output().await.context("cannot run vgdb; install valgrind")?;
            ensure!(output.status.success(), "vgdb has failed: {}", String::from_utf8_lossy(&output.stderr));
            Ok(SystemTime::now())
        };
        try_join_all(self.pids.iter().map(tell)).await
    }
}
