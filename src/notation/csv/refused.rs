//! The lines that are refused for one reason. An error names them together, so that one more attempt settles them all.

use std::collections::BTreeSet;

use super::options::ReadOptions;

/// Most lines that an error lists.
const LISTED_LINES: usize = 100;

#[derive(Default)]
pub(super) struct RefusedLines {
    listed: Vec<u64>,
    count: usize,
}

impl RefusedLines {
    pub(super) fn add(&mut self, line: u64) {
        self.count += 1;
        if self.listed.len() < LISTED_LINES {
            self.listed.push(line);
        }
    }

    /// How to skip these lines, besides those that are skipped already.
    pub(super) fn setting(&self, options: &ReadOptions) -> String {
        let lines: BTreeSet<u64> = options.skip_lines.iter().chain(&self.listed).copied().collect();
        let lines: Vec<String> = lines.iter().map(u64::to_string).collect();
        let setting = format!("set {} to {}", options.names.skip_lines, lines.join(","));
        if self.count > LISTED_LINES {
            return format!("{setting} (the first {LISTED_LINES} of {})", self.count);
        }
        setting
    }

    /// Adds the other lines, if there are any, to the error about the first.
    pub(super) fn extend_error(&self, error: String, options: &ReadOptions) -> String {
        if self.count < 2 {
            return error;
        }
        format!(
            "{error}; {} lines are refused for this reason: {} to leave them out",
            self.count,
            self.setting(options)
        )
    }
}

impl FromIterator<u64> for RefusedLines {
    fn from_iter<I: IntoIterator<Item = u64>>(lines: I) -> Self {
        let mut refused = Self::default();
        for line in lines {
            refused.add(line);
        }
        refused
    }
}
