//! The registry's lists, which have offsets instead of cursors. Like all others, they are complete unless the user gives a
//! limit or they are a table on a terminal.

use clap::Args;
use meshstore_client::{
    Client,
    repositories::{Calls, Command, Items, Part, Question, Registry},
    storage::async_trait,
};
use serde_json::json;

use super::exact::Exact;
use crate::{
    failure::Failure,
    output::{List, Output, table},
    session::Session,
};

/// The part of a list to show.
#[derive(Args, Debug)]
pub(crate) struct OffsetPaging {
    /// Maximum number of items, up to 100 [default: all; 50 in a table on a terminal]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    limit: Option<u32>,
    /// Skip this many items at the beginning
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    offset: u64,
}

impl OffsetPaging {
    pub(super) fn part(&self) -> Part {
        Part { limit: self.limit.unwrap_or(Part::default().limit), offset: self.offset }
    }

    /// The calls with which to read the list.
    pub(super) fn calls(&self, session: &Session) -> Result<ListCalls, Failure> {
        let is_complete = self.limit.is_none() && !session.out.is_text_on_terminal();
        Ok(ListCalls { client: session.reader()?, is_complete })
    }

    /// The registry from which to read the list.
    pub(super) fn reader(&self, session: &Session) -> Result<Registry, Failure> {
        Ok(Registry::new(Exact(self.calls(session)?)))
    }

    /// Prints one page of a list, and the total count.
    pub(super) fn print(&self, out: &Output, columns: &[&str], list: List, total: u64) -> Result<(), Failure> {
        let List { items, rows, .. } = list;
        let first = self.offset + 1;
        let last = self.offset + rows.len() as u64;
        out.print(&json!({ "items": items, "total": total }), || match rows.is_empty() {
            true if total > 0 => format!("none after --offset, {total} in total"),
            true => "none".into(),
            false if last - self.offset == total => table(columns, rows),
            false => format!("{}\n\n{first} to {last} of {total}", table(columns, rows)),
        })
    }
}

/// Calls of the registry that may return a whole list where one part was requested.
pub(super) struct ListCalls {
    client: Client,
    is_complete: bool,
}

#[async_trait]
impl Calls for ListCalls {
    async fn execute(&self, by: &str, command: Command) -> meshstore_api::Result<String> {
        self.client.execute_in_registry(by, command).await
    }

    async fn ask(&self, question: Question) -> meshstore_api::Result<Items> {
        match question {
            Question::List { repository, filter, part } if self.is_complete => {
                self.client.list_all_in_registry(repository, &filter, part.offset).await
            }
            question => self.client.ask_registry(question).await,
        }
    }
}
