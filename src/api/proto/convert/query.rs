//! Conversions of queries and indexes.

use super::{
    expected, list,
    v1::{self, FilterOperator, filter, query_explanation},
};
use crate::{
    Error, Result,
    model::{
        filter::{Comparison, Filter, Operator},
        kv::Entry,
        mesh::Page,
        query::{Access, Explanation, Found, Index, Query, SortField},
    },
};

convert_enum!(Operator <=> FilterOperator { Eq, Ne, Gt, Gte, Lt, Lte, Contains, StartsWith, EndsWith, In, Nin } without Matches);

impl From<Filter> for v1::Filter {
    fn from(filter: Filter) -> Self {
        let list = |filters: Vec<Filter>| v1::FilterList { filters: list::convert(filters) };
        let filter = match filter {
            Filter::All(filters) => filter::Filter::All(list(filters)),
            Filter::Any(filters) => filter::Filter::Any(list(filters)),
            Filter::Not(filter) => filter::Filter::Not(Box::new((*filter).into())),
            Filter::Field(Comparison { field, operator, operand: value_json, like_mongodb }) => {
                let operator = FilterOperator::from(operator).into();
                filter::Filter::Field(v1::FieldCondition { field, operator, value_json, like_mongodb })
            }
        };
        Self { filter: Some(filter) }
    }
}

/// Converts a filter from a request; without one, everything matches. Errors: `InvalidArgument`, which names the path. The
/// decoder has limited the depth of nesting already.
pub fn filter(wire: Option<v1::Filter>) -> Result<Filter> {
    wire.map_or_else(|| Ok(Filter::default()), |wire| decode_filter(wire, "filter"))
}

/// Adds a filter in MongoDB's notation to the filter of a request. An empty `filter_json` adds nothing.
pub fn with_notation(wire: Option<v1::Filter>, filter_json: &str) -> Option<v1::Filter> {
    if filter_json.is_empty() {
        return wire;
    }
    let operator = v1::FilterOperator::Matches.into();
    let condition = v1::FieldCondition { operator, value_json: filter_json.into(), ..v1::FieldCondition::default() };
    let mut filters = vec![v1::Filter { filter: Some(filter::Filter::Field(condition)) }];
    match wire {
        Some(v1::Filter { filter: Some(filter::Filter::All(list)) }) => filters.extend(list.filters),
        other => filters.extend(other),
    }
    Some(v1::Filter { filter: Some(filter::Filter::All(v1::FilterList { filters })) })
}

/// Removes the filter in MongoDB's notation from the filter of a request, and returns it; empty if there is none.
/// Errors: `InvalidArgument`.
pub fn take_notation(wire: &mut Option<v1::Filter>) -> Result<String> {
    let is_notation = |wire: &mut v1::Filter| matches!(&wire.filter, Some(filter::Filter::Field(condition)) if has_matches_operator(condition));
    let extracted = match wire {
        Some(v1::Filter { filter: Some(filter::Filter::All(list)) }) => list.filters.extract_if(.., is_notation).next(),
        _ => wire.take_if(is_notation),
    };
    match extracted.and_then(|extracted| extracted.filter) {
        Some(filter::Filter::Field(v1::FieldCondition { field, .. })) if !field.is_empty() => {
            Err(Error::invalid("filter.field", field, "must be empty for the operator MATCHES"))
        }
        Some(filter::Filter::Field(condition)) if condition.value_json.trim().is_empty() => {
            Err(Error::invalid("filter.value", "", "must be a filter for the operator MATCHES; {} matches all values"))
        }
        Some(filter::Filter::Field(condition)) => Ok(condition.value_json),
        _ => Ok(String::new()),
    }
}

fn has_matches_operator(condition: &v1::FieldCondition) -> bool {
    condition.operator == i32::from(v1::FilterOperator::Matches)
}

fn decode_filter(wire: v1::Filter, path: &str) -> Result<Filter> {
    let list = |name: &str, list: v1::FilterList| {
        let filters = list.filters.into_iter().enumerate();
        filters.map(|(at, filter)| decode_filter(filter, &format!("{path}.{name}[{at}]"))).collect::<Result<_>>()
    };
    let empty = || Error::invalid(path, "", "must be one of all, any, not, field");
    Ok(match wire.filter.ok_or_else(empty)? {
        filter::Filter::All(filters) => Filter::All(list("and", filters)?),
        filter::Filter::Any(filters) => Filter::Any(list("or", filters)?),
        filter::Filter::Not(filter) => Filter::Not(Box::new(decode_filter(*filter, &format!("{path}.not"))?)),
        filter::Filter::Field(condition) if has_matches_operator(&condition) => {
            let rule = "can be used only once, as the whole filter or directly in its `all`; combine filters with $and, $or and $nor";
            return Err(Error::invalid(format!("{path}.operator"), "MATCHES", rule));
        }
        filter::Filter::Field(v1::FieldCondition { field, operator: wire, value_json: operand, like_mongodb }) => {
            let unknown = || {
                Error::invalid(
                    format!("{path}.operator"),
                    wire.to_string(),
                    "must be an operator that this node supports",
                )
            };
            let operator = Operator::from_wire(wire).ok_or_else(unknown)?;
            Filter::Field(Comparison { field, operator, operand, like_mongodb })
        }
    })
}

convert_struct!(SortField <=> SortField { field, descending });

/// Converts any repeated field, not only sort fields.
pub use super::macros::list::convert as fields;

impl v1::StorageQueryRequest {
    /// Creates the request from a query.
    pub fn of(namespace: &str, query: Query, explain: bool) -> Self {
        let Query { filter, sort, limit, offset, cursor, attributes } = query;
        let filter = (!filter.is_empty()).then(|| filter.into());
        let namespace = namespace.to_owned();
        let sort = list::convert(sort);
        Self { read: None, namespace, filter, sort, limit, offset, cursor, include_metadata: attributes, explain }
    }

    /// The query in the request. Errors: `InvalidArgument`.
    pub fn open(self) -> Result<Query> {
        let Self { read: _, namespace: _, filter: wire, sort, limit, offset, cursor, include_metadata, explain: _ } =
            self;
        let attributes = include_metadata;
        Ok(Query { filter: filter(wire)?, sort: list::convert(sort), limit, offset, cursor, attributes })
    }
}

impl v1::StorageQueryResponse {
    /// Builds the response. It has the query plan only with `explain`.
    pub fn new(header: v1::ReadHeader, found: Found, explain: bool) -> Self {
        let Found { entries, next_cursor, explanation } = found;
        Self {
            header: Some(header),
            entries: list::convert(entries),
            next_cursor,
            explanation: explain.then(|| explanation.into()),
        }
    }
}

impl TryFrom<v1::StorageQueryResponse> for Page<Entry> {
    type Error = Error;

    fn try_from(response: v1::StorageQueryResponse) -> Result<Self> {
        let v1::StorageQueryResponse { header, entries, next_cursor, explanation: _ } = response;
        super::decode_page_items_first(header, entries, next_cursor)
    }
}

impl From<Explanation> for v1::QueryExplanation {
    fn from(explanation: Explanation) -> Self {
        let Explanation { access, sorted, keys_examined, values_examined, returned, building } = explanation;
        let access = match access {
            Access::Scan => query_explanation::Access::Scan(true),
            Access::Keys => query_explanation::Access::KeyRange(true),
            Access::Index { name, fields, ranges, ordered } => {
                query_explanation::Access::Index(v1::IndexAccess { name, fields, ranges, ordered })
            }
        };
        Self { access: Some(access), sorted, keys_examined, values_examined, returned, building }
    }
}

impl TryFrom<v1::QueryExplanation> for Explanation {
    type Error = Error;

    fn try_from(wire: v1::QueryExplanation) -> Result<Self> {
        let v1::QueryExplanation { access, sorted, keys_examined, values_examined, returned, building } = wire;
        let access = match expected("access", access)? {
            query_explanation::Access::Scan(_) => Access::Scan,
            query_explanation::Access::KeyRange(_) => Access::Keys,
            query_explanation::Access::Index(v1::IndexAccess { name, fields, ranges, ordered }) => {
                Access::Index { name, fields, ranges, ordered }
            }
        };
        Ok(Self { access, sorted, keys_examined, values_examined, returned, building })
    }
}

convert_struct!(Index <=> IndexInfo { name, fields via list, ready, built });
read_response!(ListIndexesResponse, Vec<Index>, |indexes| Self { indexes: list::convert(indexes) });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_round_trips() {
        let each = Operator::ALL.iter().map(|(operator, _)| Filter::field("a", *operator, "[1.0]")).collect();
        let tree = Filter::All(vec![Filter::Any(each), Filter::field("$key", Operator::Eq, "\"k\"").negated()]);
        assert_eq!(filter(Some(tree.clone().into())), Ok(tree));
        assert_eq!(filter(None), Ok(Filter::default()));
    }

    #[test]
    fn an_empty_filter_or_unknown_operator_is_refused_with_its_path() {
        let unknown =
            v1::FieldCondition { field: "a".into(), operator: 99, value_json: "1".into(), like_mongodb: false };
        let unknown = v1::Filter { filter: Some(filter::Filter::Field(unknown)) };
        for (inner, path) in [(v1::Filter { filter: None }, "filter.or[0]"), (unknown, "filter.or[0].operator")] {
            let list = v1::FilterList { filters: vec![inner] };
            let wire = v1::Filter { filter: Some(filter::Filter::Any(list)) };
            assert!(matches!(filter(Some(wire)), Err(Error::InvalidArgument { field, .. }) if field == path), "{path}");
        }
    }
}
