//! Finds the element of a list that matched a filter: the one that `$` means in the path of an update.

use super::{Matcher, Node, condition::Test};
use crate::{
    documents::json::path::{self, Document, Found, Path, elements},
    query::value::{Segment, Value},
};

impl Matcher {
    /// The first element that meets a condition on the list under this path, or else one on another list. Of several
    /// conditions the last counts, in the order of their fields. `None`: the filter has no condition that an element meets.
    pub(in crate::documents) fn element(&self, document: &Document<'_>, list: &[Segment]) -> Option<usize> {
        let mut found = Vec::new();
        elements_of(&self.root, document, &mut found);
        let own = found.iter().rev().find(|(path, _)| *path == list);
        own.or(found.last()).map(|(_, at)| *at)
    }
}

/// The lists on which the filter has conditions, each with the element that met one.
fn elements_of<'n>(node: &'n Node, document: &Document<'_>, into: &mut Vec<(&'n [Segment], usize)>) {
    match node {
        Node::All(nodes) => nodes.iter().for_each(|node| elements_of(node, document, into)),
        Node::Any(nodes) => {
            if let Some(node) = nodes.iter().find(|node| node.holds(document)) {
                elements_of(node, document, into);
            }
        }
        Node::Field(Path::Of(path), tests) => {
            let Some((names, list)) = path::first_list(document.text, path) else { return };
            let Some((front, rest)) = path.split_at_checked(names) else { return };
            let moments = document.known.moments.contains(path);
            let list = Value::List(list.into());
            let elements = elements(&list);
            let first = |test: &Test| elements.iter().position(|element| is_found(test, element, rest, moments));
            into.extend(tests.iter().filter_map(first).map(|at| (front, at)));
        }
        Node::Not(_) | Node::Field(..) => {}
    }
}

/// Whether a single element meets a condition.
fn is_found(test: &Test, element: &Value<'_>, rest: &[Segment], moments: bool) -> bool {
    match (test, element) {
        (Test::Not(_) | Test::Exists(_) | Test::Size(_) | Test::Contains(_), _) => false,
        (Test::All(tests), _) => tests.iter().any(|test| is_found(test, element, rest, moments)),
        (Test::Element(wanted), _) if rest.is_empty() => wanted.holds(element, moments),
        (test, _) if rest.is_empty() => test.holds(&[Found::alone(element.clone())], moments),
        (test, Value::Object(text)) => test.holds(&path::found(text, rest), moments),
        _ => false,
    }
}
