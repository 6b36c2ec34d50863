//! `meshstore backup create`: streams a backup to a file, a pipe, a directory or an S3 bucket, optionally encrypted with age.

use std::{
    io::{
        IsTerminal, Write, {self},
    },
    path::Path,
};

use futures_util::{StreamExt, stream};
use meshstore_client::Backup;
use meshstore_node::backup::{BackupFile, TemporaryBackup};
use meshstore_platform::{Environment, disk::OpenMode};
use meshstore_server::backup::{
    Location, Recipients, Sealing, {self},
};
use serde_json::json;

use super::{bar, inspect, list};
use crate::{
    failure::Failure,
    input::pipe,
    output::{atomic_file::AtomicFile, fields},
    session::Session,
};

pub(super) async fn create(
    session: &Session,
    to: &str,
    recipients: &[String],
    unencrypted: bool,
) -> Result<(), Failure> {
    let environment = Environment::real();
    let recipients = Recipients::parse(recipients)?;
    // The future is lazy: the request is sent only once the destination is known to be usable.
    let request = async {
        let cluster = session.reader()?.cluster();
        let encryption_is_explicit = unencrypted || !recipients.names().is_empty();
        Ok(if encryption_is_explicit { cluster.unencrypted_backup().await? } else { cluster.backup().await? })
    };
    if pipe::is_dash(to) {
        return write_to_stdout(session, request, &recipients).await;
    }
    let is_location = to.contains("://") || to.ends_with('/') || backup::is_directory(&environment.disk, Path::new(to));
    if is_location {
        return write_to_location(session, request, &environment, to, &recipients).await;
    }
    let mut out = AtomicFile::create(Path::new(to), "a backup")?;
    let revision = fetch(request.await?, &mut out, &recipients).await?;
    if recipients.names().is_empty() {
        let check = |file: &Path| {
            let opened = environment.disk.open(file, OpenMode::Read)?;
            Ok(BackupFile { file: opened, path: file.into() }.inspect()?)
        };
        let (contents, pairs, bytes) = out.commit(check)?;
        return inspect::print_contents(&session.out, to, &contents, pairs, bytes);
    }
    // An encrypted backup cannot be inspected without the private key.
    let bytes = out.commit(|file| Ok(std::fs::metadata(file)?.len()))?;
    let recipients = recipients.names();
    let json = json!({ "file": to, "bytes": bytes, "revision": revision, "recipients": recipients });
    session.out.print(&json, || {
        fields(&[
            ("file", format!("{to}, {bytes} bytes")),
            ("revision", revision.to_string()),
            ("encrypted", format!("for {}", recipients.join(", "))),
        ])
    })
}

/// Writes the backup to standard output, and nothing else.
async fn write_to_stdout(
    session: &Session,
    request: impl Future<Output = Result<Backup, Failure>>,
    recipients: &Recipients,
) -> Result<(), Failure> {
    if session.out.json {
        return Err(Failure::usage("the backup itself goes to standard output: leave out --json"));
    }
    let mut out = io::stdout();
    if out.is_terminal() {
        return Err(Failure::usage("standard output is a terminal: pipe the backup into a program, or name a file"));
    }
    let written = fetch(request.await?, &mut out, recipients).await.and_then(|_| Ok(out.flush()?));
    // Other commands exit with 0 on a broken pipe. Here that would report a truncated backup as a success.
    written.map_err(|failure| match failure {
        Failure::OutputClosed => Failure::Failed("standard output was closed before the backup was complete".into()),
        failure => failure,
    })
}

/// Writes a backup of the cluster to `out`, and returns its revision.
async fn fetch(mut backup: Backup, out: &mut impl Write, recipients: &Recipients) -> Result<u64, Failure> {
    let revision = backup.revision();
    let mut sealing = Sealing::begin(recipients)?;
    let bar = bar(backup.about_bytes(), "about ");
    while let Some(bytes) = backup.next().await? {
        bar.inc(bytes.len() as u64);
        out.write_all(&sealing.push(bytes)?)?;
    }
    out.write_all(&sealing.finish()?)?;
    bar.finish_and_clear();
    Ok(revision)
}

/// Writes a backup to a temporary file, and opens it.
pub(crate) async fn fetch_to_file(
    session: &Session,
    environment: &Environment,
    file: &Path,
) -> Result<BackupFile, Failure> {
    let mut out = TemporaryBackup::create(environment, file.into())?;
    fetch(session.reader()?.cluster().unencrypted_backup().await?, &mut out, &Recipients::default()).await?;
    Ok(out.finish()?)
}

async fn write_to_location(
    session: &Session,
    request: impl Future<Output = Result<Backup, Failure>>,
    environment: &Environment,
    to: &str,
    recipients: &Recipients,
) -> Result<(), Failure> {
    let location = Location::make(&environment.disk, to)?;
    let backup = request.await?;
    let estimated_bytes = backup.about_bytes();
    let bar = bar(estimated_bytes, "about ");
    let chunks = stream::try_unfold(backup, |mut backup: Backup| async {
        let chunk = backup.next().await?;
        Ok::<_, meshstore_api::Error>(chunk.map(|chunk| (chunk, backup)))
    });
    let chunks = chunks.inspect(|chunk| bar.inc(chunk.as_ref().map_or(0, |chunk| chunk.len() as u64)));
    let now_ms = environment.clock.wall_ms();
    let (name, description) = backup::upload(&location, recipients, now_ms, estimated_bytes, chunks.boxed()).await?;
    bar.finish_and_clear();
    let json = list::description_json(&name, &description);
    session.out.print(&json, || {
        let mut lines = vec![
            ("backup", format!("{location}/{name}.backup, {} bytes", description.bytes)),
            ("cluster", description.cluster_id.clone()),
            ("revision", format!("{}, log entry {}", description.revision, description.position)),
            ("state hash", description.state_hash.clone()),
        ];
        if !description.recipients.is_empty() {
            lines.push(("encrypted", format!("for {}", description.recipients.join(", "))));
        }
        fields(&lines)
    })
}
