//! `meshstore doc aggregate`: runs an aggregation pipeline, and prints the results one per line or as a table.

use clap::Args;
use meshstore_client::Documents;
use serde_json::json;

use crate::{
    failure::Failure,
    input,
    output::{self, Output, explain},
};

pub(super) const HELP: &str = "\
Stages: $match $group $sort $limit $skip $project $unwind $count. In $group: $sum $avg $min $max $first $last $push \
$addToSet. $dateTrunc cuts a time down to its day, month or another unit.

Examples:
  meshstore doc aggregate shop.orders \\
    '[{$group: {_id: \"$item\", sold: {$sum: \"$count\"}}}, {$sort: {sold: -1}}]'
  meshstore doc aggregate shop.orders @report.js --csv > report.csv";

#[derive(Args, Debug)]
#[group(skip)]
pub(super) struct Aggregate {
    /// List of stages, as JSON or as in mongosh; @FILE reads a file, - standard input
    pipeline: String,
    /// Show how the documents are found instead of the results
    #[arg(long)]
    explain: bool,
}

impl Aggregate {
    pub(super) async fn run(self, out: &Output, documents: &Documents) -> Result<(), Failure> {
        let pipeline = input::mongosh("pipeline", &self.pipeline)?;
        if self.explain {
            return explain::print(out, &documents.explain_aggregate(&pipeline).await?, "documents");
        }
        let results = documents.aggregate_text(&pipeline).await?;
        if out.json {
            let items: Vec<_> = results.iter().map(|result| output::parsed(result.raw())).collect();
            return out.line(&json!({ "items": items }).to_string());
        }
        let mut printer = out.documents();
        results.iter().try_for_each(|result| printer.print(result.raw()))?;
        Ok(printer.finish()?)
    }
}
