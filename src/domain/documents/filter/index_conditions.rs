//! Translates a filter into conditions that indexes can serve (sargable predicates), for the query planner. Each of them
//! holds for every document that the filter matches.
//!
//! An index orders a datetime field by time, under a separate name ([`path::datetime_index_path`]), unless the index
//! was created before the field was declared as a datetime. In that case it orders the values as strings, and
//! everything within a day of the datetime is scanned. That is safe, since every index hit is checked against the
//! filter.

use meshstore_api::model::transaction::Relation;

use super::{
    Matcher, Node,
    condition::{Condition, ElementMatcher, ElementTest},
    operand::Operand,
};
use crate::{
    documents::json::{
        compare, datetime,
        path::{self, Path},
    },
    query::{
        Field,
        filter::{Check, Conditions, Test},
        value::{Segment, Value},
    },
};

/// The conditions found so far.
struct ConditionCollector<'m> {
    datetimes: &'m [Vec<Segment>],
    found: Conditions,
}

impl Matcher {
    /// The conditions that an index can serve. `datetimes` are the fields that the schema declares as datetimes.
    pub(in crate::documents) fn index_conditions(&self, datetimes: &[Vec<Segment>]) -> Conditions {
        ConditionCollector::collect(&self.root, datetimes)
    }

    /// Whether every document that it matches also matched under the legacy rules, which treat lists on a path and the order
    /// of members differently. If so, a partial index that was built under those rules misses no document.
    pub(in crate::documents) fn is_legacy_compatible(&self) -> bool {
        is_legacy_compatible(&self.root, false)
    }
}

fn is_legacy_compatible(node: &Node, negated: bool) -> bool {
    match node {
        Node::All(nodes) | Node::Any(nodes) => nodes.iter().all(|node| is_legacy_compatible(node, negated)),
        Node::Not(node) => is_legacy_compatible(node, !negated),
        Node::Field(Path::Member(path), conditions) => {
            conditions.iter().all(|condition| condition_is_legacy_compatible(condition, path, negated))
        }
        Node::Field(..) | Node::Exact(..) => true,
    }
}

fn condition_is_legacy_compatible(condition: &Condition, path: &[Segment], negated: bool) -> bool {
    let is_simple = |operand: &Operand| operand.value.is_scalar() && operand.date_type.is_none();
    match condition {
        Condition::Not(conditions) => {
            conditions.iter().all(|condition| condition_is_legacy_compatible(condition, path, !negated))
        }
        Condition::Equal(operand) if negated => path.len() == 1 && is_simple(operand),
        Condition::In(operands) if negated => path.len() == 1 && operands.iter().all(is_simple),
        Condition::Equal(_) | Condition::In(_) => path.len() <= 2 || !matches_missing(condition),
        Condition::Element(ElementMatcher { kind: ElementTest::Members(_), .. }) => false,
        Condition::Exists(_) | Condition::Size(_) => true,
        _ => !negated || path.len() == 1,
    }
}

/// Whether it holds for a missing value.
fn matches_missing(condition: &Condition) -> bool {
    match condition {
        Condition::Equal(operand) | Condition::Relates(_, operand) => operand.is_null(),
        Condition::In(operands) => operands.iter().any(Operand::is_null),
        _ => false,
    }
}

impl ConditionCollector<'_> {
    fn collect(node: &Node, datetimes: &[Vec<Segment>]) -> Conditions {
        let mut collector = ConditionCollector { datetimes, found: Conditions::default() };
        collector.add_node(node, None);
        collector.found
    }

    /// Collects the conditions of a node. Within `$elemMatch`, `prefix` is the path of the list.
    fn add_node(&mut self, node: &Node, prefix: Option<&[Segment]>) {
        match (node, prefix) {
            (Node::All(nodes), _) => nodes.iter().for_each(|node| self.add_node(node, prefix)),
            (Node::Any(nodes), None) => {
                self.found.disjunctions.push(nodes.iter().map(|node| Self::collect(node, self.datetimes)).collect());
            }
            (Node::Exact(Path::Member(path), conditions), None) => {
                conditions.iter().for_each(|condition| self.add_comparison(path, condition, false));
            }
            (Node::Field(Path::Member(rest), conditions), Some(prefix)) => {
                // A numeric segment may select from an element that is itself a list, which the joined path would not
                // reach.
                if rest.first().is_none_or(|first| first.element().is_some()) {
                    return;
                }
                let path = [prefix, rest].concat();
                // One element may lack the value while another has it. Then the index has no entry for a missing value.
                conditions
                    .iter()
                    .filter(|condition| !matches_missing(condition))
                    .for_each(|condition| self.add_condition(&path, condition));
            }
            (Node::Field(Path::Member(path), conditions), None) => {
                conditions.iter().for_each(|condition| self.add_condition(path, condition))
            }
            (Node::Field(Path::Id, conditions), None) => {
                for condition in conditions {
                    if let Some(check) = index_check(condition, |operand| Some(operand.value.clone())) {
                        self.found.tests.push(Test { field: Field::Key, check, expands_lists: false });
                    }
                }
            }
            _ => {}
        }
    }

    fn add_condition(&mut self, path: &[Segment], condition: &Condition) {
        match condition {
            Condition::All(conditions) => conditions.iter().for_each(|condition| self.add_condition(path, condition)),
            // An index has entries for an element of a list under the list's path, and for the element's members under
            // theirs; but none for the elements of an element that is itself a list.
            Condition::Element(ElementMatcher { kind: ElementTest::Value(conditions), .. }) => {
                let outermost = conditions.iter().filter(|condition| !matches!(condition, Condition::Element(_)));
                outermost.for_each(|condition| self.add_condition(path, condition));
            }
            Condition::Element(ElementMatcher { kind: ElementTest::Members(matcher), .. }) => {
                self.add_node(&matcher.root, Some(path))
            }
            // The condition also matches if a list element lacks the object that should contain the value, and an index
            // does not have an entry for every such case.
            condition if path.len() > 2 && matches_missing(condition) => {}
            condition => self.add_comparison(path, condition, true),
        }
    }

    /// Adds the index conditions for a comparison. A datetime gets exact bounds for an index that orders by time, and wider
    /// ones for an index that orders strings.
    fn add_comparison(&mut self, path: &[Segment], condition: &Condition, expands_lists: bool) {
        let mut push = |path: Vec<Segment>, check: Option<Check>| {
            self.found.tests.extend(check.map(|check| Test { field: Field::Value(path), check, expands_lists }));
        };
        let is_date = match condition {
            Condition::Equal(operand) | Condition::Relates(_, operand) => operand.date_type.is_some(),
            Condition::In(operands) => operands.iter().any(|operand| operand.date_type.is_some()),
            _ => false,
        };
        let holds_datetimes = self.datetimes.iter().any(|field| field == path);
        if !holds_datetimes && !is_date {
            return push(path.to_vec(), index_check(condition, |operand| Some(operand.value.clone())));
        }
        if holds_datetimes && !matches!(condition, Condition::StartsWith(_) | Condition::Matches(_)) {
            let normalized =
                |operand: &Operand| Some(operand.datetime.clone().unwrap_or_else(|| operand.value.clone()));
            push(path::datetime_index_path(path), index_check(condition, normalized));
        }
        match condition {
            Condition::Equal(operand) | Condition::Relates(_, operand) if matches!(operand.value, Value::Text(_)) => {
                let Some((low, high)) = datetime::string_bounds(&operand.value) else { return };
                let relation =
                    if let Condition::Relates(relation, _) = condition { *relation } else { Relation::Equal };
                if !matches!(relation, Relation::Less | Relation::LessOrEqual) {
                    push(path.to_vec(), Some(Check::Relates(Relation::GreaterOrEqual, low)));
                }
                if !matches!(relation, Relation::Greater | Relation::GreaterOrEqual) {
                    push(path.to_vec(), Some(Check::Relates(Relation::Less, high)));
                }
            }
            Condition::In(operands) if is_date && operands.iter().all(|operand| operand.datetime.is_some()) => {
                let times = || operands.iter().filter_map(|operand| operand.datetime.as_ref());
                let order = |one: &&Value<'_>, other: &&Value<'_>| compare::order(one, other);
                let low = times().min_by(order).and_then(datetime::string_bounds).map(|(low, _)| low);
                let high = times().max_by(order).and_then(datetime::string_bounds).map(|(_, high)| high);
                push(path.to_vec(), low.map(|low| Check::Relates(Relation::GreaterOrEqual, low)));
                push(path.to_vec(), high.map(|high| Check::Relates(Relation::Less, high)));
            }
            // Values other than strings have one spelling only.
            condition => {
                let plain =
                    |operand: &Operand| Some(operand.value.clone()).filter(|value| !matches!(value, Value::Text(_)));
                push(path.to_vec(), index_check(condition, plain));
            }
        }
    }
}

/// The index check for a condition, with each operand mapped by `translate`; `None` if no index can serve it.
fn index_check(condition: &Condition, translate: impl Fn(&Operand) -> Option<Value<'static>>) -> Option<Check> {
    match condition {
        Condition::Equal(operand) => translate(operand).map(Check::Equal),
        // Nothing is less or greater than null, so only equality remains.
        Condition::Relates(Relation::GreaterOrEqual | Relation::LessOrEqual, operand) if operand.is_null() => {
            Some(Check::Equal(Value::Null))
        }
        Condition::Relates(relation, operand) => translate(operand).map(|value| Check::Relates(*relation, value)),
        Condition::In(operands) => operands.iter().map(translate).collect::<Option<Vec<_>>>().map(Check::In),
        Condition::StartsWith(prefix) => Some(Check::StartsWith(prefix.clone())),
        Condition::Matches(pattern) if !pattern.prefix.is_empty() => Some(Check::StartsWith(pattern.prefix.clone())),
        _ => None,
    }
}
