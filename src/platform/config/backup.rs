//! `[backup]`: the scheduled backups of the cluster.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use serde::Deserialize;
use toml::Spanned;

use super::{Invalid, file::Source};

/// When backups are made, where they are kept, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// A directory, or the URL of a prefix in an object store.
    pub place: String,
    /// The time between two backups.
    pub every: Duration,
    /// The last backup of each of this many days is kept.
    pub keep_daily: usize,
    /// The last backup of each of this many months is kept.
    pub keep_monthly: usize,
    /// One in this many backups is test-restored; 0 disables test restores.
    pub trial_every: u64,
    /// The public keys for which backups are encrypted. If empty, backups are not encrypted.
    pub recipients: Vec<String>,
    /// A file with a private key, with which encrypted backups are test-restored.
    pub identity: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BackupTable {
    place: Spanned<String>,
    every_s: Option<Spanned<u64>>,
    keep_daily: Option<Spanned<u64>>,
    keep_monthly: Option<Spanned<u64>>,
    trial_every: Option<Spanned<u64>>,
    #[serde(default)]
    recipients: Vec<String>,
    identity: Option<Spanned<String>>,
}

pub(super) fn read(source: &Source<'_>, table: &BackupTable) -> Result<Backup, Invalid> {
    let resolve = |path: &str| source.path.parent().unwrap_or(Path::new("")).join(path);
    let location = table.place.get_ref();
    if location.is_empty() {
        return Err(source.invalid(&table.place.span(), "place must be a directory, or s3://BUCKET/PREFIX"));
    }
    let location = match location.contains("://") {
        true => location.clone(),
        false => resolve(location).display().to_string(),
    };
    let interval_s = source.number("every_s", table.every_s.as_ref(), 86_400, 1..31_536_001)?;
    let number =
        |name, setting: &Option<Spanned<u64>>, default| source.number(name, setting.as_ref(), default, 0..100_001);
    let size = |number| usize::try_from(number).unwrap_or(usize::MAX);
    Ok(Backup {
        place: location,
        every: Duration::from_secs(interval_s),
        keep_daily: size(number("keep_daily", &table.keep_daily, 30)?),
        keep_monthly: size(number("keep_monthly", &table.keep_monthly, 12)?),
        trial_every: number("trial_every", &table.trial_every, 7)?,
        recipients: table.recipients.clone(),
        identity: table.identity.as_ref().map(|path| resolve(path.get_ref())),
    })
}
