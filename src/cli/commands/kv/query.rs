//! `meshstore kv query`: finds values by their content.

use std::collections::BTreeMap;

use clap::Args;
use meshstore_client::{Filter, Kv, KvQuery, PageRequest};
use serde::de::IgnoredAny;

use super::{NamespaceArg, render};
use crate::{
    failure::Failure,
    input::{self, at::At, condition, paging::Paging, sort_order},
    output::explain,
    session::Session,
};

const CONDITIONS: &str = "\
CONDITION is FIELD OPERATOR VALUE:
  FIELD     Path such as address.city or tags.0; or $key, $value or $metadata
  OPERATOR  = != > >= < <= ^= (begins with) $= (ends with) *= (contains); or a
            word with spaces around it: eq ne gt gte lt lte startsWith endsWith
            contains in nin
  VALUE     JSON or plain text; in quotes it is always text

FILTER is in the notation of mongosh, such as {age: {$gte: 18}}.
Or it is a condition as JSON, or an array of conditions that must all hold, also with `or` and `not`:
  [{\"field\": \"age\", \"operator\": \"gte\", \"value\": 18},
   {\"or\": [...]}, {\"not\": {...}}]";

/// Selects values.
#[derive(Args, Clone, Debug)]
pub(crate) struct FilterArgs {
    /// Filter as JSON or as in mongosh; @FILE reads a file, - standard input [default: all values]
    #[arg(value_name = "FILTER")]
    filter: Option<String>,
    /// Condition such as 'age>=18'. May be repeated; all must hold
    #[arg(long = "where", short = 'w', value_name = "CONDITION", allow_hyphen_values = true)]
    conditions: Vec<String>,
}

impl FilterArgs {
    /// The query for the values that the arguments select.
    pub(super) fn query(&self, kv: &Kv) -> Result<KvQuery, Failure> {
        let json = self.filter.as_deref().map(|argument| input::mongosh("filter", argument)).transpose()?;
        let (tree, notation) = match json {
            Some(json) if is_mongo_filter(&json) => (Filter::default(), json),
            json => (Filter::parse(&json.unwrap_or_default())?, String::new()),
        };
        let mut all = match tree {
            Filter::All(all) => all,
            condition => vec![condition],
        };
        for text in &self.conditions {
            match condition::parse(text).map_err(Failure::Usage)? {
                Filter::All(several) => all.extend(several),
                condition => all.push(condition),
            }
        }
        Ok(kv.query(Filter::All(all)).matching(notation))
    }
}

/// Whether a filter is in MongoDB's notation, and not a tree of conditions.
fn is_mongo_filter(json: &str) -> bool {
    let is_tree_member = |name: &String| ["field", "operator", "and", "or", "not"].contains(&name.as_str());
    serde_json::from_str::<BTreeMap<String, IgnoredAny>>(json).is_ok_and(|members| !members.keys().any(is_tree_member))
}

#[derive(Args, Debug)]
#[command(after_help = format!("\
            {CONDITIONS}\n\n\
            Examples:\n  \
            meshstore kv query -n users --where 'age>=18' --where 'address.city=Rome' \\\n    \
            --sort name,-age\n  \
            meshstore kv query -n users \\\n    \
            '{{\"field\": \"tags\", \"operator\": \"contains\", \"value\": \"admin\"}}'\n  \
            meshstore kv query -n users --where 'age in [18, 21]' --explain"))]
pub(crate) struct Query {
    #[command(flatten)]
    filter_args: FilterArgs,
    #[command(flatten)]
    target: NamespaceArg,
    /// Fields to sort by, such as name,-age; a minus or `desc` means descending order [default: by key]
    #[arg(long, value_name = "FIELDS", default_value = "", hide_default_value = true, allow_hyphen_values = true)]
    sort: String,
    /// Maximum number of values, 0 to 1000 [default: all; 100 in a table on a terminal]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=1000))]
    #[arg(allow_negative_numbers = true)]
    limit: Option<u32>,
    /// Skip this many values
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    offset: u64,
    /// Continue after an earlier page, with the cursor that it printed
    #[arg(long, value_name = "CURSOR", conflicts_with = "offset")]
    cursor: Option<String>,
    /// List all values, also in a table on a terminal
    #[arg(long, conflicts_with_all = ["limit", "offset", "cursor"])]
    all: bool,
    /// Show how the query is executed instead of its results
    #[arg(long, conflicts_with = "all")]
    explain: bool,
    #[command(flatten)]
    at: At,
}

impl Query {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { filter_args, target, sort, limit, offset, cursor, all, explain, at } = self;
        let query = filter_args.query(&target.reader_at(session, at).await?)?.sort(sort_order::parse_fields(&sort)?);
        let page_query = |PageRequest { limit, cursor }| {
            let offset = if cursor.is_empty() { offset } else { 0 };
            query.clone().limit(limit).offset(offset).cursor(cursor)
        };
        let paging = Paging { limit, cursor, all };
        if explain {
            let explanation = page_query(paging.first_page()).explain().await?.explanation;
            return explain::print(&session.out, &explanation, "values");
        }
        paging.print(&session.out, &render::COLUMNS, |page| page_query(page).page(), render::object, render::row).await
    }
}
