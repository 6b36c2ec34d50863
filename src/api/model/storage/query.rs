//! Queries for the values of a namespace, their plans (EXPLAIN), and secondary indexes.

use crate::model::{filter::Filter, kv::Entry};

/// A field to sort by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortField {
    /// The field, in the notation of filters.
    pub field: String,
    /// Whether the order is descending. Values without the field come last in either order.
    pub descending: bool,
}

impl SortField {
    /// Sorts in ascending order.
    pub fn ascending(field: impl Into<String>) -> Self {
        Self { field: field.into(), descending: false }
    }

    /// Sorts in descending order.
    pub fn descending(field: impl Into<String>) -> Self {
        Self { field: field.into(), descending: true }
    }
}

/// A query for the values of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// Selects the values.
    pub filter: Filter,
    /// The fields to sort by. Values that are equal in all of them are in the order of their keys.
    pub sort: Vec<SortField>,
    /// The maximum number of values on the page; `None` for 100.
    pub limit: Option<u32>,
    /// How many values to skip before the first page.
    pub offset: u64,
    /// The `next_cursor` of the previous page; empty for the first.
    pub cursor: String,
    /// Whether to return the attributes, too.
    pub attributes: bool,
}

/// A page of results, and the query plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The values.
    pub entries: Vec<Entry>,
    /// The cursor for the next page; empty if there is none.
    pub next_cursor: String,
    /// The query plan.
    pub explanation: Explanation,
}

/// The plan of a query, and what it cost for this page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explanation {
    /// What was scanned.
    pub access: Access,
    /// Whether the results had to be sorted in memory.
    pub sorted: bool,
    /// How many keys were scanned, of values or in an index.
    pub keys_examined: u64,
    /// How many values were compared with the filter, by their content or by their entry in an index.
    pub values_examined: u64,
    /// How many values are on the page.
    pub returned: u64,
    /// Indexes that are still being built, and therefore not used.
    pub building: Vec<String>,
}

/// What a query scans.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// All values.
    #[default]
    Scan,
    /// A range of keys.
    Keys,
    /// One or more ranges of an index.
    Index {
        /// The name of the index. For a union of several, their names with [`Access::UNION_SEPARATOR`] between them.
        name: String,
        /// How many of its fields, from the first, restrict the ranges. 0 if the whole index is scanned for its order.
        fields: u32,
        /// The number of ranges.
        ranges: u32,
        /// Whether the index provides the requested order.
        ordered: bool,
    },
}

impl Access {
    /// Separates the names of indexes that serve different alternatives of a filter.
    pub const UNION_SEPARATOR: &str = " | ";
}

/// An index on fields of the values of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Index {
    /// The name.
    pub name: String,
    /// The indexed fields, in order.
    pub fields: Vec<SortField>,
    /// Whether the index is complete, and used by queries.
    pub ready: bool,
    /// How many values have been processed to build it.
    pub built: u64,
}
