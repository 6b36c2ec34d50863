//! Starts and stops the processes of a system, and measures their use of CPU time, memory and disk.

use std::{
    fs, mem,
    net::{Ipv4Addr, TcpListener, UdpSocket},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process_group, setrlimit};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep},
};

/// Timeout for a system to start, and to stop.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Resources that a system has used since its start, or between two measurements.
pub struct Usage {
    /// CPU time of all nodes.
    pub server_cpu: Duration,
    /// CPU time of this process, which generates the load.
    pub client_cpu: Duration,
    /// Number of log syncs of all nodes.
    pub syncs: u64,
    /// Highest peak memory of any node so far.
    pub peak_bytes: u64,
    /// Highest current resident memory of any node.
    pub resident_bytes: u64,
    /// Current disk usage of all nodes together.
    pub disk_bytes: u64,
}

impl Usage {
    /// The CPU time and syncs since `before`. Memory and disk space stay absolute.
    pub fn since(self, before: &Self) -> Self {
        Self {
            server_cpu: self.server_cpu.saturating_sub(before.server_cpu),
            client_cpu: self.client_cpu.saturating_sub(before.client_cpu),
            syncs: self.syncs.saturating_sub(before.syncs),
            ..self
        }
    }
}

/// Converts bytes to MiB.
pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Number of CPUs of this machine.
pub fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Running processes, each the leader of its own process group. The groups are killed when this is dropped.
pub struct Nodes {
    home: PathBuf,
    children: Vec<Child>,
    /// Names and commands, to start the processes again.
    commands: Vec<(String, Command)>,
}

impl Nodes {
    pub fn new(home: &Path) -> Self {
        Self { home: home.into(), children: Vec::new(), commands: Vec::new() }
    }

    /// Starts a process. Its output goes to `NAME.log`.
    pub fn spawn(&mut self, name: &str, mut command: Command) -> Result<()> {
        self.children.push(spawn(&self.home, name, &mut command)?);
        self.commands.push((name.to_owned(), command));
        Ok(())
    }

    /// Starts all processes again after [`end`](Self::end).
    pub fn start_again(&mut self) -> Result<()> {
        self.children.clear();
        for (name, command) in &mut self.commands {
            self.children.push(spawn(&self.home, name, command)?);
        }
        Ok(())
    }

    /// Kills one process with SIGKILL, and starts it again after a pause.
    pub async fn crash(&mut self, index: usize, pause: Duration) -> Result<()> {
        let Some((child, (name, command))) = self.children.get_mut(index).zip(self.commands.get_mut(index)) else {
            bail!("there is no process {index}");
        };
        child.kill()?;
        child.wait()?;
        sleep(pause).await;
        *child = spawn(&self.home, name, command)?;
        Ok(())
    }

    /// Waits until `ready` returns true. Errors, with the last lines of the logs: a process has ended, or the timeout has passed.
    pub async fn ready<F: Future<Output = bool>>(&mut self, mut ready: impl FnMut() -> F) -> Result<()> {
        let until = Instant::now() + PATIENCE;
        loop {
            if ready().await {
                return Ok(());
            }
            for child in &mut self.children {
                if let Some(status) = child.try_wait()? {
                    bail!("a process has ended with {status}\n{}", self.logs());
                }
            }
            if Instant::now() > until {
                bail!("no answer within {PATIENCE:?}\n{}", self.logs());
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Stops all processes and waits for them: with SIGTERM if `in_order`, otherwise with SIGKILL, like a crash.
    pub async fn end(&mut self, in_order: bool) {
        self.signal(if in_order { Signal::TERM } else { Signal::KILL });
        let until = Instant::now() + PATIENCE;
        while Instant::now() < until
            && self.children.iter_mut().any(|child| child.try_wait().is_ok_and(|ended| ended.is_none()))
        {
            sleep(Duration::from_millis(20)).await;
        }
    }

    fn logs(&self) -> String {
        let logs = fs::read_dir(&self.home).into_iter().flatten().flatten();
        let logs = logs.filter(|file| file.path().extension().is_some_and(|extension| extension == "log"));
        let ends = logs.filter_map(|file| {
            let text = fs::read_to_string(file.path()).ok()?;
            let lines: Vec<&str> = text.lines().collect();
            Some(format!("{}:\n{}", file.path().display(), lines[lines.len().saturating_sub(5)..].join("\n")))
        });
        ends.collect::<Vec<_>>().join("\n")
    }

    pub fn usage(&self, syncs: u64) -> Result<Usage> {
        let mut used = Usage {
            server_cpu: self.cpu()?,
            client_cpu: own_cpu()?,
            syncs,
            peak_bytes: 0,
            resident_bytes: 0,
            disk_bytes: on_disk(&self.home)?,
        };
        for child in &self.children {
            used.peak_bytes = used.peak_bytes.max(memory(child.id(), "VmHWM:"));
            used.resident_bytes = used.resident_bytes.max(memory(child.id(), "VmRSS:"));
        }
        Ok(used)
    }

    /// CPU time of all processes so far.
    pub fn cpu(&self) -> Result<Duration> {
        let mut total = Duration::ZERO;
        for pid in self.children.iter().flat_map(|child| family(child.id())) {
            total += cpu(&pid)?.unwrap_or_default();
        }
        Ok(total)
    }

    pub fn pids(&self) -> Vec<u32> {
        self.children.iter().map(Child::id).collect()
    }

    fn signal(&self, signal: Signal) {
        for child in &self.children {
            if let Some(pid) = i32::try_from(child.id()).ok().and_then(Pid::from_raw) {
                // This fails only if the processes have already ended.
                let _ = kill_process_group(pid, signal);
            }
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        for child in &mut self.children {
            let _ = child.wait();
        }
    }
}

fn spawn(home: &Path, name: &str, command: &mut Command) -> Result<Child> {
    let log = fs::File::options().create(true).append(true).open(home.join(format!("{name}.log")))?;
    let program = command.get_program().to_string_lossy().into_owned();
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
    command.spawn().with_context(|| format!("cannot run {program}"))
}

/// Raises the open file limit of this process and its children to the maximum that the system allows.
pub fn allow_most_files() -> Result<()> {
    let files = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?)
}

/// The first line that a program prints for `--version`.
pub fn version(program: &Path) -> Result<String> {
    let output = Command::new(program).arg("--version").output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().next().with_context(|| format!("{} tells no version", program.display()))?.to_owned())
}

/// A free port, reserved until this process exits. As in `meshstore dev`, the reservation is a UDP socket on the same
/// port number.
pub fn free_port() -> Result<u16> {
    for port in 10_000..20_000 {
        let address = (Ipv4Addr::LOCALHOST, port);
        if let Ok(claim) = UdpSocket::bind(address)
            && TcpListener::bind(address).is_ok()
        {
            mem::forget(claim);
            return Ok(port);
        }
    }
    bail!("no port from 10000 to 19999 is free on 127.0.0.1")
}

/// Fetches a page over HTTP, including its status line and headers.
pub async fn page(address: &str, path: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    Ok(text)
}

/// The value of a Prometheus metric without labels; 0 if the page does not have it.
pub fn metric(page: &str, name: &str) -> u64 {
    let values = page.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse::<f64>().ok());
    values.sum::<f64>() as u64
}

/// The ids of a process and its direct children: PostgreSQL has a child for each connection.
fn family(parent: u32) -> Vec<String> {
    let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap_or_default();
    children.split_whitespace().map(str::to_owned).chain([parent.to_string()]).collect()
}

/// CPU time of this process so far.
pub fn own_cpu() -> Result<Duration> {
    Ok(cpu("self")?.unwrap_or_default())
}

/// The fields of `/proc/PID/stat` after the process name, starting with the state; `None` if the process has ended.
fn stat(pid: &str) -> Result<Option<Vec<String>>> {
    let Ok(text) = fs::read_to_string(format!("/proc/{pid}/stat")) else { return Ok(None) };
    let (_, rest) = text.rsplit_once(')').context("/proc/PID/stat has no name")?;
    Ok(Some(rest.split_whitespace().map(str::to_owned).collect()))
}

/// User and system time of a process, and of its children that have ended. `/proc` gives them in ticks of 10 ms.
fn cpu(pid: &str) -> Result<Option<Duration>> {
    let Some(fields) = stat(pid)? else { return Ok(None) };
    let ticks = fields.iter().skip(11).take(4).filter_map(|field| field.parse::<u64>().ok()).sum::<u64>();
    Ok(Some(Duration::from_millis(ticks * 10)))
}

/// The value of a line of `/proc/PID/status`, in bytes; 0 if the process has ended.
fn memory(pid: u32, line: &str) -> u64 {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let kib = text.lines().find_map(|text| text.strip_prefix(line)?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kib.unwrap_or_default() << 10
}

/// Disk space of the files under a directory, in bytes.
fn on_disk(path: &Path) -> Result<u64> {
    use std::os::unix::fs::MetadataExt;
    let mut bytes = 0;
    let Ok(entries) = fs::read_dir(path) else { return Ok(0) };
    for entry in entries.flatten() {
        // The system may have deleted the file meanwhile.
        let Ok(metadata) = entry.metadata() else { continue };
        bytes += if metadata.is_dir() { on_disk(&entry.path())? } else { metadata.blocks() * 512 };
    }
    Ok(bytes)
}
