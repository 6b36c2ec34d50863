//! `$unwind`: outputs one document for each element of a list.

use std::{ptr, slice};

use meshstore_api::{Error, Result};

use super::{
    pipeline::{members, string, unsupported},
    row::{NULL, Row, find_member},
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
    /// The field that receives the element's position (`includeArrayIndex`).
    index: Option<Vec<Segment>>,
    /// Whether a document is still output if the list is missing, null or empty (`preserveNullAndEmptyArrays`).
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
    fn find<'a>(&self, row: &Row<'a>) -> Option<&'a str> {
        let (first, rest) = self.path.split_first()?;
        let member =
            |object: &'a str, name| value::find(object, slice::from_ref(name)).filter(|_| object.starts_with('{'));
        rest.iter().try_fold(find_member(row.members(), first.name())?, member)
    }

    /// Outputs the row with `tree` as its content, adding the element's position if that was requested.
    fn emit(&self, row: &Row<'_>, mut tree: Tree, position: Option<usize>, next: &mut Next<'_>) -> Result<Flow> {
        if let Some(index) = &self.index {
            let position = position.map_or(NULL.into(), |position| position.to_string());
            *tree.get_or_create_through_null(index).map_err(|reason| self.path_error(&reason))? = Tree::text(position);
        }
        let text = tree.to_text();
        drop(tree);
        next.budget.holding(text.len(), || next.push(&Row::stored(Document { text: &text, ..row.document })))
    }

    /// Outputs one document for each element of `list`, which must be a slice of the row's text.
    fn emit_each<'a>(&self, row: &Row<'a>, list: &'a str, next: &mut Next<'_>) -> Result<Flow> {
        let (before, rest) = row.document.text.split_at(list.as_ptr().addr() - row.document.text.as_ptr().addr());
        let (_, after) = rest.split_at(list.len());
        let mut members = row.members().to_vec();
        let member_position = members.iter().position(|member| ptr::eq(member.value, list));
        let mut text = String::with_capacity(row.document.text.len());
        let held_bytes = text.capacity() + size_of_val(members.as_slice());
        for (position, element) in JsonScanner(list).elements().enumerate() {
            text.clear();
            text.extend([before, element, after]);
            let flow =
                next.budget.holding(held_bytes, || match member_position.and_then(|at| members.get_mut(at)) {
                    // Only this member changes, so the next stage need not scan the text again.
                    Some(member) if self.index.is_none() => {
                        member.value = element;
                        next.push(&Row::with_members(Document { text: &text, ..row.document }, &members))
                    }
                    _ => self.emit(row, Tree::text(text.as_str()), Some(position), next),
                })?;
            if flow == Flow::Stop {
                return Ok(Flow::Stop);
            }
        }
        Ok(Flow::Continue)
    }

    fn path_error(&self, reason: &PathError) -> Error {
        Error::invalid(&self.location, "", format!("cannot write a field: {reason}"))
    }
}

impl Stage for Unwind {
    fn push(&mut self, row: &Row<'_>, next: &mut Next<'_>) -> Result<Flow> {
        let text = row.document.text;
        let list = match self.find(row) {
            None | Some("null") if !self.keeps_empty => return Ok(Flow::Continue),
            Some(list) if list.starts_with('[') => list,
            _ => return self.emit(row, Tree::text(text), None, next),
        };
        if self.keeps_empty && JsonScanner(list).elements().next().is_none() {
            let mut tree = Tree::text(text);
            tree.remove(&self.path).map_err(|reason| self.path_error(&reason))?;
            return self.emit(row, tree, None, next);
        }
        self.emit_each(row, list, next)
    }
}
