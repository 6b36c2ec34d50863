//! The names of backups, and the descriptions (manifests) that are stored next to them.

use std::{fmt, str::FromStr};

use meshstore_api::{error::Fault, model::Position};
use meshstore_node::backup::Contents;
use serde::{Deserialize, Serialize};
use time::{OffsetDateTime, format_description::BorrowedFormatItem, macros::format_description};

/// The extension of a backup's data file.
pub(super) const DATA_EXTENSION: &str = ".backup";
/// The extension of its description.
pub(super) const DESCRIPTION_EXTENSION: &str = ".json";
/// The format that this binary writes, and the newest that it reads.
const FORMAT: u32 = 1;
const TIME: &[BorrowedFormatItem<'_>] =
    format_description!("[year][month][day]T[hour][minute][second].[subsecond digits:3]Z");

/// The name of a backup in its location, like `20261220T015745.120Z-r42-35596e1d`: the time when it was made, its revision, and
/// the beginning of its cluster's id. Names sort by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    text: String,
    made_at_ms: u64,
    cluster: String,
}

impl Name {
    /// The name of a backup that is made now. Errors: the time cannot be written as a date.
    pub fn new(made_at_ms: u64, revision: u64, cluster: u128) -> Result<Self, Fault> {
        let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(made_at_ms) * 1_000_000).ok();
        let at = at.and_then(|at| at.format(TIME).ok());
        let at = at.ok_or_else(|| Fault::new(format!("{made_at_ms} ms since 1970 is not a valid time of a backup")))?;
        format!("{at}-r{revision}-{:08x}", cluster >> 96).parse()
    }

    /// When it was made, in milliseconds since 1970.
    pub fn made_at_ms(&self) -> u64 {
        self.made_at_ms
    }

    /// Its revision.
    pub fn revision(&self) -> u64 {
        let revision = || self.text.split_once("-r")?.1.split_once('-')?.0.parse().ok();
        revision().unwrap_or_default()
    }

    /// The beginning of its cluster's id.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }
}

impl FromStr for Name {
    type Err = Fault;

    /// Parses a name, with or without a file extension. No valid name allows path traversal.
    fn from_str(text: &str) -> Result<Self, Fault> {
        let text = text.strip_suffix(DATA_EXTENSION).or(text.strip_suffix(DESCRIPTION_EXTENSION)).unwrap_or(text);
        let parts = || {
            let (at, rest) = text.split_once("-r")?;
            let (revision, cluster) = rest.split_once('-')?;
            let is_revision_valid =
                revision.bytes().all(|byte| byte.is_ascii_digit()) && revision.parse::<u64>().is_ok();
            let is_cluster_valid = cluster.len() == 8 && cluster.bytes().all(|byte| byte.is_ascii_hexdigit());
            let at = time::PrimitiveDateTime::parse(at, TIME).ok()?.assume_utc().unix_timestamp_nanos();
            let made_at_ms = u64::try_from(at / 1_000_000).ok()?;
            (is_revision_valid && is_cluster_valid).then(|| Self {
                text: text.into(),
                made_at_ms,
                cluster: cluster.into(),
            })
        };
        parts().ok_or_else(|| {
            Fault::new(format!("{text:?} is not the name of a backup; `meshstore backup list` shows the names"))
        })
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

/// The description of a backup, stored next to it as JSON. Frozen: format 1; later ones may only add fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    format: u32,
    /// The id of its cluster, in hex digits.
    pub cluster_id: String,
    /// Its revision.
    pub revision: u64,
    /// The last log entry that is in it.
    pub position: Position,
    /// The hash of the state, in hex digits.
    pub state_hash: String,
    /// How many records are in it.
    pub records: u64,
    /// The size of its file.
    pub bytes: u64,
    /// The hash of the file (XXH3, 128 bits), in hex digits.
    pub file_hash: String,
    /// The public keys for which it is encrypted; if there are none it is not encrypted.
    pub recipients: Vec<String>,
    /// The binary that made it.
    pub made_by: String,
}

impl Description {
    pub(super) fn new(contents: &Contents, bytes: u64, hash: u128, recipients: Vec<String>) -> Self {
        Self {
            format: FORMAT,
            cluster_id: format!("{:032x}", contents.cluster),
            revision: contents.revision,
            position: contents.position,
            state_hash: format!("{:032x}", contents.state_hash),
            records: contents.keyspaces.iter().map(|(_, records, _)| records).sum(),
            bytes,
            file_hash: format!("{hash:032x}"),
            recipients,
            made_by: format!("meshstore {}", env!("CARGO_PKG_VERSION")),
        }
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>, Fault> {
        serde_json::to_vec_pretty(self)
            .map_err(|error| Fault::bug(format!("the description is not valid JSON: {error}")))
    }

    /// Errors: it is not a description, or a newer binary wrote it.
    pub(super) fn decode(text: &[u8], source: &str) -> Result<Self, Fault> {
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }
        let malformed = |error| Fault::damage(format!("the description of {source} cannot be read: {error}"));
        let Format { format } = serde_json::from_slice(text).map_err(malformed)?;
        if format > FORMAT {
            let problem = "has a newer format than this program knows";
            return Err(Fault::new(format!(
                "{source} {problem} ({format}; the newest known one is {FORMAT}): use a newer meshstore"
            )));
        }
        serde_json::from_slice(text).map_err(malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_by_time_and_foreign_names_are_rejected() {
        let name = Name::new(1_797_731_865_120, 42, 0x3559_6e1d << 96).unwrap();
        assert_eq!(name.to_string(), "20261220T015745.120Z-r42-35596e1d");
        assert_eq!("20261220T015745.120Z-r42-35596e1d.backup".parse::<Name>().unwrap(), name);
        assert_eq!((name.made_at_ms(), name.cluster()), (1_797_731_865_120, "35596e1d"));
        assert!(Name::new(1_797_731_865_121, 7, 0).unwrap() > name);
        for foreign in
            ["", "notes.txt", "../x", "20261220T015745.120Z-r42-../../..", "20261320T015745.120Z-r42-35596e1d"]
        {
            assert!(foreign.parse::<Name>().is_err(), "{foreign}");
        }
    }

    #[test]
    fn a_description_has_exactly_this_text() {
        let text = r#"{
  "format": 1,
  "cluster_id": "35596e1d1da95791add0934733817215",
  "revision": 42,
  "position": {
    "term": 2,
    "index": 50
  },
  "state_hash": "000000000000000000000000000000ab",
  "records": 7,
  "bytes": 1234,
  "file_hash": "000000000000000000000000000000cd",
  "recipients": [],
  "made_by": "meshstore 0.1.0"
}"#;
        let description = Description::decode(text.as_bytes(), "x").unwrap();
        assert_eq!(String::from_utf8(description.encode().unwrap()).unwrap(), text);
        let newer = Description::decode(br#"{"format": 2}"#, "x").unwrap_err().to_string();
        assert!(newer.contains("newer format"), "{newer}");
        let damaged = Description::decode(b"{", "x").unwrap_err();
        assert!(damaged.is_damage());
    }
}
