//! External programs that the tests run, and checks of what this machine offers.

use std::process::{Command, Stdio};

/// Runs a program to its end. Returns its output, or a description of the error.
pub fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    // Mounting takes a while; other tasks continue meanwhile.
    let output = tokio::task::block_in_place(|| {
        Command::new(program).args(arguments).stdin(Stdio::null()).env("LC_ALL", "C").output()
    });
    let command_line = || format!("{program} {}", arguments.join(" "));
    let output = output.map_err(|error| format!("{}: {error}", command_line()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(format!("{}: {} ({})", command_line(), stderr.trim(), output.status))
}

/// Runs a program that must succeed.
pub fn must(program: &str, arguments: &[&str]) -> String {
    run(program, arguments).unwrap_or_else(|error| panic!("{error}"))
}

pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Whether this program is installed.
pub fn has(program: &str) -> bool {
    let path = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin:/sbin";
    path.split(':').any(|directory| std::path::Path::new(directory).join(program).exists())
}

/// Why something must be skipped: root or one of these programs is missing. `None` if nothing is.
pub fn missing(root: bool, programs: &[&str]) -> Option<String> {
    if root && !is_root() {
        return Some("needs root".into());
    }
    programs.iter().find(|program| !has(program)).map(|program| format!("needs the program {program}"))
}

/// Removes what killed test processes left behind: network namespaces, and directories with their nodes. Their names
/// contain the test's process id.
pub fn sweep() {
    let is_gone =
        |number: &str| number.parse::<u32>().is_ok_and(|_| !std::path::Path::new("/proc").join(number).exists());
    if is_root() && has("ip") {
        for line in run("ip", &["netns", "list"]).unwrap_or_default().lines() {
            let space = line.split(' ').next().unwrap_or_default();
            let process = space.strip_prefix("meshstore-").and_then(|rest| rest.split('-').next());
            if process.is_some_and(is_gone) {
                let _ = run("ip", &["netns", "delete", space]);
            }
        }
    }
    for entry in std::fs::read_dir(std::env::temp_dir()).unwrap().flatten() {
        let path = entry.path();
        let name = entry.file_name();
        let process = name.to_str().and_then(|name| name.strip_prefix(super::cluster::DIRECTORY)?.split('-').next());
        if process.is_some_and(is_gone) {
            // Each node has this directory in its arguments. The volumes are unmounted when the last node ends.
            let _ = run("pkill", &["-KILL", "--full", &format!("serve .*--config {}/", path.display())]);
            let _ = std::fs::remove_dir_all(path);
        }
    }
}
