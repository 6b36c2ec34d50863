//! A document passing through a pipeline, and a writer for new ones.

use std::{borrow::Cow, cell::OnceCell};

use meshstore_api::{Error, Result, limits};

use crate::{
    documents::{
        json::{
            path::{self, Document, Metadata, Path},
            tree::write_name,
        },
        read::projection::Projection,
    },
    query::json_scanner::{JsonScanner, Member},
};

/// A value as JSON text; `None` if it is missing.
pub(super) type Json<'a> = Option<Cow<'a, str>>;

pub(super) const NULL: Cow<'static, str> = Cow::Borrowed("null");

/// A document in a pipeline.
pub(super) struct Row<'a> {
    /// The id is empty if a stage computed the document. It then has no built-in fields, and `_id` is an ordinary
    /// member.
    pub(super) document: Document<'a>,
    /// Caches the members, so that the text is scanned only once.
    members: OnceCell<Vec<Member<'a>>>,
    /// The members as supplied by `$unwind`, which avoids the scan. They do not point into this document's text.
    known_members: Option<&'a [Member<'a>]>,
}

impl<'a> Row<'a> {
    pub(super) fn stored(document: Document<'a>) -> Self {
        Self { document, members: OnceCell::new(), known_members: None }
    }

    pub(super) fn computed(text: &'a str) -> Self {
        Self::stored(Document { id: "", text, metadata: Metadata::default() })
    }

    /// A document whose members are known without scanning it.
    pub(super) fn with_members(document: Document<'a>, members: &'a [Member<'a>]) -> Self {
        Self { known_members: Some(members), ..Self::stored(document) }
    }

    /// The members, as slices of the document's own text.
    pub(super) fn members(&self) -> &[Member<'a>] {
        self.members.get_or_init(|| JsonScanner(self.document.text).members())
    }

    pub(super) fn member(&self, name: &str) -> Option<&'a str> {
        find_member(self.known_members.unwrap_or_else(|| self.members()), name)
    }

    /// The id or another built-in field.
    pub(super) fn builtin(&self, path: &Path) -> Json<'a> {
        path.values(&self.document).first()?.as_ref().map(|value| path::to_json(value).into())
    }

    /// The whole document, with its id.
    pub(super) fn to_json(&self) -> Cow<'a, str> {
        let Document { id, text, .. } = self.document;
        if id.is_empty() { text.into() } else { Projection::default().apply(id, text).into() }
    }
}

/// Finds a member by name. If the name is duplicated, the last one wins.
pub(super) fn find_member<'a>(members: &[Member<'a>], name: &str) -> Option<&'a str> {
    members.iter().rfind(|member| member.name == name).map(|member| member.value)
}

/// Writes an object or a list, which must fit on a page.
#[derive(Default)]
pub(super) struct Writer(String);

impl Writer {
    /// Adds a member, unless its value is missing. Errors: `Refused` if the object gets too large.
    pub(super) fn member(&mut self, name: &str, value: Option<&str>) -> Result<()> {
        let Some(value) = value else { return Ok(()) };
        self.0.push(if self.0.is_empty() { '{' } else { ',' });
        write_name(name, &mut self.0);
        self.append(value)
    }

    /// Adds an element. Errors: `Refused` if the list gets too large.
    pub(super) fn element(&mut self, value: &str) -> Result<()> {
        self.0.push(if self.0.is_empty() { '[' } else { ',' });
        self.append(value)
    }

    pub(super) fn into_object(self) -> String {
        if self.0.is_empty() { "{}".into() } else { self.0 + "}" }
    }

    pub(super) fn into_list(self) -> String {
        if self.0.is_empty() { "[]".into() } else { self.0 + "]" }
    }

    pub(super) fn capacity(&self) -> usize {
        self.0.capacity()
    }

    fn append(&mut self, value: &str) -> Result<()> {
        if self.0.len() + value.len() > limits::LIST_BYTES {
            return Err(Error::Refused(format!(
                "the pipeline would make a document of more than {} bytes, the limit of one response; collect fewer or smaller \
                 values in it",
                limits::LIST_BYTES
            )));
        }
        self.0.push_str(value);
        Ok(())
    }
}
