//! `meshstore txn`: runs a transaction described in a file.
//!
//! A file that changes only mesh records is committed in one request. A file with values or documents needs an
//! interactive transaction.

mod file;
mod interactive;

use clap::Args;
use meshstore_api::limits;
use meshstore_client::{Transacted, Written, transaction::UnmetPrecondition};

use self::file::{Request, read};
use crate::{failure::Failure, input, session::Session};

const EXAMPLE: &str = "\
FILE is YAML or JSON. `require` lists conditions, and `change` the changes to make if all of them hold. Either all \
changes are made, at one revision, or none. With `lease: ID` \
what is written, except log entries and documents, is deleted when that lease ends.

  require:
    - { state: leader, mod_revision: 12 } # or exists: true, or version: 3
    - { route: 10.0.0.0/8, exists: false }
  change:
    - put_state: { key: leader, value: node-2 } # or value_base64
    - save_node_state: { node_id: node-2, state: { role: leader } }
    - save_route: { destination: 10.0.0.0/8, route: { via: node-2 } }
    - save_config: { key: failover/last, value: node-2 }
    - store_message:
        { id: m-1, from: node-1, to: node-2, content: hello, timestamp: 1 }
    - append_entry: { group: orders, term: 3, index: 7, entry: { set: x } }
    - set_value: # or value_base64
        { namespace: jobs, key: last, value: { node: 2 } }
    - insert_document: { collection: shop.orders, document: { item: tea } }
    - update_documents:
        collection: shop.orders
        filter: { item: tea }
        update: { $inc: { sold: 1 } }
    - replace_document:
        { collection: shop.orders, id: o1, document: { item: coffee } }
    - delete_documents: { collection: shop.orders, filter: { item: milk } }
    - delete: { state: candidate } # or message, node_state, route, config,
                                   # log_entry, value

To name a value in `require` or `delete`, write `value: { namespace: jobs, key: last }`. To name a document in \
`require`, write `document: { collection: shop.orders, id: o1 }`.

If a condition is not met, nothing is changed, and the command exits with 5.

Examples:
  meshstore txn failover.yaml
  echo '{\"change\": [{\"delete\": {\"state\": \"a\"}}]}' | meshstore txn -";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLE)]
pub(crate) struct Txn {
    /// File with conditions and changes; - is standard input
    file: String,
}

impl Txn {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let text = input::file_text(&self.file, limits::TRANSACTION_BYTES)?;
        let request = read(&text).map_err(|failure| failure.in_file(&self.file))?;
        let client = session.writer()?;
        let transaction = match request {
            Request::OneCall(transaction) => transaction,
            Request::Interactive(plan) => return session.out.written(interactive::run(&client, &plan).await?),
        };
        let required = transaction.preconditions.clone();
        let Transacted { revision, leader_id, succeeded } = client.commit(transaction).await?;
        if !succeeded {
            let unmet = client.first_unmet(&required, revision).await;
            return Err(Failure::Unmet(match unmet.ok().flatten() {
                Some(UnmetPrecondition { index, there: current }) => unmet_text(index, revision, current),
                // The failed condition could not be identified, for example because that revision is no longer
                // readable.
                None => format!("a condition under `require` did not hold at revision {revision}: nothing was changed"),
            }));
        }
        session.out.written(Written { revision, leader_id })
    }
}

/// The message for a condition that was not met. `current` is the record's version and mod revision; `None` if it does
/// not exist.
fn unmet_text(index: usize, revision: u64, current: Option<(u64, u64)>) -> String {
    let current = current.map_or("the record did not exist".into(), |(version, mod_revision)| {
        format!("it had version {version}, last written at revision {mod_revision}")
    });
    format!("condition require[{index}] did not hold at revision {revision} ({current}): nothing was changed")
}
