//! A substitute for Linux's parent-death signal: a shell that watches a process, and kills it once it has another parent.
//!
//! A thread would not do, since it ends with an `exec` and is suspended by SIGSTOP. The shell ends with the process
//! that it watches. It needs only `sh`, `ps` and `sleep`, so it is tested on Linux.

use std::{
    io,
    os::unix::process::CommandExt,
    process::{Command, Stdio},
};

/// The start time distinguishes the process from a later one with the same id. The loop runs in the background, so that it is not
/// a child of a program that may wait for all its children.
const WATCHER: &str = r#"
    started=$(ps -o lstart= -p "$1") || exit
    {
        while parent=$(ps -o ppid= -p "$1") && [ $parent = "$2" ]; do sleep 0.25; done
        [ -n "$parent" ] && [ "$(ps -o lstart= -p "$1")" = "$started" ] && kill -KILL "$1"
    } &
"#;

pub(super) fn kill_when_orphaned(process: u32, parent: u32) -> io::Result<()> {
    let status = Command::new("/bin/sh")
        .args(["-c", WATCHER, "meshstore-watcher", &process.to_string(), &parent.to_string()])
        .env_clear()
        .envs([("PATH", "/bin:/usr/bin"), ("TZ", "UTC")])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Signals from the terminal must not reach it.
        .process_group(0)
        .status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("ps cannot see process {process} ({status})"))) }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};

    use super::*;

    #[test]
    fn an_orphaned_process_is_killed() {
        // The child echoes its input, which stays open, so only a signal ends it.
        let mut shell = Command::new("sh");
        shell.args(["-c", "sh -c 'echo $$; exec cat'; exit"]);
        let mut parent = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut input = parent.stdin.take().unwrap();
        let mut lines = BufReader::new(parent.stdout.take().unwrap()).lines().map(Result::unwrap);
        let child = lines.next().unwrap().parse().unwrap();

        kill_when_orphaned(child, parent.id()).unwrap();
        writeln!(input, "alive").unwrap();
        assert_eq!(lines.next().as_deref(), Some("alive"));
        // Even a parent that nobody has waited for yet counts as ended.
        parent.kill().unwrap();
        assert_eq!(lines.next(), None);
        parent.wait().unwrap();
    }
}
