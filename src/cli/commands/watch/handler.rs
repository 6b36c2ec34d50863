//! `watch ... -- COMMAND`: runs a command for each change, one after the other.
//!
//! Keys and values are passed in environment variables and on standard input, never as arguments, so no shell
//! interprets them as code. A command never runs without a variable that it may rely on: it could not tell a value
//! that does not fit from a deletion.

use std::{
    io::{self, Write},
    os::unix::process::ExitStatusExt,
    process::{Command, ExitStatus, Stdio},
};

use meshstore_api::model::numbers::placeholder;
use serde_json::Value;

use super::WatchArgs;
use crate::{commands::follow, failure::Failure, output::Output};

/// Maximum length of an environment variable, in bytes. Linux refuses to start a program if one reaches 128 KiB.
const VARIABLE_BYTES: usize = 64 << 10;

/// The members of a record's JSON that hold its value as text or JSON.
const TEXT_MEMBERS: [&str; 4] = ["value", "bytes", "content", "document"];
/// The members that stand for a binary value, or for a large message.
const OTHER_MEMBERS: [&str; 4] = ["value_base64", "bytes_base64", "content_base64", "content_bytes"];

pub(super) const HELP: &str = "\
COMMAND gets the change as one line of JSON on standard input, and these environment variables:
  MESHSTORE_WATCH_EVENT     created, changed or deleted; with --current also there. Others: attributes, topology,
                            namespace_created, namespace_cleared, namespace_deleted
  MESHSTORE_WATCH_KEY       Key that has changed, if the change has one
  MESHSTORE_WATCH_VALUE     Its new value, if it has one
  MESHSTORE_WATCH_REVISION  Revision of the change
If a value is binary or has more than 64 KiB, the watch ends with 5 before it runs the command, unless you pass
--no-value. If the command fails, the watch ends with its exit code. On Ctrl-C the watch waits for the
command; if the watch is killed, so is the command. If deletions were missed, the watch ends with 5. With --current
it remembers the keys, and can report those deletions.";

/// Runs the handler command, if there is one. `change` is the event as `--json` prints it. Errors: if the change
/// does not fit into the variables; if the command cannot be started, or exits with a failure.
pub(super) async fn run(out: &Output, args: &WatchArgs, change: &Value) -> Result<(), Failure> {
    let Some(program) = args.command.first() else { return Ok(()) };
    let mut child = follow::command(&args.command)?;
    child.stdin(Stdio::piped());
    let revision = change.get("revision").and_then(Value::as_u64).unwrap_or_default();
    let replay = replay_option(change, revision);
    let now =
        change.get("now").filter(|_| !args.no_value && change.get("event").is_some_and(|event| event != "attributes"));
    let member = |names: &[&str]| names.iter().find_map(|name| now?.get(name));
    let value = member(&TEXT_MEMBERS).map(text);
    let key = change.get("key").map(text);
    if member(&OTHER_MEMBERS).is_some() || value.as_ref().is_some_and(|value| !fits_variable(value)) {
        return Err(Failure::Unmet(format!(
            "the value of {} at revision {revision} is binary or has more than {VARIABLE_BYTES} bytes, so it does not fit into \
             MESHSTORE_WATCH_VALUE, and {program} was not run. If it reads standard input or needs no value, continue with \
             --no-value {replay}",
            key.unwrap_or_default()
        )));
    }
    let event = change.get("event").map(text);
    for (name, content) in [("EVENT", event), ("KEY", key), ("VALUE", value), ("REVISION", Some(revision.to_string()))]
    {
        let name = format!("MESHSTORE_WATCH_{name}");
        match content {
            Some(content) => child.env(name, content),
            None => child.env_remove(name),
        };
    }
    let line = format!("{}\n", placeholder::restore(&change.to_string()));
    let ended = tokio::task::spawn_blocking(move || run_with_input(child, &line)).await.map_err(io::Error::from)?;
    let status = ended.map_err(|error| Failure::usage(format!("cannot run {program}: {error}")))?;
    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
    if code == 0 {
        return Ok(());
    }
    out.note(&format!(
        "{program} has failed with exit code {code} at revision {revision}; to repeat that, pass {replay}"
    ));
    Err(Failure::Exit(u8::try_from(code).unwrap_or(1)))
}

/// The option that makes a new watch replay this change.
fn replay_option(change: &Value, revision: u64) -> String {
    if change.get("resynced").is_some() {
        // A resynced change carries the revision of the resync. The change itself is older, and no longer retained.
        "--current, which shows all values but no deletions".into()
    } else if change.get("event").is_some_and(|event| event == "there") {
        "--current".into()
    } else {
        format!("--after {}", revision.saturating_sub(1))
    }
}

fn fits_variable(text: &str) -> bool {
    text.len() <= VARIABLE_BYTES && !text.contains('\0')
}

fn text(value: &Value) -> String {
    placeholder::restore(&value.as_str().map_or_else(|| value.to_string(), str::to_owned)).into_owned()
}

fn run_with_input(mut command: Command, line: &str) -> io::Result<ExitStatus> {
    let mut child = command.spawn()?;
    if let Some(mut input) = child.stdin.take() {
        // The command may exit without reading its input.
        let _ = input.write_all(line.as_bytes());
    }
    child.wait()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_resynced_change_is_replayed_with_current_not_by_revision() {
        assert_eq!(replay_option(&json!({"event": "changed"}), 7), "--after 6");
        assert_eq!(replay_option(&json!({"event": "there"}), 7), "--current");
        assert!(replay_option(&json!({"event": "changed", "resynced": true}), 7).starts_with("--current, "));
    }
}
