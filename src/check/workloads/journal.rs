//! A journal in the log of a group, messages and a state value: each append is one transaction over all three.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use meshstore_api::Result;
use meshstore_client::{Client, LogEntry, Message, MessageFilter, OpenTransaction, consensus_log::Indexes};
use rand::RngExt;

use super::{Worker, Workload, number};
use crate::history::{
    Recorded, Recorder, Verdict,
    journal::{self, Call, Items, Reply},
};

pub(super) const NAME: &str = "journal";
const TERM: u64 = 1;
const ALL: Indexes = Indexes { first: 0, last: 0 };
/// At this many items the older half is deleted.
const MAX_ITEMS: usize = 16;

#[derive(Default)]
pub(super) struct Journal {
    recorder: Recorder<Call, Reply>,
}

fn id(index: u64) -> String {
    format!("{NAME}/{index:08}")
}

/// Reads the last number and the log.
async fn log(transaction: &OpenTransaction) -> Result<(u64, Items)> {
    let last = transaction.get_state(NAME).await?.map_or(0, |last| number(&last));
    let entries = transaction.list_entries(NAME, ALL).await?;
    Ok((
        last,
        entries.iter().map(|LogEntry { index, entry_json, .. }| (*index, number(entry_json.as_bytes()))).collect(),
    ))
}

async fn append(client: &Client, value: u64) -> Result<Option<Reply>> {
    let transaction = client.begin();
    let (last, log) = log(&transaction).await?;
    let next = last + 1;
    transaction.append_entry(NAME, TERM, next, &value.to_string()).await?;
    let from = NAME.into();
    let content = value.to_string().into();
    let to = NAME.into();
    let timestamp = i64::try_from(next).unwrap();
    transaction.store_message(Message { id: id(next), from, to, content, timestamp, ..Message::default() })?;
    transaction.put_state(NAME, next.to_string())?;
    if log.len() >= MAX_ITEMS {
        let until = log[MAX_ITEMS / 2].0;
        transaction.delete_entries(NAME, 0..=until).await?;
        for (old, _) in log.iter().take_while(|(old, _)| *old <= until) {
            transaction.delete_message(&id(*old)).await?;
        }
    }
    let revision = transaction.commit().await?;
    Ok(Some(Reply::Appended { number: next, revision }))
}

async fn read(client: &Client) -> Result<Option<Reply>> {
    let transaction = client.begin();
    let (last, log) = log(&transaction).await?;
    let filter = MessageFilter { from: Some(NAME.into()), ..MessageFilter::default() };
    let messages = transaction.list_messages(&filter).await?;
    let messages =
        messages.iter().map(|message| (message.timestamp.cast_unsigned(), number(&message.content))).collect();
    let revision = transaction.commit().await?;
    Ok(Some(Reply::Read { revision, last, log, messages }))
}

impl Workload for Journal {
    fn name(&self) -> &'static str {
        NAME
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut value = worker.process << 32;
            while worker.next().await {
                let client = worker.client.clone();
                if worker.rng.random_bool(0.3) {
                    worker.record(&self.recorder, Call::Read, read(&client)).await;
                    continue;
                }
                value += 1;
                worker.record(&self.recorder, Call::Append(value), append(&client, value)).await;
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            while worker.record(&self.recorder, Call::Read, read(&worker.client)).await.is_none() {}
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        journal::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
