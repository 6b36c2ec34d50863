//! A node: its process, and the faults that can be injected into it. With root, it has a namespace and a volume of its own.

use std::{
    fs::{
        File, {self},
    },
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use meshstore::{Client, client::Status};
use meshstore_dev::{NodeFaults, Process, used_bytes};
use meshstore_test_support::{
    ports::listed,
    processes::{binary, http_get},
};
use rustix::process::{Pid, Signal, kill_process};

use super::{tools::must, volume::Volume};

/// How long strace may take to detach.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);

/// A node, running or not.
pub struct Node {
    pub id: u64,
    /// Number of its namespace, volume and addresses. It equals the id of the first node there; later nodes have other ids.
    pub slot: u64,
    pub client: String,
    pub peer: String,
    pub http: String,
    /// The peers to join through, for a node that is not listed in `cluster.toml`.
    pub join: Vec<String>,
    pub toml: PathBuf,
    pub data: PathBuf,
    pub binary: PathBuf,
    /// The command prefix that enters its namespace; empty if it has none.
    pub enter: Vec<String>,
    pub volume: Option<Volume>,
    /// Its in-process faults, as `meshstore dev` injects them; `None` if it runs as in production.
    pub faults: Option<NodeFaults>,
    /// Whether a current fault may make the process exit, in which case it must log the reason.
    pub may_end: bool,
    pub log: PathBuf,
    /// Offset in the log at which the current process began.
    pub began: usize,
    process: Option<Process>,
    tracer: Option<Child>,
    group: Option<PathBuf>,
}

impl Node {
    pub fn new(id: u64, addresses: [String; 3], toml: PathBuf, data: PathBuf, log: PathBuf) -> Self {
        let [client, peer, http] = addresses;
        Self {
            id,
            slot: id,
            client,
            peer,
            http,
            join: Vec::new(),
            toml,
            data,
            binary: binary(),
            enter: Vec::new(),
            volume: None,
            faults: None,
            may_end: false,
            log,
            began: 0,
            process: None,
            tracer: None,
            group: None,
        }
    }

    /// Its entry in a configuration file.
    pub fn listed(&self) -> String {
        listed(self.id, [&self.client, &self.peer, &self.http])
    }

    /// Starts the process without waiting for it.
    pub fn start(&mut self) {
        assert!(self.process.is_none(), "node {} runs already", self.id);
        self.began = self.whole_log().len();
        let log = File::options().create(true).append(true).open(&self.log).unwrap();
        let words = [&self.enter[..], &[self.binary.to_str().unwrap().to_owned()]].concat();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        let is_setting = |name: &str| name.starts_with("MESHSTORE_") && name != "MESHSTORE_SABOTAGE";
        for (name, _) in std::env::vars().filter(|(name, _)| is_setting(name)) {
            command.env_remove(name);
        }
        command.args(["serve", "--insecure", "--log-level", "info,openraft=warn", "--node", &self.id.to_string()]);
        command.arg("--config").arg(&self.toml).arg("--data").arg(&self.data);
        if !self.join.is_empty() {
            command.args(["--join", &self.join.join(",")]);
        }
        command.stdout(Stdio::null()).stderr(log);
        let process = match &self.faults {
            Some(faults) => Process::spawn_with_faults(command, faults.clone(), None),
            None => Process::spawn(command),
        };
        self.process = Some(process.unwrap());
        self.may_end = false;
    }

    pub fn runs(&self) -> bool {
        self.process.is_some()
    }

    /// Whether the node is running and not paused.
    pub fn serves(&self) -> bool {
        self.process.as_ref().is_some_and(|process| !process.is_paused())
    }

    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::id)
    }

    pub fn signal(&mut self, signal: Signal) {
        if let Some(process) = &mut self.process {
            process.signal(signal);
        }
    }

    /// Changes the node's in-process faults, if it has fault injection enabled.
    pub fn change_faults(&mut self, change: impl FnOnce(&mut NodeFaults)) {
        let Some(faults) = &mut self.faults else { return };
        change(faults);
        if let Some(process) = &self.process {
            process.set_faults(faults.clone());
        }
    }

    /// Shrinks the node's disk so that `free_bytes` are free now, if it has fault injection enabled.
    pub fn shrink_disk(&mut self, free_bytes: u64) {
        let disk_bytes = used_bytes(&self.data) + free_bytes;
        self.change_faults(|faults| faults.disk_bytes = Some(disk_bytes));
    }

    /// Sends SIGKILL, if the node is running.
    pub fn kill(&mut self) {
        self.process = None;
        self.detach();
    }

    /// Sends SIGTERM and waits. An error means that it did not stop cleanly, though no fault allows that.
    pub async fn terminate(&mut self) -> Result<(), String> {
        self.resume();
        self.signal(Signal::TERM);
        let Some(status) = self.exit(Duration::from_secs(60)).await else {
            self.kill();
            return Err(format!("node {} did not stop within 60 s of SIGTERM", self.id));
        };
        match status || self.may_end {
            true => Ok(()),
            false => Err(format!("node {} stopped with an error: {}", self.id, self.last_error())),
        }
    }

    /// Waits until the process has ended. Returns whether it ended cleanly, or `None` if it still runs.
    pub async fn exit(&mut self, limit: Duration) -> Option<bool> {
        let ended = super::cluster::within(limit, async || self.process.as_mut()?.exit_status()).await?;
        self.process = None;
        self.detach();
        // Before a starting node handles signals, SIGTERM ends it like any other program.
        Some(ended.success() || ended.signal() == Some(Signal::TERM.as_raw()))
    }

    /// Whether the process has ended by itself. If so, the node no longer counts as running.
    pub fn has_ended(&mut self) -> bool {
        let ended = self.process.as_mut().is_some_and(|process| process.exit_status().is_some());
        if ended {
            self.process = None;
            self.detach();
        }
        ended
    }

    /// Sends SIGSTOP: the process is frozen, and its connections stay open.
    pub fn pause(&mut self) {
        self.signal(Signal::STOP);
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self) {
        if !self.serves() {
            self.signal(Signal::CONT);
        }
    }

    /// Changes the results of system calls of this process. `calls` and `description` are in the syntax of strace's option `inject`.
    pub fn inject(&mut self, calls: &str, description: &str) {
        let Some(pid) = self.pid() else { return };
        self.detach();
        let mut command = Command::new("strace");
        command.args(["-qq", "-o", "/dev/null", "-e", &format!("trace={calls}"), "-e"]);
        command.arg(format!("inject={calls}:{description}")).args(["-f", "-p", &pid.to_string()]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        self.tracer = Some(command.spawn().unwrap());
    }

    /// Ends what [`inject`](Self::inject) began.
    pub fn detach(&mut self) {
        if let Some(mut tracer) = self.tracer.take() {
            // On SIGTERM, strace detaches from the process cleanly.
            let _ = kill_process(Pid::from_child(&tracer), Signal::TERM);
            let until = Instant::now() + DETACH_TIMEOUT;
            while tracer.try_wait().unwrap().is_none() && Instant::now() < until {
                std::thread::sleep(Duration::from_millis(5));
            }
            // If the process is exiting at this moment, strace 6.1 waits forever for its main thread, and the process
            // cannot be reaped meanwhile.
            let _ = tracer.kill();
            tracer.wait().unwrap();
        }
    }

    /// Limits the process to this percentage of one CPU; `None` removes the limit.
    pub fn limit_cpu(&mut self, percent: Option<u32>) -> Result<(), String> {
        let group = Path::new("/sys/fs/cgroup/cpu").join(format!("meshstore-{}-{}", std::process::id(), self.slot));
        let write = |path: PathBuf, text: String| fs::write(&path, text).map_err(|error| error.to_string());
        match percent {
            Some(percent) => {
                let pid = self.pid().ok_or("it does not run")?;
                fs::create_dir_all(&group).map_err(|error| error.to_string())?;
                self.group = Some(group.clone());
                write(group.join("cpu.cfs_quota_us"), (percent * 1_000).to_string())?;
                write(group.join("cgroup.procs"), pid.to_string())
            }
            None => {
                self.group = None;
                if group.exists() {
                    write(group.join("cpu.cfs_quota_us"), "-1".into())?;
                    if let Some(pid) = self.pid() {
                        write(PathBuf::from("/sys/fs/cgroup/cpu/cgroup.procs"), pid.to_string())?;
                    }
                    must("rmdir", &[group.to_str().unwrap()]);
                }
                Ok(())
            }
        }
    }

    /// Whether the node is serving and knows a leader.
    pub async fn is_ready(&self) -> bool {
        http_get(&self.http, "/readyz").await.is_some_and(|(code, _)| code == 200)
    }

    /// Whether it is ready, and has verified all of its storage.
    pub async fn is_verified(&self) -> bool {
        self.is_ready().await && self.status(false).await.is_some_and(|status| status.verifying_percent.is_none())
    }

    pub fn whole_log(&self) -> String {
        fs::read(&self.log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    }

    /// The last error or panic in its log since it was started.
    pub fn last_error(&self) -> String {
        let log = self.whole_log();
        let lines = log.get(self.began..).unwrap_or_default().lines();
        let error_lines: Vec<&str> =
            lines.filter(|line| line.starts_with("error: ") || line.contains("panicked")).collect();
        error_lines.last().map_or_else(|| "it said nothing".into(), |line| (*line).to_owned())
    }

    /// A client that calls only this node.
    pub fn pinned(&self, deadline: Duration) -> Client {
        let client = Client::builder().endpoints([&self.client]).deadline(deadline);
        client.connect_lazy().unwrap().pin(&self.client).unwrap()
    }

    /// The status that the node reports; `None` if it does not respond.
    pub async fn status(&self, with_hash: bool) -> Option<Status> {
        self.pinned(Duration::from_secs(2)).cluster().status(with_hash).await.ok()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        if self.group.is_some()
            && let Err(error) = self.limit_cpu(None)
        {
            eprintln!("{error}");
        }
    }
}
