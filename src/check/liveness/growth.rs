//! Checks that memory and disk usage level off under a load that only overwrites and deletes.
//!
//! Usage rises and falls with flushes and compactions, so the peaks of the two halves of the load are compared. If
//! written data leaked, usage would grow by as much as the second half wrote. Growth by more than half of that is a
//! violation.

use std::collections::BTreeMap;

use super::mib;

/// A node's usage of one resource.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    pub node: u64,
    /// Such as `memory` or `disk`.
    pub resource: &'static str,
    pub bytes: u64,
}

pub(super) struct Sample {
    /// How many bytes the load had written.
    pub(super) written: u64,
    pub(super) usage: Vec<Usage>,
}

pub(super) fn check(samples: &[Sample]) -> Result<(), String> {
    let half = samples.last().map_or(0, |sample| sample.written / 2);
    let (first, second) = samples.split_at(samples.partition_point(|sample| sample.written <= half));
    for late in second.iter().flat_map(|sample| &sample.usage) {
        let earlier = first.iter().flat_map(|sample| &sample.usage);
        let same_resource = earlier.filter(|early| early.node == late.node && early.resource == late.resource);
        if let Some(peak) = same_resource.map(|early| early.bytes).max().filter(|peak| late.bytes > peak + half / 2) {
            return Err(format!(
                "the {} of node {} does not level off: at most {:.1} MiB while the first {:.1} MiB were written, then {:.1} MiB",
                late.resource,
                late.node,
                mib(peak),
                mib(half),
                mib(late.bytes)
            ));
        }
    }
    Ok(())
}

/// The peak usage of each resource on any node, as text.
pub(super) fn peaks(samples: &[Sample]) -> String {
    let mut peaks = BTreeMap::new();
    for usage in samples.iter().flat_map(|sample| &sample.usage) {
        let peak = peaks.entry(usage.resource).or_insert(0);
        *peak = usage.bytes.max(*peak);
    }
    let descriptions: Vec<_> =
        peaks.iter().map(|(resource, bytes)| format!("peak {resource} {:.1} MiB", mib(*bytes))).collect();
    descriptions.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn levels_off(usage_at: fn(u64) -> u64) -> bool {
        let sample =
            |written| Sample { written, usage: vec![Usage { node: 1, resource: "disk", bytes: usage_at(written) }] };
        check(&(0..=100).map(sample).collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn a_sawtooth_and_a_cache_that_fills_level_off_but_a_leak_does_not() {
        assert!(levels_off(|written| 1_000 + written % 40));
        assert!(levels_off(|written| written.min(60)));
        assert!(!levels_off(|written| 1_000 + written));
    }
}
