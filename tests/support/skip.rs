//! Reports tests that this machine cannot run.
//!
//! Rust's test runners know only tests that pass or fail. So a test that gives up writes a line to the file that
//! `MESHSTORE_SKIPPED` names, from which `scripts/test` makes its summary. `checks.sh` writes the same lines for scripts.

use std::{
    env,
    fs::File,
    io::{self, Write},
    process::Command,
    thread,
};

/// Reports that the running test, or a part of it, is skipped. Call it on the test's own thread, which has the test's name.
pub fn skip(reason: &str) {
    let reason = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    let line = format!("{}: {reason}\n", thread::current().name().unwrap_or("a test"));
    // One write, since other tests append at the same time. `eprintln!` would be hidden for a test that does not fail.
    match env::var_os("MESHSTORE_SKIPPED") {
        Some(path) => File::options().create(true).append(true).open(path).unwrap().write_all(line.as_bytes()).unwrap(),
        None => io::stderr().write_all(format!("SKIPPED {line}").as_bytes()).unwrap(),
    }
}

/// Whether a program is installed. If it is not, the running test is reported as skipped.
pub fn has_program(name: &str) -> bool {
    let is_installed = Command::new(name).arg("--version").output().is_ok();
    if !is_installed {
        skip(&format!("{name} is not installed"));
    }
    is_installed
}

/// Why strace cannot inject faults into a running node; `None` if it can. Containers and Yama often forbid that.
pub fn strace_unavailable() -> Option<String> {
    // The tracee is a sibling of strace, as a node would be. strace kills it at its next system call.
    let mut tracee = Command::new("sh").args(["-c", "while sleep 0.01; do :; done"]).spawn().unwrap();
    let mut strace = Command::new("strace");
    strace.args(["-qq", "-o", "/dev/null", "-e", "inject=all:signal=KILL", "-p", &tracee.id().to_string()]);
    let output = strace.output();
    tracee.kill().unwrap();
    tracee.wait().unwrap();
    match output {
        Ok(output) if output.status.success() => None,
        Ok(_) => Some("strace may not attach to a process (ptrace is restricted)".into()),
        Err(_) => Some("strace is not installed".into()),
    }
}
