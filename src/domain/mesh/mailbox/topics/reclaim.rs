//! Deletes the publications that have no copies left. Copies are created only together with their publication, so no
//! new one can appear later.
//!
//! A pass reads all publications. So while many wait for their subscribers, the next begins only once the mail has changed in
//! proportion, or after a [long pause](rescan_pause_ms).

use meshstore_api::{
    Result,
    model::{
        Key,
        key::prefix_end,
        transaction::{Operation, Transaction},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext, rescan_pause_ms},
};

use crate::{
    list::successor,
    mesh::{
        mailbox::BATCH_BYTES,
        message::{
            self,
            record::{Body, MessageRecord, PUBLICATIONS},
        },
    },
};

/// The shortest pause between two passes, in milliseconds. A publication stays for at least this long, so that watchers see it.
const PAUSE_MS: u64 = 2_000;
/// A pass is due after one change per this many publications that are still in use. That bounds the garbage, and the reads per change.
const PUBLICATIONS_PER_CHANGE: u64 = 4;
/// How many publications a step examines.
const STEP_PUBLICATIONS: usize = 512;
/// How many are read at once.
const READ_BATCH: usize = 8;

/// Garbage collection of publications.
#[derive(Debug, Default)]
pub struct ReclaimPublications {
    /// The first key that was not examined yet.
    from: Vec<u8>,
    is_in_pass: bool,
    /// The revision at which the previous pass ended. Later publications stay.
    old_revision: u64,
    /// The revision of the last change to any message, as of the start of the last pass.
    last_change: u64,
    /// How many publications that pass kept only because they were recent.
    kept_recent: u64,
    /// How many publications with copies the last pass has seen.
    in_use: u64,
    /// When it began, and the numbers of messages and of publications at its end.
    began_at_ms: u64,
    messages: u64,
    publications: u64,
}

impl Sweep for ReclaimPublications {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let messages = (context.account)(message::TABLE.scope());
        let publications = (context.account)(PUBLICATIONS).count;
        if !self.is_in_pass {
            let is_settled = messages.last_revision == self.last_change && self.kept_recent == 0;
            let changes = self.messages.saturating_sub(messages.count) + publications.saturating_sub(self.publications);
            let is_due = changes + self.kept_recent >= self.in_use / PUBLICATIONS_PER_CHANGE
                || context.wall_ms.abs_diff(self.began_at_ms) >= rescan_pause_ms(self.in_use);
            if is_settled || !is_due || publications == 0 {
                return Ok(Step::Rest(PAUSE_MS));
            }
            self.last_change = messages.last_revision;
            self.began_at_ms = context.wall_ms;
            self.kept_recent = 0;
            self.in_use = 0;
            self.is_in_pass = true;
        }
        let view = (context.view)()?;
        let step = self.examine(&view, self.old_revision)?;
        if matches!(step, Step::Rest(_)) {
            self.is_in_pass = false;
            self.old_revision = view.revision();
            self.messages = messages.count;
            self.publications = publications;
        }
        Ok(step)
    }

    fn begin_anew(&mut self) {
        *self = Self::default();
    }
}

impl ReclaimPublications {
    /// Examines the next publications, and deletes the unused ones up to a revision. Returns `Step::Rest` after the last one.
    pub(crate) fn examine(&mut self, view: &View, until_revision: u64) -> Result<Step> {
        let first = self.from.clone();
        let mut deletions = Vec::new();
        let mut examined = 0;
        let mut bytes = 0;
        while examined < STEP_PUBLICATIONS && bytes < BATCH_BYTES {
            let publications = view.records(PUBLICATIONS, &self.from, None, READ_BATCH)?;
            if publications.is_empty() {
                break;
            }
            for (key, record) in publications {
                self.from = successor(&key.user_bytes());
                examined += 1;
                bytes += record.value.len();
                if record.mod_revision > until_revision {
                    self.kept_recent += 1;
                } else if has_copies(view, &key)? {
                    self.in_use += 1;
                } else {
                    deletions.push(Operation::Delete { key });
                }
            }
        }
        if examined == 0 {
            self.from.clear();
            return Ok(Step::Rest(PAUSE_MS));
        }
        if deletions.is_empty() {
            return Ok(Step::Next);
        }
        // The same range is examined again, since an erasure must not skip a deletion that has failed.
        self.from = first;
        Ok(Step::Propose(Vec::new(), Transaction::blind(deletions)))
    }
}

fn has_copies(view: &View, publication: &Key) -> Result<bool> {
    let Ok(id) = publication.user_bytes().as_ref().try_into() else { return Ok(false) };
    let mut start = super::id_text(u128::from_be_bytes(id)).into_bytes();
    let end = prefix_end(&start);
    // The id of a copy may have been reused by a message with content of its own, as happens when the copy is
    // forwarded.
    while let Some((key, record)) = view.records(message::TABLE.scope(), &start, end.as_deref(), 1)?.pop() {
        if matches!(MessageRecord::decode(view, &key, &record)?.body, Body::Published(_)) {
            return Ok(true);
        }
        start = successor(&key.user_bytes());
    }
    Ok(false)
}
