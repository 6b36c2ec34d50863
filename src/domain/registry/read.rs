//! Queries of the registry: single items, lists with totals, searches, differences, statistics.
//!
//! The collections are created by the first write. Until then lists are empty, and items are not found.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result,
    model::{
        document::{Document, DocumentQuery},
        json::parsed,
        kind,
        query::SortField,
        registry::{
            ApprovalFilter, ApprovalRequest, Comment, CommentFilter, Contract, ContractFilter, ContractHit,
            ContractVersion, Difference, Issue, IssueFilter, Items, Part, Repository, Run, RunFilter, SchemaEntry,
            SchemaFilter, Statistics, ValidationFilter, ValidationRecord,
        },
    },
};
use meshstore_core::View;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};

use super::{
    SERVICE, compare,
    exact::written,
    missing,
    store::{ORDER, UNIQUE_NAME, read},
    version::version_id,
};
use crate::documents::{access::Actor, read as documents};

/// Max items on a page.
const MAX_LIMIT: u32 = 100;
/// The longest period for statistics, in days.
const MAX_DAYS: u32 = 365;
const DAY_MS: u64 = 86_400_000;
/// How many documents are read at once when all are needed.
const READ_BATCH: u32 = 1_000;

/// Builds a filter.
#[derive(Default)]
struct FilterBuilder(Map<String, Value>);

impl FilterBuilder {
    fn equals<T: Serialize>(mut self, field: &str, value: &Option<T>) -> Self {
        if let Some(value) = value.as_ref().and_then(|value| serde_json::to_value(value).ok()) {
            self.0.insert(field.into(), value);
        }
        self
    }

    /// The field must be in this range, both ends included.
    fn between(mut self, field: &str, from: Option<u64>, to: Option<u64>) -> Self {
        let bounds = [("$gte", from), ("$lte", to)];
        let bounds: Map<String, Value> =
            bounds.into_iter().filter_map(|(bound, at)| Some((bound.to_owned(), at?.into()))).collect();
        if !bounds.is_empty() {
            self.0.insert(field.into(), bounds.into());
        }
        self
    }

    /// One of the fields must contain this text, in any letter case.
    fn contains_text(mut self, fields: &[&str], text: &Option<String>) -> Self {
        if let Some(text) = text {
            let pattern = format!("(?i){}", regex::escape(text));
            let any = fields.iter().map(|field| json!({ *field: { "$regex": pattern } }));
            let all = self.0.entry("$and").or_insert_with(|| json!([]));
            if let Some(all) = all.as_array_mut() {
                all.push(json!({ "$or": any.collect::<Vec<_>>() }));
            }
        }
        self
    }

    fn text(&self) -> String {
        Value::Object(self.0.clone()).to_string()
    }
}

/// The filter, projection and order of a list.
struct ListOptions {
    filter: FilterBuilder,
    /// Members that are left out of each item.
    exclude: Vec<String>,
    /// Whether the oldest items come first.
    is_ascending: bool,
}

impl From<FilterBuilder> for ListOptions {
    fn from(filter: FilterBuilder) -> Self {
        Self { filter, exclude: vec![], is_ascending: false }
    }
}

/// Replaces the error for a missing collection by an empty result.
fn or_empty<T: Default>(found: Result<T>) -> Result<T> {
    match found {
        Err(Error::NotFound { kind: kind::COLLECTION, .. }) => Ok(T::default()),
        found => found,
    }
}

fn find(view: &View, repository: Repository, query: &DocumentQuery) -> Result<Vec<Document>> {
    let search = documents::search(&Actor::internal(SERVICE), repository.name(), query)?;
    or_empty(search.read(view).map(|found| found.documents))
}

/// The id of the contract that occupies a name.
pub(super) fn find_by_name(view: &View, name: &str) -> Result<Option<String>> {
    // The index is partial: it contains only contracts that have a unique name, and is used only if the filter requires
    // one.
    let filter = json!({ UNIQUE_NAME: { "$exists": true }, "$and": [{ UNIQUE_NAME: name }] }).to_string();
    let query = DocumentQuery { filter, include: vec!["id".into()], ..DocumentQuery::default() };
    let found = find(view, Repository::Contracts, &query)?;
    Ok(found.into_iter().next().map(|document| document.id))
}

/// Whether an approval request that may be for the current version of a contract is pending.
pub(super) fn has_pending_request(view: &View, contract: &Contract) -> Result<bool> {
    let versions = json!({ "$in": [contract.version, null] });
    let filter = json!({ "contract_id": contract.id, "status": "pending", "contract_version": versions }).to_string();
    let query = DocumentQuery { filter, include: vec!["id".into()], limit: Some(1), ..DocumentQuery::default() };
    Ok(!find(view, Repository::Approvals, &query)?.is_empty())
}

/// Reads an item as JSON. The id of a version is that of its contract, `@`, and the version.
///
/// Errors: `NotFound`; `InvalidArgument`.
pub fn get_item(view: &View, repository: Repository, id: &str) -> Result<String> {
    match repository {
        Repository::Contracts => json_of::<Contract>(view, repository, id),
        Repository::Versions => json_of::<ContractVersion>(view, repository, id),
        Repository::Schemas => json_of::<SchemaEntry>(view, repository, id),
        Repository::Validations => json_of::<ValidationRecord>(view, repository, id),
        Repository::Runs => json_of::<Run>(view, repository, id),
        Repository::Issues => json_of::<Issue>(view, repository, id),
        Repository::Comments => json_of::<Comment>(view, repository, id),
        Repository::Approvals => json_of::<ApprovalRequest>(view, repository, id),
    }
}

fn item<T: DeserializeOwned>(view: &View, repository: Repository, id: &str) -> Result<T> {
    match documents::get_document(view, &Actor::internal(SERVICE), repository.name(), id, &[], &[]) {
        Ok(document) => read(&document.json),
        Err(Error::NotFound { .. }) => Err(missing(repository, id)),
        Err(error) => Err(error),
    }
}

fn json_of<T: Serialize + DeserializeOwned>(view: &View, repository: Repository, id: &str) -> Result<String> {
    written(&item::<T>(view, repository, id)?)
}

fn list_of<T: Serialize + DeserializeOwned>(
    view: &View,
    repository: Repository,
    options: ListOptions,
    part: Part,
) -> Result<Items> {
    if !(1..=MAX_LIMIT).contains(&part.limit) {
        return Err(Error::invalid("limit", part.limit.to_string(), format!("must be 1 to {MAX_LIMIT}")));
    }
    let ListOptions { filter, exclude, is_ascending } = options;
    let filter = filter.text();
    let total = or_empty(documents::count_documents(view, &Actor::internal(SERVICE), repository.name(), &filter))?;
    let query = DocumentQuery {
        filter,
        exclude,
        sort: vec![SortField { field: ORDER.into(), descending: !is_ascending }],
        limit: Some(part.limit),
        skip: part.offset,
        ..DocumentQuery::default()
    };
    let found = find(view, repository, &query)?;
    let items = found.iter().map(|document| written(&read::<T>(&document.json)?)).collect::<Result<_>>()?;
    Ok(Items { items, total })
}

/// Reads a part of a list and its total length, newest items first (comments: oldest first). Contracts come without
/// their schemas, versions without the contract. `filter` is the repository's filter, as JSON.
///
/// Errors: `InvalidArgument`.
pub fn list_items(view: &View, repository: Repository, filter: &str, part: Part) -> Result<Items> {
    let field = "filter";
    match repository {
        Repository::Contracts => {
            let filter = contract_conditions(view, &parsed(field, filter)?)?;
            let options =
                ListOptions { exclude: vec!["document.schema".into(), "_written.dataset".into()], ..filter.into() };
            list_of::<Contract>(view, repository, options, part)
        }
        Repository::Versions => {
            #[derive(Deserialize)]
            #[serde(deny_unknown_fields)]
            struct OfContract {
                contract_id: String,
            }
            let OfContract { contract_id } = parsed(field, filter)?;
            let filter = FilterBuilder::default().equals("contract_id", &Some(contract_id));
            let options = ListOptions { exclude: vec!["document".into()], ..filter.into() };
            list_of::<ContractVersion>(view, repository, options, part)
        }
        Repository::Schemas => {
            let filter: SchemaFilter = parsed(field, filter)?;
            let conditions = FilterBuilder::default()
                .contains_text(&["name"], &filter.name)
                .contains_text(&["physical_name"], &filter.physical_name);
            let conditions = conditions.equals("field_names", &filter.field_name).equals("has_pii", &filter.has_pii);
            list_of::<SchemaEntry>(view, repository, conditions.equals("contract_id", &filter.contract_id).into(), part)
        }
        Repository::Validations => {
            let filter: ValidationFilter = parsed(field, filter)?;
            let conditions = FilterBuilder::default()
                .equals("contract_id", &filter.contract_id)
                .equals("schema_name", &filter.schema_name);
            let conditions = conditions.equals("run_id", &filter.run_id).equals("passed", &filter.passed);
            let conditions = conditions.between("recorded_at_ms", filter.from_ms, filter.to_ms);
            list_of::<ValidationRecord>(view, repository, conditions.into(), part)
        }
        Repository::Runs => {
            let filter: RunFilter = parsed(field, filter)?;
            let conditions =
                FilterBuilder::default().equals("contract_id", &filter.contract_id).equals("status", &filter.status);
            let conditions = conditions.between("created_at_ms", filter.from_ms, filter.to_ms);
            list_of::<Run>(view, repository, conditions.into(), part)
        }
        Repository::Issues => {
            list_of::<Issue>(view, repository, issue_conditions(&parsed(field, filter)?).into(), part)
        }
        Repository::Comments => {
            let CommentFilter { contract_id, thread_id } = parsed(field, filter)?;
            if contract_id.is_none() {
                return Err(Error::invalid(
                    "filter.contract_id",
                    "",
                    "is required: name the contract whose comments you want",
                ));
            }
            let conditions =
                FilterBuilder::default().equals("contract_id", &contract_id).equals("thread_id", &thread_id);
            list_of::<Comment>(view, repository, ListOptions { is_ascending: true, ..conditions.into() }, part)
        }
        Repository::Approvals => {
            let ApprovalFilter { contract_id, status, approver } = parsed(field, filter)?;
            let conditions = FilterBuilder::default().equals("contract_id", &contract_id).equals("status", &status);
            list_of::<ApprovalRequest>(view, repository, conditions.equals("approvers", &approver).into(), part)
        }
    }
}

fn issue_conditions(filter: &IssueFilter) -> FilterBuilder {
    let conditions =
        FilterBuilder::default().equals("contract_id", &filter.contract_id).equals("run_id", &filter.run_id);
    let conditions = conditions
        .equals("status", &filter.status)
        .equals("severity", &filter.severity)
        .equals("category", &filter.category);
    let conditions =
        conditions.equals("assigned_user", &filter.assigned_user).equals("assigned_team", &filter.assigned_team);
    let conditions = conditions.contains_text(&["title", "description"], &filter.search);
    conditions.between("detected_at_ms", filter.from_ms, filter.to_ms)
}

fn contract_conditions(view: &View, filter: &ContractFilter) -> Result<FilterBuilder> {
    let conditions = FilterBuilder::default().equals("status", &filter.status).equals("owner", &filter.owner);
    let mut conditions = conditions.equals("document.schema.name", &filter.schema_name);
    if let Some(has_pii) = filter.has_pii {
        let name = Repository::Schemas.name();
        let ids = or_empty(documents::distinct_values(
            view,
            &Actor::internal(SERVICE),
            name,
            "contract_id",
            r#"{"has_pii":true}"#,
        ))?;
        let ids: Vec<Value> = ids.iter().filter_map(|id| serde_json::from_str(id).ok()).collect();
        let operator = if has_pii { "$in" } else { "$nin" };
        conditions.0.insert("id".into(), json!({ operator: ids }));
    }
    Ok(conditions)
}

/// Full-text search for contracts, best matches first. A contract must contain one of the words in any of its forms. Quotes make
/// a phrase, and a minus excludes a word.
///
/// Errors: `InvalidArgument`.
pub fn search_contracts(view: &View, words: &str, filter: &ContractFilter, limit: u32) -> Result<Vec<String>> {
    if !(1..=MAX_LIMIT).contains(&limit) {
        return Err(Error::invalid("limit", limit.to_string(), format!("must be 1 to {MAX_LIMIT}")));
    }
    let mut conditions = contract_conditions(view, filter)?;
    conditions.0.insert("$text".into(), json!({ "$search": words }));
    let include = ["id", "name", "version", "status"].map(str::to_owned).to_vec();
    let query = DocumentQuery { filter: conditions.text(), include, limit: Some(limit), ..DocumentQuery::default() };
    let hit = |document: &Document| {
        let Contract { id, name, version, status, .. } = read(&document.json)?;
        let score = document.score_millionths as f64 / 1e6;
        written(&ContractHit { contract_id: id, contract_name: name, version, status, score })
    };
    let found = find(view, Repository::Contracts, &query).map_err(|error| match error {
        Error::InvalidArgument { field, value, rule } if field.starts_with("filter.$text") => {
            Error::InvalidArgument { field: "words".into(), value, rule }
        }
        error => error,
    });
    found?.iter().map(hit).collect()
}

/// The difference between two versions of a contract. An empty name stands for the current version.
///
/// Errors: `NotFound` for the contract or a version.
pub fn diff_versions(view: &View, id: &str, from: &str, to: &str) -> Result<Difference> {
    let contract: Contract = item(view, Repository::Contracts, id)?;
    let version = |name: &str| {
        let name = if name.is_empty() { &contract.version } else { name };
        item::<ContractVersion>(view, Repository::Versions, &version_id(id, name))
    };
    let from = version(from)?;
    let to = version(to)?;

    Ok(compare::difference(&from.version, &from.document, &to.version, &to.document, contract.compatibility))
}

/// Statistics on the validations of a contract, since midnight (UTC) `days` days ago.
///
/// Errors: `InvalidArgument`.
pub fn validation_statistics(view: &View, contract: &str, days: u32, now_ms: u64) -> Result<Statistics> {
    if !(1..=MAX_DAYS).contains(&days) {
        return Err(Error::invalid("days", days.to_string(), format!("must be 1 to {MAX_DAYS}")));
    }
    let midnight = now_ms - now_ms % DAY_MS;
    let since = midnight.saturating_sub(u64::from(days) * DAY_MS);
    let filter =
        FilterBuilder::default().equals("contract_id", &Some(contract)).between("recorded_at_ms", Some(since), None);
    let mut totals = Statistics { contract_id: contract.into(), period_days: days, ..Statistics::default() };
    let mut timed_runs = 0u32;
    let mut duration_ms = 0.0;
    for_each(view, Repository::Validations, &filter.text(), |_, record: ValidationRecord| {
        totals.total_runs += 1;
        totals.passed_runs += u64::from(record.passed);
        totals.total_rows = totals.total_rows.saturating_add(record.row_count);
        totals.total_errors = totals.total_errors.saturating_add(record.error_count);
        if let Some(took_ms) = record.duration_ms {
            timed_runs += 1;
            duration_ms += took_ms;
        }
    })?;
    totals.failed_runs = totals.total_runs - totals.passed_runs;
    if totals.total_runs > 0 {
        totals.pass_rate = totals.passed_runs as f64 / totals.total_runs as f64;
    }
    if timed_runs > 0 {
        totals.avg_duration_ms = duration_ms / f64::from(timed_runs);
    }
    Ok(totals)
}

/// Calls `visit` for all documents that match a filter, in order of their ids.
fn for_each<T: DeserializeOwned>(
    view: &View,
    repository: Repository,
    filter: &str,
    mut visit: impl FnMut(&str, T),
) -> Result<()> {
    let mut query = DocumentQuery { filter: filter.into(), limit: Some(READ_BATCH), ..DocumentQuery::default() };
    query.sort = vec![SortField::ascending("_id")];
    query.exclude = vec!["sample_errors".into(), "document".into()];
    loop {
        let search = documents::search(&Actor::internal(SERVICE), repository.name(), &query)?;
        let Some(found) = or_empty(search.read(view).map(Some))? else { return Ok(()) };
        for document in &found.documents {
            visit(&document.id, read(&document.json)?);
        }
        if found.next_cursor.is_empty() {
            return Ok(());
        }
        query.cursor = found.next_cursor;
    }
}

/// The ids of all catalog entries of a contract, including obsolete ones.
pub(super) fn catalog_entry_ids(view: &View, contract: &str) -> Result<BTreeSet<String>> {
    let mut ids = BTreeSet::new();
    let filter = FilterBuilder::default().equals("contract_id", &Some(contract)).text();
    for_each(view, Repository::Schemas, &filter, |id, _: SchemaEntry| {
        ids.insert(id.to_owned());
    })?;
    Ok(ids)
}

/// The ids of the next contracts after `after`.
pub fn ids(view: &View, after: &str) -> Result<Vec<String>> {
    let filter = json!({ "_id": { "$gt": after } }).to_string();
    let query =
        DocumentQuery { filter, include: vec!["id".into()], limit: Some(READ_BATCH), ..DocumentQuery::default() };
    Ok(find(view, Repository::Contracts, &query)?.into_iter().map(|document| document.id).collect())
}
