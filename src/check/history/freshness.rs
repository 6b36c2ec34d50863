//! Checks reads of all consistency modes. A linearizable read must reflect every revision that a write or a read
//! returned before it began. A stale read must reflect every revision that was returned longer ago than its maximum
//! age. A read with a minimum revision must reflect that revision.

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Write,
    Linearizable,
    AtLeast(u64),
    Stale { max_age_ms: u64 },
}

/// The revision of the write, or the revision that the read shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Reply {
    pub revision: u64,
}

type Op = Operation<Call, Reply>;

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let newest = Newest::of(history);
    for read in history.iter().filter(|operation| operation.is_ok()) {
        let observed = revision(read);
        let mode = read.call;
        let earlier = match mode {
            Call::Write => continue,
            Call::Linearizable => newest.among(|earlier| earlier.end < read.start),
            Call::Stale { max_age_ms } => {
                let since = read.start.ns.saturating_sub(max_age_ms * 1_000_000);
                newest.among(|earlier| earlier.end.ns < since)
            }
            Call::AtLeast(min_revision) => {
                if observed < min_revision {
                    problems.add(|| format!("stale: {mode:?} showed revision {observed}, {}", describe_timing(read)));
                }
                continue;
            }
        };
        if let Some(earlier) = earlier.filter(|earlier| observed < revision(earlier)) {
            problems.add(|| {
                let before =
                    format!("{:?} had shown {}, {}", earlier.call, revision(earlier), describe_timing(earlier));
                format!("went back: {mode:?} showed revision {observed}, {}; {before}", describe_timing(read))
            });
        }
    }
    problems.verdict()
}

fn revision(operation: &Op) -> u64 {
    operation.reply().map_or(0, |reply| reply.revision)
}

/// The successful calls in order of completion, each paired with the call that had returned the highest revision so
/// far.
struct Newest<'h>(Vec<(&'h Op, &'h Op)>);

impl<'h> Newest<'h> {
    fn of(history: &'h [Op]) -> Self {
        let mut succeeded: Vec<&Op> = history.iter().filter(|operation| operation.is_ok()).collect();
        succeeded.sort_by_key(|operation| operation.end);
        let mut newest: Option<&Op> = None;
        let with_newest = |operation: &'h Op| {
            newest = newest.filter(|newest| revision(newest) >= revision(operation));
            (operation, *newest.get_or_insert(operation))
        };
        Self(succeeded.into_iter().map(with_newest).collect())
    }

    /// The call with the highest revision among the calls for which `has_ended` is true.
    fn among(&self, has_ended: impl Fn(&Op) -> bool) -> Option<&'h Op> {
        let count = self.0.partition_point(|(operation, _)| has_ended(operation));
        self.0[..count].last().map(|(_, newest)| *newest)
    }
}
