//! Deletes documents whose retention (TTL) is over, and archives them first if that is configured. The leader does this.
//!
//! A *pass* goes through a collection in batches. For each batch the archive is written first, and is durable before
//! the first document is deleted. A document is deleted only if it has not changed since it was archived. So after a
//! crash or a race at any point, a document is in its collection, or in an archive, or in both; then the next pass
//! archives it again. An archive is removed again if it is certain that none of its documents was deleted.
//!
//! Documents that refer to a deleted one may be deleted with it (a cascade). Such a deletion is guarded by the last
//! change to each of their collections, because a newly inserted referring document has no existing record that could
//! be guarded.
//!
//! *Why this is not a sweep*: a sweep must not wait for a disk or an object store. *Why there is no index by age*: every write
//! would pay for it. Instead the leader remembers which [`stretches`] of a collection have nothing due for a while, and skips
//! them. It also remembers when the next pass is due: after a hundredth of the retention, a day at most, and later if a pass
//! takes long, so that this uses only a small part of a CPU.

mod stretches;

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{
        Outcome,
        audit::{Entry, Rules, is_operation},
        insight::{DocumentRetention, RetentionStatus},
    },
    redact,
};
use meshstore_core::sweep::Step;
use meshstore_domain::{
    Write,
    ages::AgeMarks,
    documents::retention::{
        Policy,
        expiry::{ExpiredDocument, MAX_BATCH, ScanResult, delete, scan},
        {self},
    },
    refusal,
};
use meshstore_node::{Job, Node, Request};
use tokio::time::Instant;

use self::stretches::Stretches;
use super::Archives;

/// How often a leader checks whether a pass is due.
const CHECK_INTERVAL_MS: u64 = 1_000;
/// How long one proposal may take.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest and the longest pause between two passes through a collection.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(86_400);
/// The pause after a pass that has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);
/// The pause is at least this many times as long as the search for documents took.
const PAUSE_FACTOR: u32 = 20;
/// A batch is flushed once it reaches this many documents or bytes. A batch is in memory as a whole.
const BATCH_DOCUMENTS: usize = 20_000;
const BATCH_BYTES: usize = 32 << 20;
/// The name of such a deletion in the audit trail.
const OPERATION: &str = "retention";
const _: () = assert!(is_operation(OPERATION));
/// How often the deletion of one document may lose a race before the pass gives up.
const MAX_RACES: u32 = 50;

/// The leader's job that archives and deletes expired documents.
pub struct DocumentExpiry {
    /// `None` if no archive location is configured.
    pub archives: Option<Archives>,
    /// Whether these deletions are written to the audit trail.
    pub audited: Rules,
}

/// The state that the leader keeps for a collection between passes.
struct CollectionState {
    /// The collection's retention at the time of the last pass.
    retention: DocumentRetention,
    /// The revision of its declaration at that time.
    collection_revision: u64,
    /// When the next pass is due.
    next_pass: Instant,
    stretches: Stretches,
}

/// A running [`DocumentExpiry`].
struct ExpiryJob {
    expiry: DocumentExpiry,
    marks: AgeMarks,
    /// By the name of the collection.
    states: HashMap<String, CollectionState>,
    /// The wall time of the last step.
    wall_ms: u64,
}

impl Job for ExpiryJob {
    async fn step(&mut self, node: &Node) -> Result<Step> {
        let now_ms = node.earliest_wall_ms();
        // The remembered quiet stretches are invalid once the clock has been set back.
        let is_set_back = now_ms < std::mem::replace(&mut self.wall_ms, now_ms);
        if now_ms == 0 || is_set_back {
            self.begin_anew();
        } else {
            self.expiry.run_due(node, &self.marks, &mut self.states).await?;
        }
        Ok(Step::Rest(CHECK_INTERVAL_MS))
    }

    fn begin_anew(&mut self) {
        self.states.clear();
    }
}

impl DocumentExpiry {
    /// The job that runs the passes that are due.
    pub fn into_job(self, node: &Node) -> impl Job + use<> {
        ExpiryJob { expiry: self, marks: start_age_marks(node), states: HashMap::new(), wall_ms: 0 }
    }

    /// Runs the passes that are due. `states` is keyed by collection name.
    async fn run_due(
        &self,
        node: &Node,
        marks: &AgeMarks,
        states: &mut HashMap<String, CollectionState>,
    ) -> Result<()> {
        let (_, accounts) = crate::execution::blocking(|| node.accounts(&[retention::SCOPE]));
        if accounts.iter().flatten().all(|account| account.count == 0) {
            states.clear();
            return Ok(());
        }
        let policies = retention::all(&node.local_view()?)?;
        states.retain(|name, _| policies.iter().any(|policy| policy.retained.collection == *name));
        for policy in policies {
            let RetentionStatus { collection, retention, .. } = policy.retained.clone();
            let collection_revision = policy.collection_revision(&node.local_view()?)?;
            let previous = states.get(&collection);
            let previous = previous.filter(|previous| {
                previous.retention == retention && previous.collection_revision == collection_revision
            });
            if previous.is_some_and(|previous| previous.next_pass > Instant::now()) {
                continue;
            }
            let stretches = previous.map(|previous| previous.stretches.clone()).unwrap_or_default();
            let (pause, stretches) = self.pass(node, marks, policy, stretches).await.unwrap_or_else(|error| {
                tracing::debug!(
                    collection,
                    error = redact::error(&error),
                    "deleting expired documents failed; trying again later"
                );
                (FAILURE_PAUSE, Stretches::default())
            });
            let next_pass = Instant::now() + pause;
            states.insert(collection, CollectionState { retention, collection_revision, next_pass, stretches });
        }
        Ok(())
    }

    /// Runs a pass through a collection, skipping its quiet stretches. Returns the pause until the next pass, and the
    /// updated stretches.
    async fn pass(
        &self,
        node: &Node,
        marks: &AgeMarks,
        policy: Policy,
        stretches: Stretches,
    ) -> Result<(Duration, Stretches)> {
        let before = policy.retained.clone();
        let mut pass =
            Pass { expiry: self, node, marks, findings: Findings::default(), batch: vec![], bytes: 0, policy };
        let result = pass.run(stretches).await;
        let Findings { held, held_by, undated, deleted, scan_time } = pass.findings;
        let (problem, stretches) = match result {
            Ok(stretches) => (String::new(), stretches),
            Err(PassError::Problem(problem)) => (problem, Stretches::default()),
            Err(PassError::Transient(error)) => return Err(error),
        };
        if !problem.is_empty() && problem != before.problem {
            tracing::warn!(collection = before.collection, problem, "expired documents cannot be deleted");
        }
        let pause = match (problem.is_empty(), deleted > 0 && held > 0) {
            (false, _) => FAILURE_PAUSE,
            // Documents that could not be deleted, because others referred to them, may be deletable now.
            (true, true) => MIN_PAUSE,
            (true, false) => Duration::from_millis(before.retention.after_ms / 100).clamp(MIN_PAUSE, MAX_PAUSE),
        };
        record_findings(
            node,
            match problem.is_empty() {
                true => RetentionStatus { held, held_by, undated, problem, ..before },
                // A pass that has ended early has not counted everything.
                false => RetentionStatus { problem, ..before },
            },
        )
        .await?;
        Ok((pause.max(scan_time * PAUSE_FACTOR), stretches))
    }
}

/// Starts the sweep that stores age marks, which jobs that delete by age use for timestamps in the future.
pub(crate) fn start_age_marks(node: &Node) -> AgeMarks {
    let log_clock = node.clone();
    let marks = AgeMarks::new(move || log_clock.log_time_ms());
    node.spawn_sweep("marks for timestamps in the future", marks.clone());
    marks
}

/// The findings of a pass.
#[derive(Default)]
struct Findings {
    /// How many expired documents could not be deleted, and one reason why.
    held: u64,
    held_by: String,
    /// How many documents lack the date from which the retention counts.
    undated: u64,
    deleted: u64,
    /// How long the search for documents took.
    scan_time: Duration,
}

/// A pass through a collection.
struct Pass<'p> {
    expiry: &'p DocumentExpiry,
    node: &'p Node,
    marks: &'p AgeMarks,
    policy: Policy,
    findings: Findings,
    /// The documents to archive and delete next, and their size.
    batch: Vec<ExpiredDocument>,
    bytes: usize,
}

impl Pass<'_> {
    /// Deletes what is due, in all stretches that are not quiet.
    async fn run(&mut self, stretches: Stretches) -> Result<Stretches, PassError> {
        let mut new_stretches = Stretches::none();
        let mut after_id = Bytes::new();
        for stretch in stretches.into_iter() {
            let until = stretch.until.clone();
            if stretch.quiet_until_ms > self.node.earliest_wall_ms() {
                new_stretches.push(stretch);
            } else {
                loop {
                    let mut part = self.scan_next(after_id, until.clone()).await?;
                    new_stretches.push_scanned(&part, until.as_ref());
                    self.bytes += part.due.iter().map(|document| document.bytes).sum::<usize>();
                    self.batch.append(&mut part.due);
                    if self.batch.len() >= BATCH_DOCUMENTS || self.bytes >= BATCH_BYTES {
                        self.flush_batch().await?;
                    }
                    let Some(next) = part.behind else { break };
                    after_id = next;
                }
            }
            after_id = until.unwrap_or_default();
        }
        self.flush_batch().await?;
        Ok(new_stretches)
    }

    /// Examines the next documents.
    async fn scan_next(&mut self, after_id: Bytes, until: Option<Bytes>) -> Result<ScanResult> {
        let view = self.node.local_view()?;
        let ages = self.marks.ages(&view, self.node.earliest_wall_ms())?;
        let policy = self.policy.clone();
        let timed_scan = move || {
            let began = Instant::now();
            (scan(&view, &policy, &after_id, until.as_deref(), &ages), began.elapsed())
        };
        let (part, scan_time) = self.node.run_blocking("retention of documents", timed_scan).await?;
        let part = part?.ok_or_else(retention_changed)?;
        self.findings.scan_time += scan_time;
        self.findings.held += part.held;
        self.findings.undated += part.undated;
        if !part.held_by.is_empty() {
            self.findings.held_by.clone_from(&part.held_by);
        }
        Ok(part)
    }

    /// Archives the batch, if that is configured, and deletes it.
    async fn flush_batch(&mut self) -> Result<(), PassError> {
        let due = std::mem::take(&mut self.batch);
        self.bytes = 0;
        if due.is_empty() {
            return Ok(());
        }
        let cluster = format!("{:08x}", self.node.status(false).cluster.unwrap_or_default() >> 96);
        let archived = match (&self.expiry.archives, self.policy.retained.retention.archive) {
            (_, false) => None,
            (Some(archives), true) => Some((archives, self.archive(archives, &cluster, &due).await?)),
            (None, true) => {
                let problem = "cluster.toml has no [backup] any more that says where archives are kept";
                return Err(PassError::Problem(problem.into()));
            }
        };
        let before = self.findings.deleted;
        let deleted = self.delete(&due).await;
        // A proposal without a response may have been applied.
        let deleted_nothing = self.findings.deleted == before && !matches!(deleted, Err(PassError::Transient(_)));
        if let Some((archives, written)) = archived
            && deleted_nothing
        {
            archives.remove(&cluster, &written).await;
        }
        deleted
    }

    async fn archive(
        &self,
        archives: &Archives,
        cluster: &str,
        due: &[ExpiredDocument],
    ) -> Result<Vec<(String, String)>, PassError> {
        // A document that is deleted in cascade with several others is archived once.
        let by_key: BTreeMap<_, _> = due.iter().flat_map(|document| &document.going).collect();
        let mut documents: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for document in by_key.into_values() {
            documents.entry(document.collection.clone()).or_default().push(document.json.clone());
        }
        let (now_ms, random) = self.node.id_parts();
        let written = archives.create(cluster, now_ms, random, documents).await;
        written.map_err(|fault| PassError::Problem(format!("node {} cannot archive them: {fault}", self.node.id())))
    }

    /// Deletes documents that have not changed since they were read.
    async fn delete(&mut self, due: &[ExpiredDocument]) -> Result<(), PassError> {
        let mut rest = due;
        let mut batch_limit = MAX_BATCH;
        let mut races = 0;
        let before = self.findings.deleted;
        while !rest.is_empty() {
            let view = self.node.local_view()?;
            let mut deletion = delete(&view, &self.policy, rest, batch_limit)?.ok_or_else(retention_changed)?;
            if let Some(write) = deletion.write.take() {
                match self.propose(write).await? {
                    DeleteOutcome::Applied => {
                        self.findings.deleted += deletion.deleted;
                        batch_limit = (batch_limit * 2).min(MAX_BATCH);
                        races = 0;
                    }
                    // The fewer documents are deleted at once, the less likely a conflict is.
                    _ if batch_limit > 1 => {
                        batch_limit /= 2;
                        continue;
                    }
                    _ if races < MAX_RACES => {
                        races += 1;
                        continue;
                    }
                    DeleteOutcome::Refused(reason) => deletion.held_by = reason,
                    DeleteOutcome::Raced => {
                        let problem = "the collections that the deletion cascades to are written continuously";
                        return Err(PassError::Problem(problem.into()));
                    }
                }
            }
            if !deletion.held_by.is_empty() {
                self.findings.held += 1;
                self.findings.held_by = deletion.held_by;
            }
            rest = rest.get(deletion.taken.max(1)..).unwrap_or_default();
        }
        let collection = &self.policy.retained.collection;
        let deleted = self.findings.deleted - before;
        if deleted > 0 {
            tracing::info!(collection, deleted, "deleted expired documents");
        }
        Ok(())
    }

    async fn propose(&self, write: Write) -> Result<DeleteOutcome> {
        let collection = &self.policy.retained.collection;
        let write = match self.expiry.audited.on {
            true => write.audited(&Entry {
                service: collection.split('.').next().unwrap_or_default().into(),
                principal: format!("node/{}", self.node.id()),
                operation: OPERATION.into(),
                collection: collection.clone(),
                ..Entry::default()
            }),
            false => write,
        };
        let request = Request::own(write.guards, write.transaction);
        match self.node.propose(request, Instant::now() + PROPOSAL_TIMEOUT).await? {
            Outcome::Applied { .. } => Ok(DeleteOutcome::Applied),
            Outcome::Raced => Ok(DeleteOutcome::Raced),
            Outcome::Refused { refusal, .. } => Ok(DeleteOutcome::Refused(refusal::describe(&refusal))),
            outcome => Err(Error::Unexpected(format!("{outcome:?}"))),
        }
    }
}

/// The result of a proposed deletion.
enum DeleteOutcome {
    Applied,
    /// Something has changed since the documents were read.
    Raced,
    /// A new document refers to one of them, which the next search will see; or the core refuses the deletion.
    Refused(String),
}

/// Records the findings of a pass, if they are new.
async fn record_findings(node: &Node, findings: RetentionStatus) -> Result<()> {
    let view = node.local_view()?;
    let Some(policy) = retention::find(&view, &findings.collection)? else { return Ok(()) };
    if policy.retained.retention != findings.retention {
        return Ok(());
    }
    let RetentionStatus { deleted, archived, .. } = policy.retained;
    let Some(write) = policy.record_findings(&view, RetentionStatus { deleted, archived, ..findings })? else {
        return Ok(());
    };
    let request = Request::own(write.guards, write.transaction);
    node.propose(request, Instant::now() + PROPOSAL_TIMEOUT).await.map(drop)
}

/// Why a pass has ended early.
enum PassError {
    /// It needs an operator, and is shown with the collection's retention.
    Problem(String),
    /// It may resolve itself, and the pass is repeated later.
    Transient(Error),
}

impl From<Error> for PassError {
    fn from(error: Error) -> Self {
        Self::Transient(error)
    }
}

/// The error if the collection's retention has changed in the meantime.
fn retention_changed() -> Error {
    Error::Conflict("how long documents are kept".into())
}
