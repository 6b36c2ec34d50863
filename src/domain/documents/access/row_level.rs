//! Row-level access: in a collection whose schema has an owner field, callers who do not administer it see and write only
//! their own documents.
//!
//! A row filter does this, which is added to whatever the caller searches for. Whatever else could reveal other documents is
//! removed where it arises: a text search ranks visible documents only, the core's refusals are reported without ids
//! ([`Meaning`](crate::Meaning)), and each document that would be deleted along with another is checked
//! ([`write`](crate::documents::write)).
//!
//! An owner has a kind *and* a name: the service `bob` is not the person `bob`. The store writes a service by its name alone
//! (`bob`), and all others with their kind (`person/bob`), also where it fills in the owner field. A document may also say
//! `service/bob`. One that says just `bob` belongs to the person if that person inserted it, since many programs write it so,
//! or if no service can have this name; otherwise it belongs to the service.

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
pub(in crate::documents) struct Rows {
    field: String,
    /// How documents name the caller as their owner.
    name: String,
    own: Matcher,
}

/// The row filter of the actor; `None` if it sees all rows.
pub(in crate::documents) fn of(view: &View, actor: &Actor, collection: &Collection) -> Result<Option<Rows>> {
    let Some(field) = collection.schema().and_then(|schema| schema.owner_field()) else { return Ok(None) };
    if access::administers(view, actor, collection.name())? {
        return Ok(None);
    }
    let who = match actor.service() {
        Some(service) => Principal::Service(service.into()),
        None => actor.principal(),
    };
    Rows::new(field, &who).map(Some)
}

/// Checks access again before an answer is sent: an actor who sees all rows in the older state that is shown must still do so
/// in the newest, of which `collection` is. Errors: `PermissionDenied`.
pub(in crate::documents) fn recheck_access(
    newest: &View,
    shown: &View,
    actor: &Actor,
    collection: &Collection,
) -> Result<()> {
    if of(newest, actor, collection)?.is_none() {
        return Ok(());
    }
    match Collection::find(shown, collection.name())? {
        Some(before) if of(shown, actor, &before)?.is_none() => Err(Error::PermissionDenied(format!(
            "{} may now see only documents of {} that it owns, so it cannot read revision {}, from before this rule",
            actor.name(),
            collection.name(),
            shown.revision()
        ))),
        _ => Ok(()),
    }
}

/// A filter, limited to the rows that the caller sees.
pub(in crate::documents) struct Among<'m> {
    pub(in crate::documents) wanted: Cow<'m, Matcher>,
    /// Row filter of the caller; `None` if all rows are visible.
    pub(in crate::documents) seen: Option<Matcher>,
}

/// A filter, limited to the rows that the actor sees.
pub(in crate::documents) fn among<'m>(
    view: &View,
    actor: &Actor,
    collection: &Collection,
    matcher: &'m Matcher,
) -> Result<Among<'m>> {
    Ok(within(of(view, actor, collection)?.as_ref(), matcher))
}

/// A filter, limited by a row filter; `None`: all rows are visible.
pub(in crate::documents) fn within<'m>(rows: Option<&Rows>, matcher: &'m Matcher) -> Among<'m> {
    match rows {
        None => Among { wanted: Cow::Borrowed(matcher), seen: None },
        Some(Rows { own, .. }) => {
            Among { wanted: Cow::Owned(matcher.clone().and(own.clone())), seen: Some(own.clone()) }
        }
    }
}

/// The filter for the documents of an owner, by the field that names it.
fn filter(field: &str, who: &Principal) -> Json {
    let whole = who.to_string();
    let (alone, inserted) = match who {
        Principal::Service(name) if field == OWNER => return json!({ OWNER: name }),
        Principal::Service(name) => (name, json!({ "$ne": Principal::Person(name.clone()).to_string() })),
        Principal::Person(name) if field != OWNER => (name, json!(whole)),
        _ => return json!({ field: whole }),
    };
    let called = json!({ "$in": [alone, whole] });
    if matches!(who, Principal::Person(_)) && collection::check_part("service", alone).is_err() {
        return json!({ field: called });
    }
    // The condition on the field also stands alone, so that an index on the field can be used.
    json!({ field: called, "$or": [{ field: whole }, { OWNER: inserted }] })
}

impl Rows {
    fn new(field: &str, who: &Principal) -> Result<Self> {
        let name = match who {
            Principal::Service(name) => name.clone(),
            other => other.to_string(),
        };
        Ok(Self { field: field.into(), name, own: Matcher::parse(&filter(field, who).to_string())? })
    }

    /// The row filter.
    pub(in crate::documents) fn own(&self) -> &Matcher {
        &self.own
    }

    /// Whether the row filter lets a document through.
    pub(in crate::documents) fn sees(&self, document: &Document<'_>) -> bool {
        self.own.matches(document)
    }

    /// A new document, whose owner field is filled in with the caller if it is missing.
    pub(in crate::documents) fn filled(&self, text: &str) -> Result<String> {
        let Path::Of(path) = path::parse("schema.ownerField", &self.field)? else { return Ok(text.into()) };
        let mut tree = Tree::text(text);
        let unfit =
            |why| Error::invalid(format!("document.{}", self.field), "", format!("cannot be set to the caller: {why}"));
        if tree.get_mut(&path).map_err(unfit)?.is_none() {
            *tree.make(&path).map_err(unfit)? = Tree::text(json!(self.name).to_string());
        }
        Ok(tree.to_text())
    }

    /// Checks that a document that is written belongs to the caller. Errors: `PermissionDenied`.
    pub(in crate::documents) fn check(&self, document: &Document<'_>) -> Result<()> {
        // A field with several values names no single owner.
        let path = path::parse("schema.ownerField", &self.field)?;
        if matches!(path.values(document).as_slice(), [Some(Value::Text(_))]) && self.sees(document) {
            return Ok(());
        }
        let Self { name, field, .. } = self;
        Err(Error::PermissionDenied(format!("{name} may only write documents whose {field} is {name}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::json::path::Known;

    /// Who owns a document with this text in its owner field, depending on who inserted it.
    fn owners(field: &str, says: &str, owner: &str) -> Vec<String> {
        let text = json!({ "by": says }).to_string();
        let document = Document { id: "a", text: &text, known: Known { owner, ..Known::default() } };
        let who = ["service/bob", "person/bob", "person/bob@x.org", "service/eve", "person/eve"];
        let sees = |who: &&str| Rows::new(field, &who.parse().unwrap()).unwrap().sees(&document);
        who.into_iter().filter(sees).map(str::to_owned).collect()
    }

    #[test]
    fn a_document_is_of_one_kind_of_who_is_called_so() {
        for (says, owner, whose) in [
            ("person/bob", "shop", "person/bob"),
            ("service/bob", "person/bob", "service/bob"),
            ("bob", "person/bob", "person/bob"),
            ("bob", "bob", "service/bob"),
            ("bob", "shop", "service/bob"),
            ("bob", "person/eve", "service/bob"),
            ("bob@x.org", "shop", "person/bob@x.org"),
        ] {
            assert_eq!(owners("by", says, owner), [whose], "{says} {owner}");
        }
        assert_eq!(owners(OWNER, "eve", "bob"), ["service/bob"]);
        assert_eq!(owners(OWNER, "eve", "person/bob"), ["person/bob"]);
        assert!(owners(OWNER, "bob", "shop").is_empty());
    }
}
