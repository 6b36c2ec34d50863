//! Writes: each request that inserts, updates, replaces or deletes documents becomes one transaction.
//!
//! The documents that a filter matches are found on the view, and each is guarded. If one has changed when the
//! transaction is applied, the request is retried. Documents that begin to match in the meantime (phantoms) are missed,
//! as with any update that processes documents one by one. An upsert that inserts because nothing matched is guarded by
//! the new document's id if the filter names it. Otherwise it is guarded by the index range that a match would be in,
//! or failing that by the whole collection.
//!
//! Deduplication: a retry of a request that was already applied is served from the result stored in its session.
//! Running the filter again would not work, since the first attempt has changed what it matches.

mod batch;
mod cascade_permissions;
pub mod copy;
mod delete;
mod target;

use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, OperationResult, Outcome, Record,
        document::{self, FindAndUpdate, Inserted, Modification, Modified, NewDocument},
        transaction::Operation,
    },
};
use meshstore_core::View;
use serde::{Deserialize, Serialize};

pub(super) use self::delete::expire;
pub use self::delete::{delete_documents, deleted_count};
use self::target::{Target, check_id};
pub(crate) use self::{
    batch::Batch,
    target::{HIDDEN_DOCUMENT, document_id, still_referenced},
};
use super::{
    access::Actor,
    collection::Collection,
    decode_document,
    filter::{Equality, Matcher},
    json::{
        extended,
        path::{self, Document, ID, Metadata, Path},
        tree::{Tree, write_name},
    },
    read::{Documents, Order, not_found, projection::Projection},
    update::Update,
};
use crate::{Write, check, json, list::successor, query::value::Value, search::Paging};

/// Maximum number of documents that one call changes: each needs a guard, and the guards of a transaction are limited.
const MAX_CHANGED_DOCUMENTS: usize = limits::COMPARES - 96;
/// Maximum bytes of documents that one call changes or deletes: all of them are in memory at once, and the apply step limits
/// how much one transaction may replace.
pub const CHANGED_BYTES: usize = 32 << 20;

/// Splits a document into its id, if it contains one, and its text without the id. Errors: `InvalidArgument`.
fn split_id(document: &str) -> Result<(Option<String>, String)> {
    json::check("document", document)?;
    json::check_readable("document", document)?;
    let document = extended::to_plain_document(document)?;
    let document = document.as_ref();
    let invalid = |value: &str, rule: &str| Error::invalid("document", value, rule);
    if !document.trim_start().starts_with('{') {
        return Err(invalid("", "must be a JSON object"));
    }
    let members = Tree::members(document).map_err(|_| invalid("", "must have names that are UTF-8"))?;
    if let Some((name, _)) = members.iter().find(|(name, _)| name.starts_with('$') || path::is_builtin(name)) {
        let rule = if name.starts_with('$') {
            "must not begin with $"
        } else {
            "is reserved for what the store adds to a document"
        };
        return Err(Error::invalid("document", name, format!("the name of a member {rule}")));
    }
    let Some((_, id)) = members.iter().find(|(name, _)| name == ID) else {
        return Ok((None, document.trim().to_owned()));
    };
    let text_of_id = serde_json::from_str(id).ok().or_else(|| path::id_text(&Value::read(id)?));
    let id: String = text_of_id.ok_or_else(|| Error::invalid(ID, *id, "must be a string or a number"))?;
    check_id(&id)?;
    let mut text = String::from("{");
    for (name, value) in members.iter().filter(|(name, _)| name != ID) {
        if text.len() > 1 {
            text.push(',');
        }
        write_name(name, &mut text);
        text.push_str(value);
    }
    text.push('}');
    Ok((Some(id), text))
}

/// A planned insert of documents. Frozen, except for `write`: sessions store it for retries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Inserts {
    /// `None` if there is nothing to insert.
    #[serde(skip)]
    pub write: Option<Write>,
    /// For each document: its id, and the error if it is refused.
    items: Vec<(String, Option<String>)>,
}

impl Inserts {
    /// Whether at least one of the documents is refused.
    pub fn refuses_some(&self) -> bool {
        self.items.iter().any(|(_, error)| error.is_some())
    }
}

/// Inserts documents, all or none. With `skip_failed`, documents that are invalid or duplicates are skipped instead.
///
/// Errors: `InvalidArgument`; `NotFound` for the collection; `PermissionDenied`; without `skip_failed` also `AlreadyExists`.
pub fn insert_documents(
    view: &View,
    actor: &Actor,
    name: &str,
    documents: &[NewDocument],
    skip_failed: bool,
) -> Result<Inserts> {
    check::check_count("documents", documents.len(), limits::CHANGES)?;
    let mut target = Target::open(view, actor, name)?;
    let mut items = Vec::with_capacity(documents.len());
    for NewDocument { json, id } in documents {
        let (id, inserted) = match split_id(json) {
            Ok((explicit_id, text)) => match target.insert(view, explicit_id.as_deref(), id, &text) {
                Ok(id) => (id, Ok(())),
                Err(error) => (explicit_id.unwrap_or_else(|| id.clone()), Err(error)),
            },
            Err(error) => (String::new(), Err(error)),
        };
        match inserted {
            Ok(()) => items.push((id, None)),
            // This error concerns the size of the whole request, not this document.
            Err(Error::InvalidArgument { field, value, rule }) if field == "documents" => {
                return Err(Error::InvalidArgument { field, value, rule });
            }
            Err(error @ (Error::InvalidArgument { .. } | Error::AlreadyExists { .. })) if skip_failed => {
                items.push((id, Some(error.to_string())));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Inserts { write: target.write(), items })
}

impl Inserts {
    /// The result of each document.
    pub fn results(self) -> Vec<Inserted> {
        self.items.into_iter().map(|(id, error)| Inserted { id, error: error.unwrap_or_default() }).collect()
    }
}

/// The documents that a filter matches, in id order: at most `limit`, or all if that is 0. Errors: `InvalidArgument` if
/// more match than one transaction can change.
fn find_matches(view: &View, target: &Target, matcher: &Matcher, limit: u64) -> Result<Vec<(Key, Record)>> {
    let order = Order::default();
    let projection = Projection::default();
    let mut found = Vec::new();
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let max = if limit == 0 { MAX_CHANGED_DOCUMENTS } else { limit.min(MAX_CHANGED_DOCUMENTS) };
    let mut bytes = 0;
    let restricted = target.restrict(matcher);
    Documents::new(&target.collection, &restricted, &order, &projection).visit(view, |key, record| {
        bytes += record.value.len();
        if found.len() == max || bytes > CHANGED_BYTES {
            // The caller's own limit is reached, so this is not an error.
            if found.len() == limit {
                return Ok(false);
            }
            let rule = format!(
                "must be at most {MAX_CHANGED_DOCUMENTS} documents and {CHANGED_BYTES} bytes in one transaction; change more of \
                 them in batches (`--in-batches`)"
            );
            return Err(Error::invalid("documents", "more match", rule));
        }
        found.push((key, record));
        Ok(true)
    })?;
    Ok(found)
}

/// Parses the filter of the documents that a call changes or deletes. Errors: `InvalidArgument`, also if it is empty.
fn parse_required_filter(filter: &str) -> Result<Matcher> {
    document::check_filter_given(filter)?;
    Matcher::parse(filter)
}

/// Checks `if_revision` against an existing document. Errors: `ConditionFailed`.
fn check_revision(view: &View, target: &Target, key: &Key, record: &Record, if_revision: Option<u64>) -> Result<()> {
    let Some(if_revision) = if_revision else { return Ok(()) };
    let decoded = target.collection.decode(view, key, record)?;
    let revision = decoded.revision(record);
    if if_revision == revision {
        return Ok(());
    }
    let name = target.collection.name();
    Err(Error::ConditionFailed(format!("{} in {name} (it has revision {revision})", decoded.id)))
}

/// Checks `if_revision` when no document matches: it must be 0 or absent. Errors: `ConditionFailed`.
fn check_revision_if_absent(target: &Target, if_revision: Option<u64>) -> Result<()> {
    match if_revision {
        Some(if_revision) if if_revision > 0 => {
            Err(Error::ConditionFailed(format!("a document of {} (none matches)", target.collection.name())))
        }
        _ => Ok(()),
    }
}

/// Inserts the document of an upsert that matched nothing: the values of the filter's equality conditions, with the
/// update applied. Returns its id.
fn insert_for_upsert(
    view: &View,
    target: &mut Target,
    matcher: &Matcher,
    update: &Update,
    new_id: &str,
) -> Result<String> {
    let mut tree = Tree::text("{}");
    for Equality { path, json, .. } in matcher.equalities() {
        if let Path::Member(path) = path {
            let invalid =
                |reason| Error::invalid("filter", path::to_dotted(path), format!("cannot be created: {reason}"));
            *tree.get_or_create(path).map_err(invalid)? = Tree::text(json);
        }
    }
    let id = id_in(matcher)?;
    let seed = tree.to_text();
    let metadata = Metadata { datetimes: target.collection.datetimes(), ..Metadata::default() };
    let text = update.apply_to_new(&Document { id: id.as_deref().unwrap_or(new_id), text: &seed, metadata })?;
    json::check_readable("filter", &text)?;
    if id.is_none() {
        guard_against_matches(view, target, matcher)?;
    }
    target.insert(view, id.as_deref(), new_id, &text)
}

/// The id that a filter compares for equality. Errors: `InvalidArgument` if that is not a valid id.
fn id_in(matcher: &Matcher) -> Result<Option<String>> {
    let id = |Equality { value, .. }| {
        let text = path::to_json(value);
        serde_json::from_str(&text).map_err(|_| Error::invalid(ID, text, "must be a string"))
    };
    matcher.equalities().into_iter().rfind(|equality| *equality.path == Path::Id).map(id).transpose()
}

/// Guards a write against phantoms: it is refused if a document begins to match.
fn guard_against_matches(view: &View, target: &mut Target, matcher: &Matcher) -> Result<()> {
    let restricted = target.restrict(matcher);
    let order = Order::default();
    let projection = Projection::default();
    let guards = Documents::new(&target.collection, &restricted, &order, &projection).phantom_guards(view)?;
    target.guards.extend(guards);
    Ok(())
}

/// Changes the documents that a filter matches.
///
/// Errors: `InvalidArgument`, also if one of them cannot be updated in this way; `NotFound` for the collection;
/// `PermissionDenied`; `ConditionFailed`; `AlreadyExists` for a duplicate in a unique index. Too many documents are an
/// `InvalidArgument` of `documents`.
pub fn update(
    view: &View,
    actor: &Actor,
    name: &str,
    modification: &Modification,
) -> Result<(Option<Write>, Modified)> {
    let Modification { filter, update, upsert, new_id, limit, if_revision } = modification;
    let matcher = parse_required_filter(filter)?;
    let update = Update::parse_request(update, new_id)?;
    let mut target = Target::open(view, actor, name)?;
    let update = update.with_decimal_fields(target.collection.typed_fields());
    let found = find_matches(view, &target, &matcher, *limit)?;
    let mut modified = Modified { matched: found.len() as u64, ..Modified::default() };
    for (key, record) in &found {
        check_revision(view, &target, key, record, *if_revision)?;
        modified.modified += u64::from(update_one(view, &mut target, key, record, &matcher, &update)?);
    }
    if found.is_empty() && *upsert {
        check_revision_if_absent(&target, *if_revision)?;
        modified.upserted_id = insert_for_upsert(view, &mut target, &matcher, &update, new_id)?;
    }
    Ok((target.write(), modified))
}

/// Updates a document, and returns whether its content changed. A document with a time to live is written even if it is
/// unchanged, since each write resets its expiry, or removes it if the collection no longer has a time to live.
fn update_one(
    view: &View,
    target: &mut Target,
    key: &Key,
    record: &Record,
    matcher: &Matcher,
    update: &Update,
) -> Result<bool> {
    let before = target.collection.decode(view, key, record)?;
    let text = update.apply(&before.document(record), matcher)?;
    let differs = !json::is_same(&text, before.text());
    if differs || target.collection.ttl_ms().is_some() || record.expires_at_ms.is_some() {
        target.put(view, &before.id, &text, record, &before.owner)?;
        target.guard(key, Some(record))?;
    }
    Ok(differs)
}

/// A request to replace a whole document.
#[derive(Clone, Copy, Debug)]
pub struct Replacement<'a> {
    /// The id of the document.
    pub id: &'a str,
    /// Its new content: a JSON object.
    pub document: &'a str,
    /// The revision that the document must have; 0 if it must not exist.
    pub if_revision: Option<u64>,
    /// Whether it is inserted if it does not exist.
    pub upsert: bool,
}

/// Replaces a document; with `upsert` it is inserted if it is not there.
///
/// Errors: `InvalidArgument`; `NotFound` for the collection, and without `upsert` for the document; `PermissionDenied`;
/// `ConditionFailed` if it was not last written at `if_revision`; `AlreadyExists` for a duplicate in a unique index.
pub fn replace_document(view: &View, actor: &Actor, name: &str, replacement: &Replacement<'_>) -> Result<Write> {
    let Replacement { id, document, if_revision, upsert } = *replacement;
    check_id(id)?;
    let (explicit_id, text) = split_id(document)?;
    if let Some(explicit_id) = explicit_id.filter(|explicit_id| explicit_id != id) {
        return Err(Error::invalid(ID, explicit_id, format!("must be {id}, or be left out")));
    }
    let mut target = Target::open(view, actor, name)?;
    let key = target.collection.key(id);
    let record = view.record(&key)?;
    let is_visible = match &record {
        Some(record) => target.can_see(&target.collection.decode(view, &key, record)?.document(record)),
        None => false,
    };
    match record.filter(|_| is_visible) {
        Some(record) => {
            check_revision(view, &target, &key, &record, if_revision)?;
            let owner = target.collection.decode(view, &key, &record)?.owner;
            target.put(view, id, &text, &record, &owner)?;
            target.guard(&key, Some(&record))?;
        }
        None if !upsert => return Err(not_found(&target.collection, id)),
        None if if_revision.is_some_and(|revision| revision > 0) => {
            let name = target.collection.name();
            return Err(Error::ConditionFailed(format!("{id} in {name} (it does not exist)")));
        }
        None => target.insert(view, Some(id), id, &text).map(drop)?,
    }
    target.write().ok_or_else(|| Error::Unexpected("a replacement that writes nothing".into()))
}

/// Replaces the first document that a filter matches with `document`. The modification's `update` must be empty.
///
/// Errors: see [`update`].
pub fn replace_first(
    view: &View,
    actor: &Actor,
    name: &str,
    modification: &Modification,
    document: &str,
) -> Result<(Option<Write>, Modified)> {
    let Modification { filter, update, upsert, new_id, limit, if_revision } = modification;
    if !update.is_empty() {
        return Err(Error::invalid("update", "", "must be empty if there is a replacement"));
    }
    if *limit > 1 {
        return Err(Error::invalid("limit", limit.to_string(), "must be 0 or 1: a replacement changes one document"));
    }
    let matcher = parse_required_filter(filter)?;
    let (own_id, text) = split_id(document)?;
    let check_own_id = |id: &str| match own_id.as_ref().filter(|own_id| *own_id != id) {
        Some(own_id) => Err(Error::invalid("replacement._id", own_id, format!("must be {id}, or be left out"))),
        None => Ok(()),
    };
    let mut target = Target::open(view, actor, name)?;
    let mut modified = Modified::default();
    if let Some((key, record)) = find_matches(view, &target, &matcher, 1)?.first() {
        check_revision(view, &target, key, record, *if_revision)?;
        let before = target.collection.decode(view, key, record)?;
        check_own_id(&before.id)?;
        target.put(view, &before.id, &text, record, &before.owner)?;
        target.guard(key, Some(record))?;
        modified.matched = 1;
        modified.modified = u64::from(!json::is_same(&text, before.text()));
    } else if *upsert {
        check_revision_if_absent(&target, *if_revision)?;
        let id = id_in(&matcher)?;
        match &id {
            Some(id) => check_own_id(id)?,
            None => guard_against_matches(view, &mut target, &matcher)?,
        }
        modified.upserted_id = target.insert(view, id.as_deref().or(own_id.as_deref()), new_id, &text)?;
    }
    Ok((target.write(), modified))
}

/// Changes the first document that a filter matches, and returns it as it was before, or as it is after the change.
///
/// Errors: see [`update`].
pub fn find_and_update(
    view: &View,
    actor: &Actor,
    name: &str,
    request: &FindAndUpdate,
) -> Result<(Option<Write>, Modified)> {
    let FindAndUpdate { modification, sort, before } = request;
    let Modification { filter, update, upsert, new_id, if_revision, .. } = modification;
    let matcher = parse_required_filter(filter)?;
    let update = Update::parse_request(update, new_id)?;
    let order = Order::parse(sort)?;
    let mut target = Target::open(view, actor, name)?;
    let update = update.with_decimal_fields(target.collection.typed_fields());
    let projection = Projection::default();
    let paging = Paging::new(Some(1), 0, "", 0, !order.is_empty())?;
    let restricted = target.restrict(&matcher);
    let first = Documents::new(&target.collection, &restricted, &order, &projection).page(view, &paging)?;
    let mut modified = Modified::default();
    let key = match first.items.first() {
        Some(first) => {
            let key = target.collection.key(&first.id);
            let record = view.record(&key)?.ok_or_else(|| not_found(&target.collection, &first.id))?;
            check_revision(view, &target, &key, &record, *if_revision)?;
            modified.matched = 1;
            if update_one(view, &mut target, &key, &record, &matcher, &update)? {
                modified.modified = 1;
            } else {
                target.guard(&key, Some(&record))?;
            }
            key
        }
        None if *upsert => {
            check_revision_if_absent(&target, *if_revision)?;
            modified.upserted_id = insert_for_upsert(view, &mut target, &matcher, &update, new_id)?;
            target.collection.key(&modified.upserted_id)
        }
        None => return Ok((None, modified)),
    };
    // The transaction itself reads the document, so the result is what it was when the change was applied.
    let end = successor(key.as_bytes()).into();
    let read = Operation::Range { start: key, end, limit: 1 };
    if *before {
        target.operations.insert(0, read);
    } else {
        target.operations.push(read);
    }
    Ok((target.write(), modified))
}

/// Extracts the document from the outcome of [`find_and_update`], migrated to the collection's shape in `view`.
///
/// Errors: `InvalidArgument` for an invalid projection; `Unexpected` if the outcome contains something else.
pub fn returned_document(
    view: &View,
    actor: &Actor,
    name: &str,
    outcome: Option<&Outcome>,
    include: &[String],
    exclude: &[String],
) -> Result<Option<document::Document>> {
    let projection = Projection::parse(include, exclude)?;
    let Some(Outcome::Applied { results, .. }) = outcome else { return Ok(None) };
    let read = results.iter().find_map(|result| match result {
        OperationResult::Records(records) => records.first(),
        _ => None,
    });
    let Some((key, record)) = read else { return Ok(None) };
    let corrupt = |fault: Fault| Error::Unexpected(fault.to_string());
    let decoded = match Collection::find(view, &actor.full_name(name)?)? {
        Some(collection) if collection.documents() == key.scope() => {
            collection.try_decode(key, record).map_err(corrupt)??
        }
        // The collection has been dropped since, so return the document as it was written.
        _ => decode_document(key, record).map_err(corrupt)?,
    };
    Ok(Some(decoded.into_response(record, &projection)))
}
