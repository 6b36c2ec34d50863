//! `meshstore registry item`: validations, runs, issues, comments and approvals of contracts, as JSON.

use clap::Subcommand;
use meshstore_client::repositories::{Calls, Command as Change, Items, Question, Repository};
use serde_json::{Value, json};

use super::OffsetPaging;
use crate::{
    failure::Failure,
    input,
    output::{self, List, parsed},
    session::Session,
};

const KINDS: &str = "docs/guides/registry.md lists the members, filters and actions of each kind of item.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a validation, run, issue, comment or approval request
    #[command(
        after_help = format!("{KINDS}\n\nExamples:\n  meshstore registry item create issues \\\n    '{{\"contract_id\": \"orders\", \"title\": \"rows are lost\"}}'\n  meshstore registry item create runs @run.json")
    )]
    Create {
        /// Kind of item: validations, runs, issues, comments or approvals
        repository: Repository,
        /// Item as JSON; @FILE reads a file, - standard input
        item: String,
    },
    /// Print an item
    Get {
        /// Kind of item: validations, runs, issues, comments or approvals
        repository: Repository,
        /// Id of the item
        id: String,
    },
    /// List items, newest first; comments oldest first
    #[command(
        after_help = format!("{KINDS}\n\nExamples:\n  meshstore registry item list issues '{{\"status\": \"open\"}}'\n  meshstore registry item list comments '{{\"contract_id\": \"orders\"}}'")
    )]
    List {
        /// Kind of item: validations, runs, issues, comments or approvals
        repository: Repository,
        /// Filter as JSON, such as '{"status": "open"}'; comments need a contract_id [default: all items]
        #[arg(default_value = "", hide_default_value = true)]
        filter: String,
        #[command(flatten)]
        paging: OffsetPaging,
    },
    /// Change an item by an action, such as resolving an issue
    #[command(
        after_help = format!("{KINDS}\n\nExamples:\n  meshstore registry item act issues ID '{{\"resolve\": {{\"resolution\": \"fixed\"}}}}'\n  meshstore registry item act approvals ID '{{\"approve\": {{}}}}' --by ada")
    )]
    Act {
        /// Kind of item: validations, runs, issues, comments or approvals
        repository: Repository,
        /// Id of the item
        id: String,
        /// Action as JSON; @FILE reads a file, - standard input
        action: String,
    },
    /// Delete a comment permanently
    Delete {
        /// Kind of item; only comments can be deleted
        repository: Repository,
        /// Id of the item
        id: String,
    },
}

impl Command {
    pub(super) async fn run(self, session: &Session, author: &str) -> Result<(), Failure> {
        let out = &session.out;
        let change = match self {
            Self::Get { repository, id } => {
                let Items { items, .. } = session.reader()?.ask(Question::Get { repository, id }).await?;
                let item = parsed(items.first().map_or("null", String::as_str));
                return out.print(&item, || pretty(&item));
            }
            Self::List { repository, filter, paging } => {
                let question = Question::List { repository, filter, part: paging.part() };
                let Items { items, total } = paging.calls(session)?.ask(question).await?;
                let items: Vec<Value> = items.iter().map(|item| parsed(item)).collect();
                let rows = items.iter().map(|item| {
                    let text = |name: &str| item.get(name).and_then(Value::as_str).unwrap_or_default();
                    let summary = ["title", "content", "notes", "pipeline_id", "schema_name"].map(text);
                    let summary = summary.into_iter().find(|text| !text.is_empty()).unwrap_or_default();
                    let status = match item.get("passed") {
                        Some(Value::Bool(true)) => "passed",
                        Some(_) => "failed",
                        None => text("status"),
                    };
                    vec![text("id").into(), output::cell(text("contract_id")), status.into(), output::cell(summary)]
                });
                let rows = rows.collect();
                return paging.print(
                    out,
                    &["id", "contract", "status", "what"],
                    List { items, rows, ..List::default() },
                    total,
                );
            }
            Self::Create { repository, item } => Change::Create { repository, item: input::text(&item)? },
            Self::Act { repository, id, action } => Change::Act { repository, id, action: input::text(&action)? },
            Self::Delete { repository, id } => Change::Delete { repository, id },
        };
        let item = parsed(&session.writer()?.execute(author, change).await?);
        match &item {
            Value::Null => out.print(&json!({ "deleted": true }), || "deleted".into()),
            item => out.print(item, || pretty(item)),
        }
    }
}

/// An item as indented JSON, without empty members.
fn pretty(item: &Value) -> String {
    let mut item = item.clone();
    if let Some(members) = item.as_object_mut() {
        members.retain(|_, value| match value {
            Value::Null => false,
            Value::String(text) => !text.is_empty(),
            Value::Array(elements) => !elements.is_empty(),
            Value::Object(members) => !members.is_empty(),
            _ => true,
        });
    }
    serde_json::to_string_pretty(&item).unwrap_or_default()
}
