//! The output of `--explain`: the query plan and its execution statistics.

use meshstore_client::{Access, Explanation};
use serde_json::{Value as Json, json};

use super::Output;
use crate::{failure::Failure, output};

/// Prints the explanation; `noun` is `values` or `documents`.
pub(crate) fn print(out: &Output, explanation: &Explanation, noun: &str) -> Result<(), Failure> {
    out.print(&object(explanation, noun), || lines(explanation, noun))
}

fn object(explanation: &Explanation, noun: &str) -> Json {
    let Explanation { access, sorted, keys_examined, values_examined, returned, building } = explanation;
    let access = match access {
        Access::Scan => json!("scan"),
        Access::Keys => json!("key range"),
        Access::Index { name, fields, ranges, ordered } => {
            json!({ "index": name, "fields": fields, "ranges": ranges, "ordered": ordered })
        }
    };
    json!({
        "access": access, "sorted_in_memory": sorted, "keys_examined": keys_examined,
        (format!("{noun}_examined")): values_examined, "returned": returned, "building": building,
    })
}

fn lines(explanation: &Explanation, noun: &str) -> String {
    let Explanation { access, sorted, keys_examined, values_examined, returned, building } = explanation;
    let access = match access {
        Access::Scan => "all keys".into(),
        Access::Keys => "a range of the keys".into(),
        Access::Index { name, fields, ranges, ordered } => {
            let order = if *ordered { ", in index order" } else { "" };
            format!("index {name} (fields used: {fields}, ranges: {ranges}){order}")
        }
    };
    let examined = format!("{noun} examined");
    let mut lines = vec![
        ("reads", access),
        ("sorted in memory", if *sorted { "yes" } else { "no" }.into()),
        ("keys examined", keys_examined.to_string()),
        (examined.as_str(), values_examined.to_string()),
        ("returned", returned.to_string()),
    ];
    if !building.is_empty() {
        lines.push(("still building", building.join(", ")));
    }
    output::fields(&lines)
}
