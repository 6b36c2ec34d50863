//! `$unwind`: a document for each element of a list.

use std::slice;

use meshstore_api::{Error, Result};

use super::{
    pipeline::{members, string, unsupported},
    row::{NULL, Row},
    stage::{Flow, Next, Stage},
    types::Input,
};
use crate::{
    documents::json::{
        path::{Document, Path},
        tree::{PathError, Tree},
    },
    query::{
        json_scanner::JsonScanner,
        value::{self, Segment},
    },
};

pub(super) struct Unwind {
    location: String,
    path: Vec<Segment>,
    /// Where to put the position of the element.
    index: Option<Vec<Segment>>,
    /// Whether a document without elements passes.
    keeps_empty: bool,
}

impl Unwind {
    /// Errors: `InvalidArgument` naming `location`.
    pub(super) fn parse(location: &str, text: &str, input: &Input) -> Result<Self> {
        let field = |location: &str, name: &str| match input.path(location, name)? {
            Path::Member(path) => Ok(path),
            Path::Id | Path::Builtin(_) => {
                Err(Error::invalid(location, name, "must be a field of the document itself"))
            }
        };
        let options = if text.starts_with('{') { members(location, text)? } else { vec![("path".into(), text)] };
        let mut path = String::new();
        let mut index = None;
        let mut keeps_empty = false;
        for (name, text) in options {
            let location = format!("{location}.{name}");
            match name.as_str() {
                "path" => path = string(&location, text)?,
                "includeArrayIndex" => index = Some(field(&location, &string(&location, text)?)?),
                "preserveNullAndEmptyArrays" => {
                    keeps_empty = text.parse().map_err(|_| Error::invalid(location, text, "must be true or false"))?;
                }
                _ => return Err(unsupported(&location, &name, "path, includeArrayIndex, preserveNullAndEmptyArrays")),
            }
        }
        let Some(name) = path.strip_prefix('$') else {
            return Err(Error::invalid(location, path, "must name a field with a $ in front, such as \"$items\""));
        };
        Ok(Self { location: location.into(), path: field(location, name)?, index, keeps_empty })
    }

    /// The value to unwind, which is reached through objects only.
    fn find<'a>(&self, text: &'a str) -> Option<&'a str> {
        let member =
            |object: &'a str, name| value::find(object, slice::from_ref(name)).filter(|_| object.starts_with('{'));
        self.path.iter().try_fold(text.trim_start(), member)
    }

    /// Passes a document on with another text, and with the position of its element if that is wanted.
    fn pass(&self, row: &Row<'_>, mut tree: Tree, position: Option<usize>, next: &mut Next<'_>) -> Result<Flow> {
        if let Some(index) = &self.index {
            let position = position.map_or(NULL.into(), |position| position.to_string());
            *tree.get_or_create_through_null(index).map_err(|why| self.unreachable(&why))? = Tree::text(position);
        }
        let text = tree.to_text();
        drop(tree);
        next.budget.holding(text.len(), || next.push(&Row::stored(Document { text: &text, ..row.document })))
    }

    fn unreachable(&self, why: &PathError) -> Error {
        Error::invalid(&self.location, "", format!("cannot write a field: {why}"))
    }
}

impl Stage for Unwind {
    fn push(&mut self, row: &Row<'_>, next: &mut Next<'_>) -> Result<Flow> {
        let text = row.document.text;
        let list = match self.find(text) {
            None | Some("null") if !self.keeps_empty => return Ok(Flow::Continue),
            Some(list) if list.starts_with('[') => list,
            _ => return self.pass(row, Tree::text(text), None, next),
        };
        let mut elements = JsonScanner(list).elements().peekable();
        if self.keeps_empty && elements.peek().is_none() {
            let mut tree = Tree::text(text);
            tree.remove(&self.path).map_err(|why| self.unreachable(&why))?;
            return self.pass(row, tree, None, next);
        }
        // The list is a part of the text.
        let (before, rest) = text.split_at(list.as_ptr().addr() - text.as_ptr().addr());
        let (_, after) = rest.split_at(list.len());
        for (position, element) in elements.enumerate() {
            if self.pass(row, Tree::text([before, element, after].concat()), Some(position), next)? == Flow::Stop {
                return Ok(Flow::Stop);
            }
        }
        Ok(Flow::Continue)
    }
}
