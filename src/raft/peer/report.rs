//! What a node reports in the metadata of its response to `Identify`: its wall clock, and the feature levels of the members.
//!
//! It is metadata because it describes the moment of the response rather than the node's identity.

use std::collections::BTreeMap;

use tonic::metadata::MetadataMap;

use crate::network::identity::{from_hex, hex};

const WALL_CLOCK: &str = "x-meshstore-wall-ms";
const MEMBER_LEVELS: &str = "x-meshstore-member-levels";

/// The highest feature level that each node supported when it last responded, by its data directory.
pub type Levels = BTreeMap<u128, u32>;

/// A node's report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The clock of its machine, in milliseconds since 1970.
    pub wall_ms: Option<u64>,
    /// What it knows of the other members.
    pub levels: Levels,
}

impl Report {
    pub(super) fn write(&self, metadata: &mut MetadataMap) {
        if let Some(wall_ms) = self.wall_ms {
            metadata.insert(WALL_CLOCK, wall_ms.into());
        }
        if let Ok(levels) = format_levels(&self.levels).parse() {
            metadata.insert(MEMBER_LEVELS, levels);
        }
    }

    /// Reads a report. What is missing or malformed is left out.
    pub fn read(metadata: &MetadataMap) -> Self {
        let text = |name: &'static str| metadata.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        Self { wall_ms: text(WALL_CLOCK).parse().ok(), levels: parse_levels(text(MEMBER_LEVELS)) }
    }
}

/// `DIRECTORY=LEVEL;` for each node.
pub fn format_levels(levels: &Levels) -> String {
    levels.iter().map(|(directory, level)| format!("{}={level};", hex(*directory))).collect()
}

/// The complete and well-formed items of [`format_levels`].
pub fn parse_levels(text: &str) -> Levels {
    let parse = |item: &str| {
        let (directory, level) = item.strip_suffix(';')?.split_once('=')?;
        Some((from_hex(directory)?, level.parse().ok()?))
    };
    text.split_inclusive(';').filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_round_trips_and_malformed_parts_are_ignored() {
        let report = Report { wall_ms: Some(7), levels: [(1, 22), (0xab, 23)].into() };
        let mut metadata = MetadataMap::new();
        assert_eq!(Report::read(&metadata), Report::default());
        report.write(&mut metadata);
        assert_eq!(Report::read(&metadata), report);
        let text = format_levels(&report.levels);
        assert_eq!(text, "00000000000000000000000000000001=22;000000000000000000000000000000ab=23;");
        assert_eq!(parse_levels(&format!("x=1;=;{}", &text[..text.len() - 2])), [(1, 22)].into());
    }
}
