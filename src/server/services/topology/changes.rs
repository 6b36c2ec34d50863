//! Executes topology changes: decides on a view, proposes, and decides again if another change was applied first.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Error, Result,
    model::{
        Key, OperationResult, Outcome, ReadMode,
        document::Permission,
        features,
        policy::{Resource, Rule, Surface},
        topology::{Cause, Edit, ItemKind, KeepExisting, MeshChange, Note, Selector, Spec},
    },
    proto::{convert::read_header, v1},
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    mesh::mailbox::usage::Usage,
    presence,
    topology::{self, Draft, Rollback, applied::Report, change as rules, confirm, history},
};
use meshstore_node::Node;
use tokio::time::Instant;
use tonic::Response;

use super::{NewIds, RpcResult, Topology};
use crate::{
    execution::{self, Caller, Core, Decision, DependsOn, transactions::Target},
    middleware::call::{Call, write_response},
};

/// The interval between checks of which nodes have applied a revision. Reports arrive often, and each check reads all
/// of them.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long before its deadline a waiting call returns.
const RESPONSE_MARGIN: Duration = Duration::from_millis(100);

/// A requested change.
pub(super) struct Change<'a> {
    caller: Caller,
    pub(super) target: Target<'a, Node>,
    pub(super) note: Note,
}

impl Change<'_> {
    /// The view on which the change is decided: it shows every acknowledged write, or what the call's transaction sees.
    pub(super) async fn view(&self) -> Result<View> {
        Ok(self.target.read(ReadMode::Linearizable, None, self.caller.deadline).await?.0)
    }

    pub(super) fn deadline(&self) -> Instant {
        self.caller.deadline
    }

    /// Whether an item exists, and has another name than this.
    pub(super) async fn renames(&self, kind: ItemKind, id: &str, name: &str) -> Result<bool> {
        Ok(topology::read::get(&self.view().await?, "id", kind, id).is_ok_and(|item| item.value.name() != Some(name)))
    }

    /// Requires the permission to receive the mail for a name. Errors: `PermissionDenied`.
    pub(super) async fn require_mailbox(&mut self, name: &str) -> Result<()> {
        if let Some(permit) = self.caller.permit.take() {
            let needed = Rule { permission: Permission::Write, resource: Resource::one(Surface::Messages, name) };
            self.caller.permit = Some(permit.and(needed, self.caller.deadline).await?);
        }
        Ok(())
    }

    /// Whether the change waits for the commit of a transaction.
    pub(super) fn is_in_transaction(&self) -> bool {
        matches!(self.target, Target::Inside(_))
    }
}

/// The result of a change.
pub(super) struct Done {
    /// The revision that contains the change, or the current one if there was nothing to change. In a transaction, the revision
    /// that it reads.
    pub(super) revision: u64,
    changed: bool,
    /// Keys of the change's entries in the history, if the outcome has them.
    entries: Vec<Key>,
}

/// Whether an edit renames a node or a mesh.
fn renames_address_owner(edit: &Edit) -> bool {
    let (Some(before), Some(after)) = (&edit.before, &edit.after) else { return false };
    before.kind() != ItemKind::Region && before.name() != after.name()
}

impl Topology {
    pub(super) async fn begin_change(
        &self,
        call: Call,
        attempt: Option<v1::Attempt>,
        note: Option<v1::Note>,
    ) -> Result<Change<'_>> {
        let note = Note::from(note.unwrap_or_default());
        topology::check_note(&note)?;
        let note = topology::attribute(note, &call.principal);
        let target = call.enter(self.node.as_ref()).await?;
        Ok(Change { caller: call.caller(attempt)?, target, note })
    }

    /// Decides and proposes until the change has taken effect or fails.
    pub(super) async fn decide(
        &self,
        change: &Change<'_>,
        decide: impl Fn(&View, &Note) -> Result<Option<Write>>,
    ) -> Result<Done> {
        let Change { caller, target, note } = change;
        let _turn = match target {
            Target::Store(_) => tokio::time::timeout_at(caller.deadline, self.turn.lock()).await.ok(),
            // A transaction admits only one call at a time.
            Target::Inside(_) => None,
        };
        let done = loop {
            let too_large = Mutex::new(None);
            let decide = |view: &View| {
                let mut write = decide(view, note)?;
                write.iter_mut().for_each(crate::services::mailbox::sabotage::damage);
                if let Some(write) = &write
                    && presence::end_before(view, write)?.is_some()
                {
                    *too_large.lock().unwrap_or_else(PoisonError::into_inner) = Some(write.clone());
                    // The session does not remember an error of this kind, so the call can be decided again.
                    return Err(Error::Conflict("the topology".into()));
                }
                Ok(Decision { write, found: () })
            };
            let result = execution::change(target, caller.clone(), DependsOn::View, decide).await;
            match (result, too_large.into_inner().unwrap_or_else(PoisonError::into_inner)) {
                (Err(Error::Conflict(_)), Some(write)) => Box::pin(self.end_presences(change, write)).await?,
                (result, _) => break result?,
            }
        };
        let entries = done.outcome.as_ref().map(history_keys).unwrap_or_default();
        Ok(Done { revision: done.revision, changed: done.outcome.is_some(), entries })
    }

    /// If `write` removes too many nodes that are present, ends some of their presences first, in a transaction of its own.
    async fn end_presences(&self, change: &Change<'_>, write: Write) -> Result<()> {
        if change.is_in_transaction() {
            let text = "the change removes more nodes that are present than a transaction can: make it outside of one";
            return Err(Error::Refused(text.into()));
        }
        // It has the guards of `write`, which would fail again after a lost race. So it is proposed only once.
        let untried = Mutex::new(Some(write));
        let decide = |view: &View| {
            let ending = match untried.lock().unwrap_or_else(PoisonError::into_inner).take() {
                Some(write) => presence::end_before(view, &write)?,
                None => None,
            };
            Ok(Decision { write: ending, found: () })
        };
        execution::change(self.node.as_ref(), change.caller.for_step(), DependsOn::Guards, decide).await.map(drop)
    }

    /// Executes a change of individual items.
    pub(super) async fn edit(
        &self,
        change: &Change<'_>,
        edit: impl Fn(&mut Draft<'_>, &mut NewIds<'_>) -> Result<()>,
    ) -> Result<Done> {
        let decide = |view: &View, note: &Note| {
            let mailboxes = self.mailboxes(view);
            let mut draft = Draft::open_anyway(view)?.respecting(&mailboxes);
            edit(&mut draft, &mut NewIds(&self.node))?;
            draft.finish(note.clone(), Cause::Edit)
        };
        self.decide(change, decide).await
    }

    fn mailboxes<'a>(&'a self, view: &'a View) -> Usage<'a, impl Fn(&str) -> bool> {
        Usage { view, has_consumer: |mailbox: &str| self.node.watches().queues().has_had_consumer(mailbox.as_bytes()) }
    }

    /// The response to a dry run.
    fn plan_response(&self, view: &View, draft: &Draft<'_>, cause: &Cause) -> RpcResult<v1::ApplyResponse> {
        draft.check(cause)?;
        let edits = draft.edits()?.into_iter().map(Into::into).collect();
        Ok(Response::new(v1::ApplyResponse { revision: view.revision(), leader_id: self.node.id(), edits }))
    }

    /// Rolls a mesh back, or only reports the edits.
    pub(super) async fn roll_back(
        &self,
        change: &Change<'_>,
        rollback: &Rollback,
        dry_run: bool,
    ) -> RpcResult<v1::ApplyResponse> {
        if rollback.revision == 0 {
            return Err(Error::invalid("revision", "0", "is required: revision 0 would delete the mesh").into());
        }
        let cause = Cause::Rollback(rollback.revision);
        let view = change.view().await?;
        if dry_run {
            return self.plan_response(&view, &rollback.plan(&view)?.respecting(&self.mailboxes(&view)), &cause);
        }
        // An error is not returned yet: if an earlier attempt has succeeded, its outcome is the result.
        let edits = rollback.plan(&view).and_then(|draft| draft.edits()).unwrap_or_default();
        drop(view);
        if edits.iter().any(renames_address_owner) {
            self.node.require(features::LASTING_ADDRESSES, change.deadline()).await?;
        }
        let decide = |view: &View, note: &Note| {
            let mailboxes = self.mailboxes(view);
            rollback.plan(view)?.respecting(&mailboxes).finish(note.clone(), cause.clone())
        };
        let done = self.decide(change, decide).await?;
        self.applied_response(change, &done).await
    }

    pub(super) fn write_response(&self, done: &Done) -> Response<v1::WriteResponse> {
        write_response(&self.node, done.revision)
    }

    /// The response to a change that may affect many items.
    pub(super) async fn applied_response(&self, change: &Change<'_>, done: &Done) -> RpcResult<v1::ApplyResponse> {
        let edits = if done.changed { self.edits(change, done).await? } else { vec![] };
        let edits = edits.into_iter().map(Into::into).collect();
        Ok(Response::new(v1::ApplyResponse { revision: done.revision, leader_id: self.node.id(), edits }))
    }

    /// The edits that a change made.
    pub(super) async fn edits(&self, change: &Change<'_>, done: &Done) -> Result<Vec<Edit>> {
        let result_lost = |error| if done.changed { execution::result_lost(done.revision, &error) } else { error };
        self.read_edits(change, done).await.map_err(result_lost)
    }

    async fn read_edits(&self, change: &Change<'_>, done: &Done) -> Result<Vec<Edit>> {
        if change.is_in_transaction() {
            return history::uncommitted_edits(&change.view().await?, &done.entries);
        }
        let revision = done.revision;
        let (view, _) = self.node.read(ReadMode::AtLeast(revision), None, change.caller.deadline).await?;
        history::diff(&view, revision.saturating_sub(1), revision)
    }

    pub(super) async fn created_response(
        &self,
        kind: ItemKind,
        change: &Change<'_>,
        done: &Done,
    ) -> RpcResult<v1::CreatedResponse> {
        let id = created_id(&self.edits(change, done).await?, kind)?;
        Ok(Response::new(v1::CreatedResponse { revision: done.revision, leader_id: self.node.id(), id }))
    }

    /// Converts changed fields of a mesh, and hashes its join key.
    pub(super) async fn mesh_change(&self, change: &Change<'_>, fields: v1::MeshFields) -> Result<MeshChange> {
        let (fields, key) = fields.open()?;
        self.with_join_key_hash(change, fields, key).await
    }

    /// Whether `key` is the join key of the mesh with this name.
    pub(super) async fn is_current_join_key(&self, change: &Change<'_>, mesh: &str, key: Option<&str>) -> Result<bool> {
        let Some(key) = key else { return Ok(false) };
        let hash = match Draft::open_anyway(&change.view().await?)?.mesh_named(mesh)? {
            Some(mesh) => mesh.join_key_hash,
            None => None,
        };
        match hash {
            Some(hash) => {
                let checked = self.join_keys.verify(&self.node, change.caller.deadline, key.to_owned(), hash).await;
                match checked {
                    Ok(()) => Ok(true),
                    Err(Error::PermissionDenied(_)) => Ok(false),
                    Err(error) => Err(error),
                }
            }
            None => Ok(false),
        }
    }

    /// Checks a join key. Returns the hash that it was compared with, or `None` if the mesh requires no key.
    pub(super) async fn check_join_key(
        &self,
        change: &Change<'_>,
        mesh_id: &str,
        key: String,
    ) -> Result<Option<String>> {
        let hash = rules::join_key_hash(&Draft::open_anyway(&change.view().await?)?, mesh_id)?;
        if let Some(hash) = hash.clone() {
            self.join_keys.verify(&self.node, change.caller.deadline, key, hash).await?;
        }
        Ok(hash)
    }

    pub(super) async fn with_join_key_hash(
        &self,
        change: &Change<'_>,
        fields: MeshChange,
        key: Option<String>,
    ) -> Result<MeshChange> {
        let join_key_hash = match key {
            Some(key) => Some(self.join_keys.hash(&self.node, change.caller.deadline, key).await?),
            None => None,
        };
        Ok(MeshChange { join_key_hash, ..fields })
    }

    /// Makes a mesh match its specification, or only reports the edits. `key` is its join key.
    pub(super) async fn apply_spec(
        &self,
        change: &Change<'_>,
        mut spec: Spec,
        key: Option<String>,
        keep_existing: KeepExisting,
        confirm_within_ms: u64,
        dry_run: bool,
    ) -> RpcResult<v1::ApplyResponse> {
        // An unchanged join key is not hashed again: the new hash would look like a change, because of its salt.
        if !self.is_current_join_key(change, &spec.mesh, key.as_deref()).await? {
            spec.mesh_change = self.with_join_key_hash(change, spec.mesh_change, key).await?;
        }
        let cause = if confirm_within_ms == 0 {
            Cause::Apply
        } else {
            confirm::check_time(confirm_within_ms)?;
            if change.is_in_transaction() {
                let text = "a change that needs a confirmation cannot be part of a transaction";
                return Err(Error::Refused(text.into()).into());
            }
            Cause::ApplyUnconfirmed(confirm_within_ms)
        };
        if dry_run {
            let view = change.view().await?;
            let mailboxes = self.mailboxes(&view);
            let mut draft = Draft::open_anyway(&view)?.respecting(&mailboxes);
            topology::apply(&mut draft, &mut NewIds(&self.node), spec, keep_existing)?;
            return self.plan_response(&view, &draft, &cause);
        }
        let decide = |view: &View, note: &Note| {
            let mailboxes = self.mailboxes(view);
            let mut draft = Draft::open_anyway(view)?.respecting(&mailboxes);
            topology::apply(&mut draft, &mut NewIds(&self.node), spec.clone(), keep_existing)?;
            draft.finish(note.clone(), cause.clone())
        };
        let done = self.decide(change, decide).await?;
        self.applied_response(change, &done).await
    }

    /// Waits until the selected nodes have applied `revision` (0: the last change), or until the timeout, and reports their progress.
    pub(super) async fn await_applied(
        &self,
        call: &Call,
        selector: &Selector,
        revision: u64,
        timeout_ms: u64,
    ) -> RpcResult<v1::ShowAppliedResponse> {
        let latest = call.deadline.checked_sub(RESPONSE_MARGIN).unwrap_or(call.deadline);
        let requested = Instant::now() + Duration::from_millis(timeout_ms);
        let until = if timeout_ms == 0 { latest } else { requested.min(latest) };
        let mut target = Some(revision).filter(|revision| *revision > 0);
        let mut mode = ReadMode::Linearizable;
        loop {
            let response = self.applied_status(selector, target, mode, call.deadline).await?;
            let seen_revision = response.header.as_ref().map_or(0, |header| header.revision);
            if response.converged || Instant::now() >= until {
                call.check_permit()?;
                return Ok(Response::new(response));
            }
            target = Some(response.revision);
            mode = ReadMode::AtLeast(seen_revision);
            // After a timeout, the next round returns the state as it is.
            if let Ok(changed) = tokio::time::timeout_at(until, self.node.changed_since(seen_revision)).await {
                changed?;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Which revision each selected node has applied, compared with `target` or else the last change of the mesh.
    pub(super) async fn applied_status(
        &self,
        selector: &Selector,
        target: Option<u64>,
        mode: ReadMode,
        deadline: Instant,
    ) -> Result<v1::ShowAppliedResponse> {
        let (view, stamp) = self.node.read(mode, None, deadline).await?;
        let revision = match target {
            Some(revision) => revision,
            None => history::last_change_of(&view, &selector.mesh_id)?,
        };
        let reports = presence::convergence::reports(&view, selector)?;
        let converged = reports.iter().all(|report| report.applied.revision >= revision);
        let info =
            |report: Report| v1::AppliedInfo { failure: report.failure.map(Into::into), ..report.applied.into() };
        let nodes = reports.into_iter().map(info).collect();
        Ok(v1::ShowAppliedResponse { header: Some(read_header(stamp, self.node.id())), nodes, revision, converged })
    }
}

/// The keys of the history entries that a transaction has written.
fn history_keys(outcome: &Outcome) -> Vec<Key> {
    let Outcome::Applied { results, .. } = outcome else { return vec![] };
    let written = results.iter().filter_map(|result| match result {
        OperationResult::Put { key, .. } if history::is_entry(key) => Some(key.clone()),
        _ => None,
    });
    written.collect()
}

/// The id of the created item of a kind.
pub(super) fn created_id(edits: &[Edit], kind: ItemKind) -> Result<String> {
    let mut new_items = edits.iter().filter(|edit| edit.before.is_none()).filter_map(|edit| edit.after.as_ref());
    let id = new_items.find(|item| item.kind() == kind).map(|item| item.id().to_owned());
    id.ok_or_else(|| Error::Unexpected(format!("the change created no {}", kind.prefix())))
}
