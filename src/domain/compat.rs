//! Released functions and methods that have a successor with a better name or signature.
//!
//! Each forwards to its successor. The functions are re-exported at their released paths. Nothing in this crate calls them.

use std::sync::Arc;

use meshstore_api::{
    Error, Result,
    model::{
        Outcome, Refusal, ScopeId,
        audit::AuditFilter,
        filter::Filter,
        kv::Entry,
        mesh::{Condition, PageRequest},
        policy::Quota,
        registry::{
            Contract, ContractAction, ContractFilter, Defaults, Difference, Items, Part, Push, Pushed, Repository,
            Statistics,
        },
        session::Attempt,
        topology::RouteChange,
        transaction::{self as core, Compare},
    },
};
use meshstore_core::{
    Commit, View,
    pending::CommittedState,
    transaction_view::{Reads, SharedReads},
    view::Source,
};

use crate::{
    Meaning, Write, WriteResult,
    audit::{self, list::List},
    kv, lease,
    mesh::large::Assembly,
    policy::quota::{self, Usage},
    query::{Document, Field, filter::Matcher, value::Value},
    registry::{self, Stamp, odcs::Odcs},
    topology::{self, Draft, change::Ids},
    transaction::{self, Transaction},
    watch::Subscription,
};

impl Meaning {
    /// The released form of [`translate`](Self::translate).
    #[deprecated(note = "use `translate`")]
    pub fn of(self, outcome: Outcome, session: Option<u64>) -> Result<WriteResult> {
        self.translate(outcome, session)
    }
}

impl Matcher {
    /// The released form of [`compile`](Self::compile).
    #[deprecated(note = "use `compile`")]
    pub fn of(filter: &Filter) -> Result<Self> {
        Self::compile(filter)
    }
}

impl Field {
    /// The released form of [`value_in`](Self::value_in).
    #[deprecated(note = "use `value_in`")]
    pub fn of<'a>(&self, document: &Document<'a>) -> Option<Value<'a>> {
        self.value_in(document)
    }
}

impl Assembly {
    /// The released form of [`is_buffered`](Self::is_buffered).
    #[deprecated(note = "use `is_buffered`")]
    pub fn keeps(&self) -> bool {
        self.is_buffered()
    }
}

impl Stamp {
    /// The released form of [`from_parts`](Self::from_parts).
    #[deprecated(note = "use `from_parts`")]
    pub fn new((now_ms, random): (u64, u128), by: String) -> Self {
        Self::from_parts(now_ms, random, by)
    }
}

impl Subscription {
    /// The released form of [`definition_scope`](Self::definition_scope).
    #[deprecated(note = "use `definition_scope`")]
    pub fn home(&self) -> Option<ScopeId> {
        self.definition_scope()
    }

    /// The released form of [`resolve`](Self::resolve).
    #[deprecated(note = "use `resolve`")]
    pub fn stand(&mut self, view: &View) -> Result<()> {
        self.resolve(view)
    }

    /// The released form of [`resolve_before`](Self::resolve_before).
    #[deprecated(note = "use `resolve_before`")]
    pub fn stand_before(&mut self, view: &View, commit: &Commit) -> Result<bool> {
        self.resolve_before(view, commit)
    }
}

impl Transaction {
    /// The released form of [`memory_bytes`](Self::memory_bytes).
    #[deprecated(note = "use `memory_bytes`")]
    pub fn held_bytes(&self) -> usize {
        self.memory_bytes()
    }

    /// The released form of [`rebase`](Self::rebase).
    #[deprecated(note = "use `rebase`")]
    pub fn lay_over(&mut self, committed: &CommittedState<'_>, revision: u64) -> Result<()> {
        self.rebase(committed, revision)
    }

    /// The released form of [`view`](Self::view).
    #[deprecated(note = "use `view`")]
    pub fn show(&self, committed: Arc<dyn Source>, max_bytes: usize) -> (View, Option<SharedReads>) {
        self.view(committed, max_bytes)
    }

    /// The released form of [`add_reads`](Self::add_reads).
    #[deprecated(note = "use `add_reads`")]
    pub fn note(&mut self, reads: &mut Reads) {
        self.add_reads(reads);
    }

    /// The released form of [`earlier_outcome`](Self::earlier_outcome).
    #[deprecated(note = "use `earlier_outcome`")]
    pub fn answered(&mut self, attempt: Option<Attempt>) -> Option<Outcome> {
        self.earlier_outcome(attempt)
    }

    /// The released form of [`add_guard`](Self::add_guard).
    #[deprecated(note = "use `add_guard`")]
    pub fn rely(&mut self, compare: Compare) -> Result<()> {
        self.add_guard(compare)
    }

    /// The released form of [`stage`](Self::stage).
    #[deprecated(note = "use `stage`")]
    pub fn take(
        &mut self,
        committed: &CommittedState<'_>,
        (guards, transaction): (&[Compare], &core::Transaction),
        attempt: Option<Attempt>,
    ) -> Result<Outcome> {
        self.stage(committed, guards, transaction, attempt)
    }
}

/// [`quota::check_capacity`] with tuples of documents and bytes.
#[deprecated(note = "use `check_capacity`")]
pub fn check_room(quota: &Quota, service: &str, used: (u64, u64), added: (u64, u64)) -> Result<()> {
    let usage = |(documents, bytes)| Usage { documents, bytes };
    quota::check_capacity(quota, service, usage(used), usage(added))
}

/// [`transaction::describe_conflict`] with tuple parameters.
#[deprecated(note = "use `describe_conflict`")]
pub fn transaction_conflict(
    committed: &CommittedState<'_>,
    (view, principal): (&View, &str),
    guards: &[Compare],
    since: u64,
) -> Result<Option<String>> {
    transaction::describe_conflict(committed, view, principal, guards, since)
}

/// [`transaction::commit_error`] with tuple parameters.
#[deprecated(note = "use `commit_error`")]
pub fn transaction_refused((view, principal): (&View, &str), guards: &[Compare], refusal: &Refusal) -> Result<Error> {
    transaction::commit_error(view, principal, guards, refusal)
}

/// [`lease::create`] with tuple parameters.
#[deprecated(note = "use `create`")]
pub fn lease_grant(view: &View, principal: &str, (id, is_explicit_id): (u64, bool), ttl_ms: u64) -> Result<Write> {
    lease::create(view, principal, id, is_explicit_id, ttl_ms)
}

/// [`kv::read::get_entry`] with tuple parameters.
#[deprecated(note = "use `get_entry`")]
pub fn kv_get(view: &View, namespace: &str, key: &str, (attributes, as_of): (bool, Option<u64>)) -> Result<Entry> {
    kv::read::get_entry(view, namespace, key, attributes, as_of)
}

/// [`kv::write::update_attributes`] with tuple parameters.
#[deprecated(note = "use `update_attributes`")]
pub fn kv_set_attributes(
    view: &View,
    namespace: &str,
    name: &str,
    attributes: &str,
    (merge, if_revision): (bool, Option<u64>),
) -> Result<Write> {
    kv::write::update_attributes(view, namespace, name, attributes, merge, if_revision)
}

/// [`kv::write::restore_version`] with tuple parameters.
#[deprecated(note = "use `restore_version`")]
pub fn kv_restore(
    view: &View,
    principal: &str,
    (namespace, name): (&str, &str),
    (revision, condition): (u64, Option<Condition>),
) -> Result<Write> {
    kv::write::restore_version(view, principal, namespace, name, revision, condition)
}

/// [`audit::list::request`] with tuple parameters.
#[deprecated(note = "use `request`")]
pub fn audit_list(filter: AuditFilter, (page, newest_first): (&PageRequest, bool)) -> Result<List> {
    audit::list::request(filter, page, newest_first)
}

/// [`registry::action::apply`] with tuple parameters.
#[deprecated(note = "use `apply`")]
pub fn registry_act(
    view: &View,
    stamp: &Stamp,
    (id, action): (&str, &ContractAction),
) -> Result<(Option<Write>, Contract)> {
    registry::action::apply(view, stamp, id, action)
}

/// [`registry::contract::push_version`] with tuple parameters.
#[deprecated(note = "use `push_version`")]
pub fn registry_push(
    view: &View,
    stamp: &Stamp,
    (contract, options): (&Odcs, &Push),
) -> Result<(Option<Write>, Pushed)> {
    registry::contract::push_version(view, stamp, contract, options)
}

/// [`registry::contract::adopt_defaults`] with tuple parameters.
#[deprecated(note = "use `adopt_defaults`")]
pub fn registry_follow(view: &View, id: &str, (before, now): (Defaults, Defaults)) -> Result<(Option<Write>, ())> {
    registry::contract::adopt_defaults(view, id, before, now)
}

/// [`registry::entry::create_item`] with tuple parameters.
#[deprecated(note = "use `create_item`")]
pub fn registry_create_item(
    view: &View,
    stamp: &Stamp,
    (repository, json): (Repository, &str),
) -> Result<(Option<Write>, String)> {
    registry::entry::create_item(view, stamp, repository, json)
}

/// [`registry::entry::apply_action`] with tuple parameters.
#[deprecated(note = "use `apply_action`")]
pub fn registry_act_on_item(
    view: &View,
    stamp: &Stamp,
    (repository, id, action): (Repository, &str, &str),
) -> Result<(Option<Write>, String)> {
    registry::entry::apply_action(view, stamp, repository, id, action)
}

/// [`registry::entry::delete_item`] with tuple parameters.
#[deprecated(note = "use `delete_item`")]
pub fn registry_delete_item(view: &View, (repository, id): (Repository, &str)) -> Result<Write> {
    registry::entry::delete_item(view, repository, id)
}

/// [`registry::read::get_item`] with tuple parameters.
#[deprecated(note = "use `get_item`")]
pub fn registry_get(view: &View, (repository, id): (Repository, &str)) -> Result<String> {
    registry::read::get_item(view, repository, id)
}

/// [`registry::read::list_items`] with tuple parameters.
#[deprecated(note = "use `list_items`")]
pub fn registry_list(view: &View, repository: Repository, (filter, part): (&str, Part)) -> Result<Items> {
    registry::read::list_items(view, repository, filter, part)
}

/// [`registry::read::search_contracts`] with tuple parameters.
#[deprecated(note = "use `search_contracts`")]
pub fn registry_search(view: &View, words: &str, (filter, limit): (&ContractFilter, u32)) -> Result<Vec<String>> {
    registry::read::search_contracts(view, words, filter, limit)
}

/// [`registry::read::diff_versions`] with tuple parameters.
#[deprecated(note = "use `diff_versions`")]
pub fn registry_diff(view: &View, id: &str, (from, to): (&str, &str)) -> Result<Difference> {
    registry::read::diff_versions(view, id, from, to)
}

/// [`registry::read::validation_statistics`] with tuple parameters.
#[deprecated(note = "use `validation_statistics`")]
pub fn registry_statistics(view: &View, contract: &str, (days, now_ms): (u32, u64)) -> Result<Statistics> {
    registry::read::validation_statistics(view, contract, days, now_ms)
}

/// [`topology::change::create_route`] with tuple parameters.
#[deprecated(note = "use `create_route`")]
pub fn topology_add_route(
    draft: &mut Draft<'_>,
    ids: &mut dyn Ids,
    mesh_id: &str,
    (source, target): (&str, &str),
    change: RouteChange,
) -> Result<String> {
    topology::change::create_route(draft, ids, mesh_id, source, target, change)
}

/// [`topology::change::update_route`] with tuple parameters.
#[deprecated(note = "use `update_route`")]
pub fn topology_modify_route(
    draft: &mut Draft<'_>,
    mesh_id: &str,
    (source, target): (&str, &str),
    change: RouteChange,
) -> Result<()> {
    topology::change::update_route(draft, mesh_id, source, target, change)
}

/// [`topology::change::remove_route`] with tuple parameters.
#[deprecated(note = "use `remove_route`")]
pub fn topology_delete_route(draft: &mut Draft<'_>, mesh_id: &str, (source, target): (&str, &str)) -> Result<()> {
    topology::change::remove_route(draft, mesh_id, source, target)
}
