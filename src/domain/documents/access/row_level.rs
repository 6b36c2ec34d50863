//! Row-level security (RLS): in a collection whose schema has an owner field, callers who do not administer it see and write
//! only their own documents.
//!
//! This is enforced by a row filter, which is added to each of the caller's queries. Other ways of leaking documents
//! are closed where they arise: a text search ranks visible documents only, the core's refusals are reported without
//! ids ([`Meaning`](crate::Meaning)), and each document that a delete would cascade to is checked
//! ([`write`](crate::documents::write)).
//!
//! An owner has a kind *and* a name: the service `bob` is not the person `bob`. The store writes a service as its bare
//! name (`bob`), and every other principal with its kind (`person/bob`), including when it fills in the owner field. A
//! document may also say `service/bob`. A bare name means the person if that person inserted the document (many
//! applications write owners this way), or if the name contains `.` or `@`; otherwise it means the service. A service
//! whose name contains `.` or `@` is therefore always written with its kind.
//!
//! A historical read is filtered by the current owner field, just as it is authorised by the current grants.

use std::borrow::Cow;

use meshstore_api::{Error, Result, model::Principal};
use meshstore_core::View;
use serde_json::{Value as Json, json};

use super::Actor;
use crate::{
    documents::{
        access,
        collection::{self, Collection},
        filter::Matcher,
        json::{
            path::{self, Document, Path},
            tree::Tree,
        },
    },
    query::value::Value,
};

/// The built-in field that says who inserted a document.
const OWNER: &str = "_owner";

/// The row filter of a caller.
#[derive(Clone, Debug)]
pub(in crate::documents) struct RowFilter {
    field: String,
    /// How documents name the caller as their owner.
    name: String,
    /// Matches the documents that the caller owns.
    matcher: Matcher,
}

/// The actor's row filter; `None` if it sees all rows. Errors: `PermissionDenied` if the view is historical and the
/// current owner field cannot be applied to it.
pub(in crate::documents) fn row_filter(
    view: &View,
    actor: &Actor,
    collection: &Collection,
) -> Result<Option<RowFilter>> {
    let present = view.for_permissions();
    let current =
        if present.revision() == view.revision() { None } else { Collection::find(present, collection.name())? };
    let current = current.as_ref().unwrap_or(collection);
    // After a migration or a swap, a field name may refer to a different field than it did at the view's revision.
    let is_comparable = current.documents() == collection.documents() && current.shape() == collection.shape();
    let field = if is_comparable { owner_field(current) } else { owner_field(current).or(owner_field(collection)) };
    let Some(field) = field else { return Ok(None) };
    if access::administers(view, actor, collection.name())? {
        return Ok(None);
    }
    if !is_comparable && owner_field(collection) != Some(field) {
        return Err(newer_rule_error(actor, collection, view));
    }
    let principal = match actor.service() {
        Some(service) => Principal::Service(service.into()),
        None => actor.principal(),
    };
    RowFilter::new(field, &principal).map(Some)
}

fn owner_field(collection: &Collection) -> Option<&str> {
    collection.schema()?.owner_field()
}

fn newer_rule_error(actor: &Actor, collection: &Collection, snapshot: &View) -> Error {
    Error::PermissionDenied(format!(
        "{} may now see only documents of {} that it owns, so it cannot read revision {}, from before this rule",
        actor.name(),
        collection.name(),
        snapshot.revision()
    ))
}

/// Refuses a read of the older `snapshot` if the actor has a row filter in `newest` that the snapshot does not apply. `collection` is
/// from `newest`. Errors: `PermissionDenied`.
pub(in crate::documents) fn recheck_access(
    newest: &View,
    snapshot: &View,
    actor: &Actor,
    collection: &Collection,
) -> Result<()> {
    let Some(current) = row_filter(newest, actor, collection)? else { return Ok(()) };
    let Some(before) = Collection::find(snapshot, collection.name())? else { return Ok(()) };
    match row_filter(snapshot, actor, &before)? {
        Some(applied) if applied.field == current.field => Ok(()),
        _ => Err(newer_rule_error(actor, collection, snapshot)),
    }
}

/// A filter, limited to the rows that the caller sees.
pub(in crate::documents) struct RestrictedFilter<'m> {
    pub(in crate::documents) matcher: Cow<'m, Matcher>,
    /// Row filter of the caller; `None` if all rows are visible.
    pub(in crate::documents) row_filter: Option<Matcher>,
}

/// Restricts a filter to the rows that the actor sees.
pub(in crate::documents) fn restrict_for<'m>(
    view: &View,
    actor: &Actor,
    collection: &Collection,
    matcher: &'m Matcher,
) -> Result<RestrictedFilter<'m>> {
    Ok(restrict(row_filter(view, actor, collection)?.as_ref(), matcher))
}

/// Restricts `matcher` by a row filter, if there is one.
pub(in crate::documents) fn restrict<'m>(filter: Option<&RowFilter>, matcher: &'m Matcher) -> RestrictedFilter<'m> {
    match filter {
        None => RestrictedFilter { matcher: Cow::Borrowed(matcher), row_filter: None },
        Some(RowFilter { matcher: row_filter, .. }) => {
            let matcher = Cow::Owned(matcher.clone().and(row_filter.clone()));
            RestrictedFilter { matcher, row_filter: Some(row_filter.clone()) }
        }
    }
}

/// The filter that matches the documents whose owner field, `field`, names `principal`.
fn owner_filter(field: &str, principal: &Principal) -> Json {
    let full_name = principal.to_string();
    let (short_name, inserted_by) = match principal {
        Principal::Service(name) if field == OWNER => return json!({ OWNER: name }),
        Principal::Service(name) if is_service_name(name) => {
            (name, json!({ "$ne": Principal::Person(name.clone()).to_string() }))
        }
        Principal::Person(name) if field != OWNER => (name, json!(full_name)),
        _ => return json!({ field: full_name }),
    };
    let either_name = json!({ "$in": [short_name, full_name] });
    if matches!(principal, Principal::Person(_)) && !is_service_name(short_name) {
        return json!({ field: either_name });
    }
    // The condition on the field is repeated outside the `$or`, so that an index on the field can be used.
    json!({ field: either_name, "$or": [{ field: full_name }, { OWNER: inserted_by }] })
}

/// Whether a bare name (one without a kind) can denote a service.
fn is_service_name(name: &str) -> bool {
    collection::check_name_part("service", name).is_ok()
}

impl RowFilter {
    fn new(field: &str, principal: &Principal) -> Result<Self> {
        let name = match principal {
            Principal::Service(name) if is_service_name(name) => name.clone(),
            other => other.to_string(),
        };
        Ok(Self {
            field: field.into(),
            name,
            matcher: Matcher::parse_stored(&owner_filter(field, principal).to_string())?,
        })
    }

    /// The matcher for the documents that the caller owns.
    pub(in crate::documents) fn matcher(&self) -> &Matcher {
        &self.matcher
    }

    /// Whether the row filter matches a document.
    pub(in crate::documents) fn can_see(&self, document: &Document<'_>) -> bool {
        self.matcher.matches(document)
    }

    /// Sets the owner field of a new document to the caller if it is missing, and returns the resulting text.
    pub(in crate::documents) fn fill_owner(&self, text: &str) -> Result<String> {
        let Path::Member(path) = path::parse("schema.ownerField", &self.field)? else { return Ok(text.into()) };
        let mut tree = Tree::text(text);
        let invalid = |reason| {
            Error::invalid(format!("document.{}", self.field), "", format!("cannot be set to the caller: {reason}"))
        };
        if tree.get_mut(&path).map_err(invalid)?.is_none() {
            *tree.get_or_create(&path).map_err(invalid)? = Tree::text(json!(self.name).to_string());
        }
        Ok(tree.to_text())
    }

    /// Checks that a document that is written belongs to the caller. Errors: `PermissionDenied`.
    pub(in crate::documents) fn check(&self, document: &Document<'_>) -> Result<()> {
        // A field with several values names no single owner.
        let path = path::parse("schema.ownerField", &self.field)?;
        if matches!(path.values(document).as_slice(), [Some(Value::Text(_))]) && self.can_see(document) {
            return Ok(());
        }
        let Self { name, field, .. } = self;
        Err(Error::PermissionDenied(format!("{name} may only write documents whose {field} is {name}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::json::path::Metadata;

    /// Who owns a document with this text in its owner field, depending on who inserted it.
    fn owners(field: &str, field_value: &str, owner: &str) -> Vec<String> {
        let text = json!({ "by": field_value }).to_string();
        let document = Document { id: "a", text: &text, metadata: Metadata { owner, ..Metadata::default() } };
        let principal =
            ["service/bob", "person/bob", "person/bob@x.org", "service/bob@x.org", "service/eve", "person/eve"];
        let can_see = |principal: &&str| RowFilter::new(field, &principal.parse().unwrap()).unwrap().can_see(&document);
        principal.into_iter().filter(can_see).map(str::to_owned).collect()
    }

    #[test]
    fn an_owner_is_identified_by_kind_and_name() {
        for (field_value, owner, expected) in [
            ("person/bob", "shop", "person/bob"),
            ("service/bob", "person/bob", "service/bob"),
            ("bob", "person/bob", "person/bob"),
            ("bob", "bob", "service/bob"),
            ("bob", "shop", "service/bob"),
            ("bob", "person/eve", "service/bob"),
            ("bob@x.org", "shop", "person/bob@x.org"),
            ("service/bob@x.org", "shop", "service/bob@x.org"),
        ] {
            assert_eq!(owners("by", field_value, owner), [expected], "{field_value} {owner}");
        }
        assert_eq!(owners(OWNER, "eve", "bob"), ["service/bob"]);
        assert_eq!(owners(OWNER, "eve", "person/bob"), ["person/bob"]);
        assert!(owners(OWNER, "bob", "shop").is_empty());
    }
}
