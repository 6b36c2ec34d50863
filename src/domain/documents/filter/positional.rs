//! Finds the element of a list that matched a filter: the one that `$` means in the path of an update.

use super::{Matcher, Node, condition::Condition};
use crate::{
    documents::json::path::{self, Document, FoundValue, Path, elements},
    query::value::{Segment, Value},
};

impl Matcher {
    /// The position that `$` stands for: the first element that meets a condition on `list`, or failing that, on
    /// another list. If there are several conditions, the last one in field order wins. `None` if no element meets a
    /// condition.
    pub(in crate::documents) fn matched_position(&self, document: &Document<'_>, list: &[Segment]) -> Option<usize> {
        let mut found = Vec::new();
        collect_matched_elements(&self.root, document, &mut found);
        let same_list = found.iter().rev().find(|(path, _)| *path == list);
        same_list.or(found.last()).map(|(_, position)| *position)
    }
}

/// For each condition on a list, collects the list's path and the position of the first element that meets the
/// condition.
fn collect_matched_elements<'n>(node: &'n Node, document: &Document<'_>, into: &mut Vec<(&'n [Segment], usize)>) {
    match node {
        Node::All(nodes) => nodes.iter().for_each(|node| collect_matched_elements(node, document, into)),
        Node::Any(nodes) => {
            if let Some(node) = nodes.iter().find(|node| node.matches(document)) {
                collect_matched_elements(node, document, into);
            }
        }
        Node::Field(Path::Member(path), conditions) => {
            let Some((depth, list)) = path::first_list(document.text, path) else { return };
            let Some((prefix, rest)) = path.split_at_checked(depth) else { return };
            let is_datetime = document.metadata.datetimes.contains(path);
            let list = Value::List(list.into());
            let elements = elements(&list);
            let first = |condition: &Condition| {
                elements.iter().position(|element| element_matches(condition, element, rest, is_datetime))
            };
            into.extend(conditions.iter().filter_map(first).map(|position| (prefix, position)));
        }
        Node::Not(_) | Node::Field(..) | Node::Exact(..) => {}
    }
}

/// Whether a single element meets a condition.
fn element_matches(condition: &Condition, element: &Value<'_>, rest: &[Segment], is_datetime: bool) -> bool {
    match (condition, element) {
        (
            Condition::Not(_)
            | Condition::Exists(_)
            | Condition::Size(_)
            | Condition::Contains(_)
            | Condition::ContainsDate(_),
            _,
        ) => false,
        (Condition::All(conditions), _) => {
            conditions.iter().any(|condition| element_matches(condition, element, rest, is_datetime))
        }
        (Condition::Element(element_test), _) if rest.is_empty() => element_test.matches(element, is_datetime),
        (condition, _) if rest.is_empty() => condition.matches(&[FoundValue::unexpanded(element.clone())], is_datetime),
        (condition, Value::Object(text)) => condition.matches(&path::filter_values(text, rest), is_datetime),
        _ => false,
    }
}
