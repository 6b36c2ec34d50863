//! Exports a namespace to a file.

use std::io::Write;

use super::{Failure, OnProgress, Progress, line};
use crate::storage::{CountOptions, Storage, walk::Walk};

/// The result of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exported {
    /// The revision that was exported.
    pub revision: u64,
    /// How many values were exported.
    pub values: u64,
}

/// Writes all values of a namespace with their attributes, leases and times to live, at one revision.
///
/// Errors: `NotFound` if the namespace does not exist; `ViewTooOld` if the revision could not be kept readable until the end,
/// in which case the export can be repeated; those of `sink`. An incomplete file lacks the last line, so it cannot be imported
/// by mistake.
pub async fn export(
    storage: &dyn Storage,
    namespace: &str,
    sink: &mut (dyn Write + Send),
    progress: OnProgress<'_>,
) -> Result<Exported, Failure> {
    let mut walk = Walk::whole(storage, namespace, true).await?;
    let revision = walk.revision();
    let mut current = Progress { done: 0, of: storage.count(CountOptions::from(namespace)).await? };
    writeln!(sink, "{}", line::head(namespace, revision))?;
    while let Some(entries) = walk.next_copies().await? {
        for entry in &entries {
            writeln!(sink, "{}", line::value(entry))?;
        }
        current.done += entries.len() as u64;
        progress(current);
    }
    writeln!(sink, "{}", line::end(current.done))?;
    sink.flush()?;
    Ok(Exported { revision, values: current.done })
}
