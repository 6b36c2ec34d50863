//! Translates a filter into conditions that indexes can serve. Each of them holds for every document that the filter matches.
//!
//! An index either orders the moments of a field by time, under another name ([`path::moments_of`]); or, if it was declared
//! before the field was, it orders them as texts. In the second case, everything within a day of the moment is searched. That
//! is safe, since whatever an index finds is checked against the filter.

use meshstore_api::model::transaction::Relation;

use super::{
    Matcher, Node,
    condition::{Element, Operand, Test, What},
};
use crate::{
    documents::json::{
        datetime,
        path::{self, Path},
    },
    query::{
        Field,
        filter::{self as query, Check},
        value::{Segment, Value},
    },
};

/// The conditions found so far.
struct Narrowing<'m> {
    moments: &'m [Vec<Segment>],
    found: Vec<query::Test>,
}

impl Matcher {
    /// The conditions that an index can serve; `moments` are the fields that hold these.
    pub(in crate::documents) fn conjuncts(&self, moments: &[Vec<Segment>]) -> Vec<query::Test> {
        let mut narrowing = Narrowing { moments, found: Vec::new() };
        narrowing.node(&self.root, None);
        narrowing.found
    }

    /// Whether it matches nothing that it did not match by earlier rules, which treated lists on a path, and the order of
    /// members, differently. If so, a partial index that was built by those rules has all documents that match today.
    pub(in crate::documents) fn is_settled(&self) -> bool {
        is_settled(&self.root, false)
    }
}

fn is_settled(node: &Node, negated: bool) -> bool {
    match node {
        Node::All(nodes) | Node::Any(nodes) => nodes.iter().all(|node| is_settled(node, negated)),
        Node::Not(node) => is_settled(node, !negated),
        Node::Field(Path::Of(path), tests) => tests.iter().all(|test| is_settled_of(test, path, negated)),
        Node::Field(..) => true,
    }
}

fn is_settled_of(test: &Test, path: &[Segment], negated: bool) -> bool {
    let is_simple = |operand: &Operand| operand.value.is_scalar() && !operand.is_dated;
    match test {
        Test::Not(tests) => tests.iter().all(|test| is_settled_of(test, path, !negated)),
        Test::Equal(operand) if negated => path.len() == 1 && is_simple(operand),
        Test::In(operands) if negated => path.len() == 1 && operands.iter().all(is_simple),
        Test::Equal(_) | Test::In(_) => path.len() <= 2 || !is_of_nothing(test),
        Test::Element(Element { what: What::Members(_), .. }) => false,
        Test::Exists(_) | Test::Size(_) => true,
        _ => !negated || path.len() == 1,
    }
}

/// Whether it holds for a missing value.
fn is_of_nothing(test: &Test) -> bool {
    match test {
        Test::Equal(operand) | Test::Relates(_, operand) => operand.is_null(),
        Test::In(operands) => operands.iter().any(Operand::is_null),
        _ => false,
    }
}

impl Narrowing<'_> {
    /// `front`: the list whose elements the conditions are about.
    fn node(&mut self, node: &Node, front: Option<&[Segment]>) {
        match (node, front) {
            (Node::All(nodes), _) => nodes.iter().for_each(|node| self.node(node, front)),
            (Node::Field(Path::Of(rest), tests), Some(front)) => {
                // The number may select an element of an element that is itself a list. The joined path would not lead there.
                if rest.first().is_none_or(|first| first.element().is_some()) {
                    return;
                }
                let path = [front, rest].concat();
                // One element may lack the value while another has it. Then the index has no entry for a missing value.
                tests.iter().filter(|test| !is_of_nothing(test)).for_each(|test| self.test(&path, test));
            }
            (Node::Field(Path::Of(path), tests), None) => tests.iter().for_each(|test| self.test(path, test)),
            (Node::Field(Path::Id, tests), None) => {
                for test in tests {
                    if let Some(check) = check_of(test, |operand| Some(operand.value.clone())) {
                        self.found.push(query::Test { field: Field::Key, check });
                    }
                }
            }
            _ => {}
        }
    }

    fn test(&mut self, path: &[Segment], test: &Test) {
        match test {
            Test::All(tests) => tests.iter().for_each(|test| self.test(path, test)),
            // An index has entries for an element of a list under the list's path, and for the element's members under
            // theirs; but none for the elements of an element that is itself a list.
            Test::Element(Element { what: What::Value(tests), .. }) => {
                let outermost = tests.iter().filter(|test| !matches!(test, Test::Element(_)));
                outermost.for_each(|test| self.test(path, test));
            }
            Test::Element(Element { what: What::Members(matcher), .. }) => self.node(&matcher.root, Some(path)),
            // A missing value also counts if a list element lacks the object that should contain it, and an index does not
            // have an entry for each of these.
            test if path.len() > 2 && is_of_nothing(test) => {}
            test => self.compared(path, test),
        }
    }

    fn compared(&mut self, path: &[Segment], test: &Test) {
        let mut push = |path: Vec<Segment>, check: Option<Check>| {
            self.found.extend(check.map(|check| query::Test { field: Field::Value(path), check }));
        };
        let is_dated = match test {
            Test::Equal(operand) | Test::Relates(_, operand) => operand.is_dated,
            Test::In(operands) => operands.iter().any(|operand| operand.is_dated),
            _ => false,
        };
        let holds_moments = self.moments.iter().any(|field| field == path);
        if !holds_moments && !is_dated {
            return push(path.to_vec(), check_of(test, |operand| Some(operand.value.clone())));
        }
        if holds_moments && !matches!(test, Test::StartsWith(_)) {
            let normal = |operand: &Operand| Some(operand.moment.clone().unwrap_or_else(|| operand.value.clone()));
            push(path::moments_of(path), check_of(test, normal));
        }
        match test {
            Test::Equal(operand) | Test::Relates(_, operand) if matches!(operand.value, Value::Text(_)) => {
                let Some((low, high)) = datetime::around(&operand.value) else { return };
                let relation = if let Test::Relates(relation, _) = test { *relation } else { Relation::Equal };
                if !matches!(relation, Relation::Less | Relation::LessOrEqual) {
                    push(path.to_vec(), Some(Check::Relates(Relation::GreaterOrEqual, low)));
                }
                if !matches!(relation, Relation::Greater | Relation::GreaterOrEqual) {
                    push(path.to_vec(), Some(Check::Relates(Relation::Less, high)));
                }
            }
            // Other values than texts have one spelling only.
            test => {
                let plain =
                    |operand: &Operand| Some(operand.value.clone()).filter(|value| !matches!(value, Value::Text(_)));
                push(path.to_vec(), check_of(test, plain));
            }
        }
    }
}

/// The condition for an index, if it can serve the test; `of` translates each operand.
fn check_of(test: &Test, of: impl Fn(&Operand) -> Option<Value<'static>>) -> Option<Check> {
    match test {
        Test::Equal(operand) => of(operand).map(Check::Equal),
        // Nothing is less or greater than null, so only equality remains.
        Test::Relates(Relation::GreaterOrEqual | Relation::LessOrEqual, operand) if operand.is_null() => {
            Some(Check::Equal(Value::Null))
        }
        Test::Relates(relation, operand) => of(operand).map(|value| Check::Relates(*relation, value)),
        Test::In(operands) => operands.iter().map(of).collect::<Option<Vec<_>>>().map(Check::In),
        Test::StartsWith(front) => Some(Check::StartsWith(front.clone())),
        _ => None,
    }
}
