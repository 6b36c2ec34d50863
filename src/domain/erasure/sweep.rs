//! The leader's sweep that drives an erasure through the stages that change replicated records.

use meshstore_api::{Result, model::transaction::Transaction};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};

use super::{Erasure, Progress, Stage, keyspaces::Cleanups, orphans::Orphans, versions::OlderVersions};
use crate::{
    ages::AgeMarks,
    audit,
    documents::outdated::OutdatedDocuments,
    history,
    mesh::{large::Reclaim, mailbox::topics::ReclaimPublications},
    topology,
};

/// The pause while there is no work, in milliseconds.
const IDLE_MS: u64 = 1_000;
/// The pause while a stage waits for something else.
const WAIT_MS: u64 = 200;

/// Drops the old versions that the last erasure covers.
#[derive(Default)]
pub struct Erase {
    /// The revision at which the current stage began. The scan positions below are reset when it changes.
    stage_revision: u64,
    documents: OutdatedDocuments,
    versions: OlderVersions,
    cleanups: Cleanups,
    orphans: Orphans,
    topology: topology::compaction::Compaction,
    messages: Reclaim,
    publications: ReclaimPublications,
    are_uploads_clean: bool,
    marks: AgeMarks,
}

impl Sweep for Erase {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let view = (context.view)()?;
        let erasure = Erasure::last(&view)?.filter(|erasure| erasure.stage() != Stage::Files);
        let Some(erasure) = erasure else { return Ok(Step::Rest(IDLE_MS)) };
        if self.stage_revision != erasure.stage_revision() {
            *self = Self { stage_revision: erasure.stage_revision(), ..Self::with_marks(self.marks.clone()) };
        }
        Ok(match self.work(context, &view, &erasure)? {
            Progress::Write(mut guards, operations) => {
                guards.push(erasure.guard());
                Step::Propose(guards, Transaction::blind(operations))
            }
            Progress::More => Step::Next,
            Progress::Wait => Step::Rest(WAIT_MS),
            Progress::Done => {
                let mut write = erasure.advance(&view);
                if erasure.stage() == Stage::Audit && erasure.order().audit {
                    write.transaction.then.push(audit::erase::record_of(&erasure));
                }
                write.into()
            }
        })
    }
}

impl Erase {
    /// Creates a sweep that uses `marks`, so that it also completes an erasure whose timestamp is in the future.
    pub fn with_marks(marks: AgeMarks) -> Self {
        Self { marks, ..Self::default() }
    }

    fn work(&mut self, context: &SweepContext<'_>, view: &View, erasure: &Erasure) -> Result<Progress> {
        match erasure.stage() {
            Stage::Documents => self.documents.step(view, erasure),
            Stage::Histories => history::erase(view, erasure.until(), |scope| erasure.retains(scope)),
            Stage::Versions => self.versions.step(context, view, erasure),
            Stage::Orphans => match self.cleanups.step(view, erasure)? {
                Progress::Done => self.orphans.step(context, view),
                progress => Ok(progress),
            },
            Stage::Topology if erasure.retains(topology::history::scope()) => Ok(Progress::Done),
            Stage::Topology => self.topology.step(view, erasure.until()),
            Stage::Messages => self.reclaim_contents(view),
            Stage::Audit if erasure.order().audit => {
                audit::erase::step(view, erasure, &self.marks.ages(view, context.wall_ms)?)
            }
            Stage::Audit => Ok(Progress::Done),
            Stage::Sessions | Stage::Files => Ok(Progress::Wait),
        }
    }

    /// Deletes the uploads and then the publications that no message needs any more.
    fn reclaim_contents(&mut self, view: &View) -> Result<Progress> {
        let step = match self.are_uploads_clean {
            false => self.messages.examine(view)?,
            true => self.publications.examine(view, view.revision())?,
        };
        Ok(match step {
            Step::Propose(guards, transaction) => Progress::Write(guards, transaction.then),
            Step::Rest(_) if std::mem::replace(&mut self.are_uploads_clean, true) => Progress::Done,
            Step::Rest(_) | Step::Next => Progress::More,
        })
    }
}
