//! Finds out which process has made a TCP connection, from Linux's `/proc`.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::Ports;

pub(super) fn has_connection(pid: u32, ports: Ports) -> io::Result<bool> {
    fs::read_dir(format!("/proc/{pid}/fd"))?;
    Ok(socket(ports).is_some_and(|socket| has_open(&pid.to_string(), &socket)))
}

/// The target of the file descriptors that refer to the client's end.
fn socket(Ports { client, server }: Ports) -> Option<PathBuf> {
    let table =
        ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default()).concat();
    let (client, server) = (format!(":{client:04X}"), format!(":{server:04X}"));
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, remote, _, _, _, _, _, _, iserver, ..] if local.ends_with(&client) && remote.ends_with(&server) => {
            Some(format!("socket:[{iserver}]").into())
        }
        _ => None,
    })
}

fn has_open(pid: &str, socket: &Path) -> bool {
    let paths = |directory| {
        fs::read_dir(format!("/proc/{pid}/{directory}")).into_iter().flatten().flatten().map(|entry| entry.path())
    };
    let children: String = paths("task").filter_map(|task| fs::read_to_string(task.join("children")).ok()).collect();
    paths("fd").any(|descriptor| fs::read_link(descriptor).is_ok_and(|target| target == socket))
        || children.split_whitespace().any(|child| has_open(child, socket))
}
