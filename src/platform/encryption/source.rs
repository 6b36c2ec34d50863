//! Reads master keys from a file or a command: 32 bytes on each line, in base64 or hex. `#` begins a comment.
//!
//! Error messages are written to follow the name of the source, such as "has no key".

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    process::{Child, Command, Stdio},
    sync::LazyLock,
    thread,
    time::Duration,
};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD},
};
use meshstore_api::{error::Fault, model::text_file, uptime::uptime};

use super::{
    KeyId,
    cipher::{MasterKey, Secret, random},
};
use crate::{config::MasterKeySource, os};

/// The maximum size of a source, in bytes.
const MAX_BYTES: u64 = 64 << 10;
/// How long a command may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the command is polled for its exit, since `Child` cannot wait with a timeout.
const COMMAND_POLL: Duration = Duration::from_millis(5);

/// Generates a master key. Returns its id, and its line for a key file.
pub fn new_key() -> Result<(KeyId, String), Fault> {
    let secret = random()?;
    Ok((MasterKey::new(&secret)?.id(), STANDARD.encode(secret)))
}

/// Whether a text is a master key, and so must not be shown.
pub(crate) fn is_key(text: &str) -> bool {
    // A path may be valid base64, too, but it has no padding.
    decode(text).is_some() && (text.ends_with('=') || !text.contains('/'))
}

pub(super) fn read(source: &MasterKeySource) -> Result<Vec<MasterKey>, String> {
    static PROCESS_KEY: LazyLock<Result<Secret, Fault>> = LazyLock::new(random);
    let to_problem = |fault: Fault| format!("cannot be used: {fault}");
    if *source != MasterKeySource::Process {
        os::forbid_core_dumps()
            .map_err(|error| format!("is not read, since core dumps cannot be turned off: {error}"))?;
    }
    let secrets = match source {
        MasterKeySource::File(path) => parse(File::open(path).and_then(read_bounded).map_err(unreadable)?)?,
        MasterKeySource::Command { program, arguments } => parse(run(program, arguments, COMMAND_TIMEOUT)?)?,
        MasterKeySource::Process => vec![PROCESS_KEY.clone().map_err(to_problem)?],
    };
    secrets.iter().map(|secret| MasterKey::new(secret).map_err(to_problem)).collect()
}

fn unreadable(error: io::Error) -> String {
    format!("cannot be read: {error}")
}

fn read_bounded(from: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if from.take(MAX_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_BYTES {
        return Err(io::Error::other(format!("it gives more than {MAX_BYTES} bytes")));
    }
    Ok(bytes)
}

/// The standard output of a program. Its standard error is dropped, since a script that is traced prints the key there.
pub(super) fn run(program: &Path, arguments: &[String], timeout: Duration) -> Result<Vec<u8>, String> {
    let child =
        Command::new(program).args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut child = child.map_err(|error| format!("cannot be started: {error}"))?;
    let output = output_within(&mut child, timeout);
    // Both are no-ops if the process has exited.
    let _ = child.kill();
    let _ = child.wait();
    output
}

fn output_within(child: &mut Child, timeout: Duration) -> Result<Vec<u8>, String> {
    let pipe = child.stdout.take().ok_or("has no standard output")?;
    let reader_thread = thread::Builder::new().spawn(move || read_bounded(pipe)).map_err(unreadable)?;
    let deadline = uptime() + timeout;
    while uptime() < deadline {
        if let Some(status) = child.try_wait().map_err(unreadable)?.filter(|_| reader_thread.is_finished()) {
            let output = reader_thread.join().map_err(|_| "cannot be read")?.map_err(unreadable)?;
            let failed = || format!("has failed ({status}): run it as the user of the node to see why");
            return status.success().then_some(output).ok_or_else(failed);
        }
        thread::sleep(COMMAND_POLL);
    }
    Err(format!("has not ended within {timeout:?}"))
}

fn parse(bytes: Vec<u8>) -> Result<Vec<Secret>, String> {
    const RULE: &str = "a key is 32 bytes in base64 or hex, as `meshstore encryption new-key` makes it";
    let text = text_file::text(bytes).map_err(|_| format!("gives no text: {RULE}"))?;
    let mut secrets = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let line = line.split('#').next().unwrap_or_default().trim();
        if !line.is_empty() {
            secrets.push(decode(line).ok_or_else(|| format!("has no key in line {number}: {RULE}"))?);
        }
    }
    if secrets.is_empty() { Err(format!("has no key: {RULE}")) } else { Ok(secrets) }
}

fn decode(text: &str) -> Option<Secret> {
    let hex = || {
        let digits: Vec<u32> = text.chars().map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
        let (pairs, []) = digits.as_chunks() else { return None };
        pairs.iter().map(|[high, low]| (high * 16 + low) as u8).collect::<Vec<_>>().try_into().ok()
    };
    let base64 = text.trim_end_matches('=').replace('-', "+").replace('_', "/");
    hex().or_else(|| STANDARD_NO_PAD.decode(base64).ok()?.try_into().ok())
}
