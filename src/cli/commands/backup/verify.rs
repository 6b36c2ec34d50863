//! `meshstore backup verify`: checks a backup, optionally by a test restore.

use std::path::PathBuf;

use meshstore_node::recover;
use meshstore_platform::Environment;
use meshstore_server::backup::BackupSource;
use serde_json::json;

use super::{SourceArgs, read_progress, with_private_dir};
use crate::{failure::Failure, output::Output};

/// How thoroughly a backup is checked.
pub(super) enum Mode {
    /// Only checks the backup's integrity.
    Integrity,
    /// Also restores the backup, into a temporary directory under `temp_dir`.
    TestRestore { temp_dir: PathBuf },
}

pub(super) async fn verify(out: &Output, source: &SourceArgs, mode: Mode) -> Result<(), Failure> {
    let environment = Environment::real();
    let location = source.find(&environment).await?;
    if let BackupSource::Stored(_, _, description) = &location
        && source.identity.is_none()
        && matches!(mode, Mode::Integrity)
        && !description.recipients.is_empty()
    {
        location.compare(&environment.disk, read_progress())?;
        let message = "unchanged since it was written; pass --identity to check whether it can be restored";
        let json = json!({ "backup": location.title(), "whole": true, "opened": false, "restored": false });
        return out.print(&json, || format!("{}: {message}", location.title()));
    }
    let spool_dir = match &mode {
        Mode::Integrity => std::env::temp_dir(),
        Mode::TestRestore { temp_dir } => temp_dir.clone(),
    };
    let backup = source.open_found(&environment, &location, &spool_dir)?;
    let title = backup.path.display().to_string();
    let restored = matches!(mode, Mode::TestRestore { .. });
    let (contents, pairs) = match mode {
        Mode::TestRestore { temp_dir } => {
            let rehearse = async |directory: PathBuf| Ok(recover::rehearse(&environment, backup, &directory).await?);
            with_private_dir(&environment, &temp_dir, rehearse).await?
        }
        Mode::Integrity => backup.inspect().map(|(contents, pairs, _)| (contents, pairs))?,
    };
    let hash = format!("{:032x}", contents.state_hash);
    let json = json!({
        "backup": title, "whole": true, "opened": true, "restored": restored, "revision": contents.revision,
        "state_hash": hash, "pairs": pairs,
    });
    out.print(&json, || {
        let message = if restored { "intact, and test-restored" } else { "intact" };
        format!("{title}: {message}; revision {}, {pairs} pairs, state hash {hash}", contents.revision)
    })
}
