//! Joins along references: returns related documents together with each query result, which saves a request per
//! document.
//!
//! Naming a reference field adds the documents that it refers to; naming `collection.field` adds the documents that
//! refer to the result through that field. They are returned in the member `_related`, under the name by which they
//! were requested. They count towards the result's size, so a page ends before the first result that does not fit
//! together with its related documents. Their size is their only limit: a list of them is always complete.

use std::{borrow::Cow, collections::BTreeSet};

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key,
        document::{Document, Permission},
        schema::TypedField,
    },
};
use meshstore_core::View;

use super::{Documents, Order, projection::Projection};
use crate::documents::{
    access::{
        self, Actor,
        row_level::{self, RestrictedFilter, RowFilter},
    },
    collection::Collection,
    json::tree::write_name,
    schema::{self, StoredRelation},
};

/// Maximum number of relations that one query follows.
const MAX_RELATIONS: usize = 8;
/// How many referrers are read at once.
const READ_BATCH: usize = 100;

/// The relations that a query follows.
pub(in crate::documents) struct Related<'q>(Vec<Join<'q>>);

/// A relation that is followed.
struct Join<'n> {
    name: &'n str,
    /// The collection of the related documents.
    other: Collection,
    /// Row filter of the caller for that collection; `None` if all rows are visible.
    row_filter: Option<RowFilter>,
    /// The reference field, in whichever of the two collections has it.
    relation: StoredRelation,
    /// Whether the related documents refer to the found one, and not the other way round.
    is_reverse: bool,
}

/// Resolves the name of a relation, and checks that the actor may read the collection at its other end.
fn resolve_join<'n>(view: &View, actor: &Actor, collection: &Collection, name: &'n str) -> Result<Join<'n>> {
    let unknown = || {
        let fields: Vec<&str> = collection.relations().iter().map(|relation| relation.field.as_str()).collect();
        let rule = format!(
            "must be a field of {} that refers to documents ({}), or COLLECTION.FIELD of documents that refer to it",
            collection.name(),
            fields.join(", ")
        );
        Error::invalid("related", name, rule)
    };
    if let Some(relation) = collection.relations().iter().find(|relation| relation.field == name) {
        access::check_indirect(view, actor, &relation.collection, Permission::Read)?;
        let other = Collection::existing(view, &relation.collection)?;
        let row_filter = row_level::row_filter(view, actor, &other)?;
        return Ok(Join { name, other, row_filter, relation: relation.clone(), is_reverse: false });
    }
    // `orders.user_id`, or prefixed with the service: `shop.orders.user_id`.
    let mut sources = schema::direct_referrers(view, collection.name())?;
    sources.push(collection.name().to_owned());
    for source in sources {
        let short = source.strip_prefix(&format!("{}.", collection.owner())).unwrap_or(&source).to_owned();
        let field = [source.as_str(), &short].iter().find_map(|prefix| name.strip_prefix(&format!("{prefix}.")));
        let Some(field) = field else { continue };
        if access::check_indirect(view, actor, &source, Permission::Read).is_err() {
            return Err(denied(actor, name));
        }
        let other = Collection::existing(view, &source)?;
        let refers = |relation: &&StoredRelation| relation.field == field && relation.collection == collection.name();
        let relation = other.relations().iter().find(refers).cloned().ok_or_else(unknown)?;
        let row_filter = row_level::row_filter(view, actor, &other)?;
        return Ok(Join { name, other, row_filter, relation, is_reverse: true });
    }
    // Do not reveal whether a collection exists to a caller who may not read it.
    let mut parts = name.split('.');
    let first = parts.next().unwrap_or_default();
    let second = parts.next();
    let rest = parts.next();
    let short = second.map(|_| format!("{}.{first}", collection.owner()));
    let qualified = second.filter(|_| rest.is_some()).map(|second| format!("{first}.{second}"));
    let is_unreadable = |name: String| access::check_indirect(view, actor, &name, Permission::Read).is_err();
    Err(if short.into_iter().chain(qualified).any(is_unreadable) { denied(actor, name) } else { unknown() })
}

fn denied(actor: &Actor, name: &str) -> Error {
    Error::PermissionDenied(format!("{} may not read the documents that {name} refers to", actor.name()))
}

impl Join<'_> {
    /// The related documents of one document, as JSON. Errors: `Refused` if they exceed `bytes_left`, which is reduced by
    /// their size.
    fn fetch(&self, view: &View, key: &Key, text: &str, bytes_left: &mut usize) -> Result<String> {
        let projection = Projection::default();
        let visible = self.row_filter.as_ref().map(RowFilter::matcher);
        let id = String::from_utf8_lossy(&key.user_bytes()).into_owned();
        let mut load = |key: &Key, must_refer_to: Option<&String>| -> Result<Option<String>> {
            let Some(record) = view.record(key)? else { return Ok(None) };
            let decoded = self.other.decode(view, key, &record)?;
            if visible.is_some_and(|visible| !visible.matches(&decoded.document(&record))) {
                return Ok(None);
            }
            let document = decoded.into_response(&record, &projection).json;
            let refers = |id| schema::referenced_ids(&schema::value_of(&document), &self.relation.field).contains(id);
            if !must_refer_to.is_none_or(refers) {
                return Ok(None);
            }
            *bytes_left = bytes_left.checked_sub(document.len() + 1).ok_or_else(|| too_large(&id))?;
            Ok(Some(document))
        };
        let mut found = List::default();
        if self.is_reverse
            && let Some(own) = visible
        {
            // The result must not depend on how many documents of other owners refer to it, so the caller's own documents are
            // searched instead.
            let order = Order::default();
            let restricted = RestrictedFilter { matcher: Cow::Borrowed(own), row_filter: None };
            Documents::new(&self.other, &restricted, &order, &projection).visit(view, |key, _| {
                found.add(load(&key, Some(&id))?);
                Ok(true)
            })?;
            return Ok(found.into_json());
        }
        if self.is_reverse {
            let mut last = None;
            loop {
                let mut referrers = view.referrers_in(key, self.other.documents(), last.as_ref(), READ_BATCH)?;
                for referrer in &referrers {
                    found.add(load(referrer, Some(&id))?);
                }
                last = referrers.pop();
                if last.is_none() {
                    return Ok(found.into_json());
                }
            }
        }
        let document = schema::value_of(text);
        let mut ids = schema::referenced_ids(&document, &self.relation.field);
        let mut unique = BTreeSet::new();
        ids.retain(|id| unique.insert(id.clone()));
        let mut referenced = ids.iter().map(|id| load(&self.other.key(id), None));
        if !schema::is_list(&document, &self.relation.field) {
            return Ok(referenced.next().transpose()?.flatten().unwrap_or_else(|| "null".into()));
        }
        for loaded in referenced {
            found.add(loaded?);
        }
        Ok(found.into_json())
    }
}

/// A JSON list of documents. It is one text, so that many small documents take no more memory than their size.
#[derive(Default)]
struct List(String);

impl List {
    fn add(&mut self, document: Option<String>) {
        let Some(document) = document else { return };
        if !self.0.is_empty() {
            self.0.push(',');
        }
        self.0.push_str(&document);
    }

    fn into_json(self) -> String {
        format!("[{}]", self.0)
    }
}

fn too_large(id: &str) -> Error {
    Error::Refused(format!(
        "the document {id} and its related documents have more than {} bytes, the limit of one response: follow fewer \
         relations at once, or find the related documents with a separate query",
        limits::LIST_BYTES
    ))
}

impl<'q> Related<'q> {
    /// Resolves the relations that a query names; `None` if there are none. Errors: `InvalidArgument` for an unknown
    /// relation; `PermissionDenied`.
    pub(in crate::documents) fn new(
        view: &View,
        actor: &Actor,
        collection: &Collection,
        names: &'q [String],
    ) -> Result<Option<Self>> {
        let joins = names.iter().map(|name| resolve_join(view, actor, collection, name)).collect::<Result<Vec<_>>>()?;
        Ok(Some(Self(joins)).filter(|related| !related.0.is_empty()))
    }

    /// The typed fields of the related documents.
    pub(super) fn typed_fields(&self) -> impl Iterator<Item = TypedField> {
        self.0.iter().flat_map(|join| {
            join.other.typed_fields().iter().map(|field| field.clone().under(join.name).under("_related"))
        })
    }

    /// The value of `_related` for a document, as JSON; `text` is the whole document. Errors: `Refused` if it is too large
    /// for one response.
    pub(in crate::documents) fn fetch(&self, view: &View, key: &Key, text: &str) -> Result<String> {
        let mut related = String::from("{");
        let mut bytes_left = limits::LIST_BYTES;
        for (position, relation) in self.0.iter().enumerate() {
            if position > 0 {
                related.push(',');
            }
            write_name(relation.name, &mut related);
            related.push_str(&relation.fetch(view, key, text, &mut bytes_left)?);
        }
        Ok(related + "}")
    }
}

/// Adds the related documents to a document. Errors: `Refused` if the result is too large for one response.
pub(in crate::documents) fn attach(document: &mut Document, related: &str) -> Result<()> {
    let inner = document.json.trim_end().strip_suffix('}').unwrap_or_default();
    let comma = if inner.trim_end().ends_with('{') { "" } else { "," };
    document.json = format!("{inner}{comma}\"_related\":{related}}}");
    if document.json.len() > limits::LIST_BYTES { Err(too_large(&document.id)) } else { Ok(()) }
}

/// Checks the number of relations that a query follows. Errors: `InvalidArgument`.
pub(in crate::documents) fn check_count(names: &[String]) -> Result<()> {
    crate::check::check_count("related", names.len(), MAX_RELATIONS)
}

/// Checks access again before a response is sent: the actor must still be allowed to see the related documents, which
/// were read from the older `snapshot`. Relations that no longer exist are skipped. Errors: `PermissionDenied`.
pub(in crate::documents) fn recheck_access(
    newest: &View,
    snapshot: &View,
    actor: &Actor,
    collection: &Collection,
    names: &[String],
) -> Result<()> {
    for name in names {
        match resolve_join(newest, actor, collection, name) {
            Ok(Join { other, .. }) => row_level::recheck_access(newest, snapshot, actor, &other)?,
            Err(denied @ Error::PermissionDenied(_)) => return Err(denied),
            Err(_) => {}
        }
    }
    Ok(())
}
