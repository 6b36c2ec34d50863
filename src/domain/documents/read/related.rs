//! Returns related documents along with those that a query finds, so that nobody has to fetch each by itself.
//!
//! A field that refers to documents adds the documents that it names; `collection.field` adds those that refer to the found
//! document by that field. They are in the member `_related`, under the name by which they were requested. They count towards
//! the size of the document, so a page ends in front of the first one that does not fit with its related documents.

use std::{borrow::Cow, collections::BTreeSet};

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key,
        document::{Document, Permission},
    },
};
use meshstore_core::View;
use serde_json::Value;

use super::{Documents, Order, projection::Projection};
use crate::documents::{
    access::{
        self, Actor,
        row_level::{self, Among, Rows},
    },
    collection::Collection,
    json::tree::write_name,
    schema::{self, StoredRelation},
};

/// Most relations that one query follows.
const FOLLOWED: usize = 8;
/// Most related documents for one document and relation.
const REFERRERS: usize = 100;
/// Most documents that are examined to find these.
const LOOKED_AT: usize = 10 * REFERRERS;

/// The relations that a query follows.
pub(in crate::documents) struct Related<'q>(Vec<Followed<'q>>);

/// A relation that is followed.
struct Followed<'n> {
    name: &'n str,
    /// The collection of the related documents.
    other: Collection,
    /// Row filter of the caller for that collection; `None` if all rows are visible.
    rows: Option<Rows>,
    /// The field that refers, in whichever of the two collections has it.
    relation: StoredRelation,
    /// Whether the related documents refer to the found one, and not the other way round.
    back: bool,
}

fn followed<'n>(view: &View, actor: &Actor, collection: &Collection, name: &'n str) -> Result<Followed<'n>> {
    let unknown = || {
        let known: Vec<&str> = collection.relations().iter().map(|relation| relation.field.as_str()).collect();
        let rule = format!(
            "must be a field of {} that refers to documents ({}), or COLLECTION.FIELD of documents that refer to it",
            collection.name(),
            known.join(", ")
        );
        Error::invalid("related", name, rule)
    };
    if let Some(relation) = collection.relations().iter().find(|relation| relation.field == name) {
        access::check_other(view, actor, &relation.collection, Permission::Read)?;
        let other = Collection::existing(view, &relation.collection)?;
        let rows = row_level::of(view, actor, &other)?;
        return Ok(Followed { name, other, rows, relation: relation.clone(), back: false });
    }
    // `orders.user_id`, or with the service in front: `shop.orders.user_id`.
    let mut sources = schema::sources(view, collection.name())?;
    sources.push(collection.name().to_owned());
    for source in sources {
        let short = source.strip_prefix(&format!("{}.", collection.owner())).unwrap_or(&source).to_owned();
        let field = [source.as_str(), &short].iter().find_map(|front| name.strip_prefix(&format!("{front}.")));
        let Some(field) = field else { continue };
        if access::check_other(view, actor, &source, Permission::Read).is_err() {
            return Err(denied(actor, name));
        }
        let other = Collection::existing(view, &source)?;
        let refers = |relation: &&StoredRelation| relation.field == field && relation.collection == collection.name();
        let relation = other.relations().iter().find(refers).cloned().ok_or_else(unknown)?;
        let rows = row_level::of(view, actor, &other)?;
        return Ok(Followed { name, other, rows, relation, back: true });
    }
    // A caller who may not read a collection is not told whether it exists.
    let mut parts = name.split('.');
    let first = parts.next().unwrap_or_default();
    let second = parts.next();
    let rest = parts.next();
    let short = second.map(|_| format!("{}.{first}", collection.owner()));
    let whole = second.filter(|_| rest.is_some()).map(|second| format!("{first}.{second}"));
    let hidden = |name: String| access::check_other(view, actor, &name, Permission::Read).is_err();
    Err(if short.into_iter().chain(whole).any(hidden) { denied(actor, name) } else { unknown() })
}

fn denied(actor: &Actor, name: &str) -> Error {
    Error::PermissionDenied(format!("{} may not read the documents that {name} refers to", actor.name()))
}

impl Followed<'_> {
    /// The documents that are related to one, as JSON. `room`: how many bytes they may still take. Errors: `Refused` if they
    /// take more.
    fn of(&self, view: &View, key: &Key, text: &str, room: &mut usize) -> Result<String> {
        let projection = Projection::default();
        let seen = self.rows.as_ref().map(Rows::own);
        let id = String::from_utf8_lossy(&key.user_bytes()).into_owned();
        // `by`: the document is only shown if it refers to this id.
        let mut show = |key: &Key, by: Option<&String>| -> Result<Option<String>> {
            let Some(record) = view.record(key)? else { return Ok(None) };
            let opened = self.other.opened(view, key, &record)?;
            if seen.is_some_and(|seen| !seen.matches(&opened.document(&record))) {
                return Ok(None);
            }
            let document = opened.shown(&record, &projection).json;
            let refers = |id| {
                let document = serde_json::from_str(&document).unwrap_or_default();
                schema::refers(&document, &self.relation.field).contains(id)
            };
            if !by.is_none_or(refers) {
                return Ok(None);
            }
            *room = room.checked_sub(document.len() + 1).ok_or_else(|| too_much(&id))?;
            Ok(Some(document))
        };
        let list = |found: Vec<String>| format!("[{}]", found.join(","));
        if self.back
            && let Some(own) = seen
        {
            // The result must not depend on how many documents of other owners refer to it, so the caller's own documents are
            // searched instead.
            let mut found = Vec::new();
            let order = Order::default();
            let among = Among { wanted: Cow::Borrowed(own), seen: None };
            Documents::new(&self.other, &among, &order, &projection).visit(view, |key, _| {
                found.extend(show(&key, Some(&id))?);
                Ok(found.len() < REFERRERS)
            })?;
            return Ok(list(found));
        }
        if self.back {
            let mut found = Vec::new();
            let mut last = None;
            let mut left = LOOKED_AT;
            // Some of these may refer to it by another field.
            while found.len() < REFERRERS && left > 0 {
                let referrers = view.referrers_in(key, self.other.documents(), last.as_ref(), REFERRERS)?;
                let Some(end) = referrers.last() else { break };
                last = Some(end.clone());
                left = left.saturating_sub(referrers.len());
                for referrer in &referrers {
                    if found.len() < REFERRERS {
                        found.extend(show(referrer, Some(&id))?);
                    }
                }
            }
            return Ok(list(found));
        }
        let document: Value = serde_json::from_str(text).unwrap_or_default();
        let mut ids = schema::refers(&document, &self.relation.field);
        let mut seen = BTreeSet::new();
        ids.retain(|id| seen.insert(id.clone()));
        ids.truncate(REFERRERS);
        let mut found = ids.iter().map(|id| show(&self.other.key(id), None));
        if schema::is_list(&document, &self.relation.field) {
            return Ok(list(found.filter_map(Result::transpose).collect::<Result<_>>()?));
        }
        Ok(found.next().transpose()?.flatten().unwrap_or_else(|| "null".into()))
    }
}

fn too_much(id: &str) -> Error {
    Error::Refused(format!(
        "the document {id} and its related documents have more than {} bytes, the limit of one answer: follow fewer \
         relations at once, or find the related documents with a separate query",
        limits::LIST_BYTES
    ))
}

impl<'q> Related<'q> {
    /// Errors: `InvalidArgument` for an unknown relation; `PermissionDenied`.
    pub(in crate::documents) fn new(
        view: &View,
        actor: &Actor,
        collection: &Collection,
        names: &'q [String],
    ) -> Result<Option<Self>> {
        let followed = names.iter().map(|name| followed(view, actor, collection, name)).collect::<Result<Vec<_>>>()?;
        Ok(Some(Self(followed)).filter(|related| !related.0.is_empty()))
    }

    /// The value of `_related` for a document, as JSON; `text` is the whole document. Errors: `Refused` if it is too large
    /// for one answer.
    pub(in crate::documents) fn of(&self, view: &View, key: &Key, text: &str) -> Result<String> {
        let mut related = String::from("{");
        let mut room = limits::LIST_BYTES;
        for (at, relation) in self.0.iter().enumerate() {
            if at > 0 {
                related.push(',');
            }
            write_name(relation.name, &mut related);
            related.push_str(&relation.of(view, key, text, &mut room)?);
        }
        Ok(related + "}")
    }
}

/// Adds the related documents to a document. Errors: `Refused` if the result is too large for one answer.
pub(in crate::documents) fn join(document: &mut Document, related: &str) -> Result<()> {
    let inner = document.json.trim_end().strip_suffix('}').unwrap_or_default();
    let comma = if inner.trim_end().ends_with('{') { "" } else { "," };
    document.json = format!("{inner}{comma}\"_related\":{related}}}");
    if document.json.len() > limits::LIST_BYTES { Err(too_much(&document.id)) } else { Ok(()) }
}

/// Checks the number of relations that a query follows. Errors: `InvalidArgument`.
pub(in crate::documents) fn check_count(names: &[String]) -> Result<()> {
    crate::check::check_count("related", names.len(), FOLLOWED)
}

/// Checks access again before an answer is sent: the actor must still be allowed to see the related documents, which are
/// shown as of an older state. Relations that no longer exist are skipped. Errors: `PermissionDenied`.
pub(in crate::documents) fn recheck_access(
    newest: &View,
    shown: &View,
    actor: &Actor,
    collection: &Collection,
    names: &[String],
) -> Result<()> {
    for name in names {
        match followed(newest, actor, collection, name) {
            Ok(Followed { other, .. }) => row_level::recheck_access(newest, shown, actor, &other)?,
            Err(denied @ Error::PermissionDenied(_)) => return Err(denied),
            Err(_) => {}
        }
    }
    Ok(())
}
