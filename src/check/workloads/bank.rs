//! A bank: transfers between accounts, each one transaction, and reads of all accounts.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::BoxFuture;
use meshstore_api::Result;
use meshstore_client::{Client, Condition, RecordId, Transaction};
use rand::RngExt;

use super::{Worker, Workload, number};
use crate::history::{
    Recorded, Recorder, Verdict,
    bank::{self, Call, Reply},
};

const ACCOUNTS: u64 = 6;
const INITIAL_BALANCE: i64 = 100;

#[derive(Default)]
pub(super) struct Bank {
    recorder: Recorder<Call, Reply>,
}

fn name(account: u64) -> String {
    format!("bank/{account:04}")
}

/// Balances and the revisions that wrote them, by account.
async fn read(client: &Client) -> Result<BTreeMap<u64, (i64, u64)>> {
    let all = client.state().list_all("bank/").await?;
    let account = |key: &str| number(key.trim_start_matches("bank/").as_bytes());
    Ok(all.iter().map(|(key, stored)| (account(key), (number(&stored.value) as i64, stored.mod_revision))).collect())
}

async fn transfer(client: &Client, from: u64, to: u64, amount: i64) -> Result<Option<Reply>> {
    let balances = read(client).await?;
    let (source, source_revision) = balances[&from];
    let (target, target_revision) = balances[&to];
    if source < amount {
        return Ok(Some(Reply::Refused));
    }
    let transfer = Transaction::default()
        .require(RecordId::State(name(from)), Condition::ModRevision(source_revision))
        .require(RecordId::State(name(to)), Condition::ModRevision(target_revision))
        .put_state(name(from), (source - amount).to_string())
        .put_state(name(to), (target + amount).to_string());
    Ok(client.commit(transfer).await?.succeeded.then_some(Reply::Transferred))
}

impl Bank {
    async fn read(&self, worker: &Worker) -> Option<Reply> {
        let read = async {
            let balances = read(&worker.client).await?;
            Ok(Some(Reply::Read(balances.into_iter().map(|(account, (balance, _))| (account, balance)).collect())))
        };
        worker.record(&self.recorder, Call::Read, read).await
    }
}

impl Workload for Bank {
    fn name(&self) -> &'static str {
        "bank"
    }

    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let create_accounts = Transaction::default().require(RecordId::State(name(0)), Condition::Missing);
            let create_accounts = (0..ACCOUNTS).fold(create_accounts, |transaction, account| {
                transaction.put_state(name(account), INITIAL_BALANCE.to_string())
            });
            client.commit(create_accounts).await.map(drop)
        })
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while worker.next().await {
                if worker.rng.random_bool(0.2) {
                    self.read(&worker).await;
                    continue;
                }
                let from = worker.rng.random_range(0..ACCOUNTS);
                let to = (from + worker.rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
                let amount = worker.rng.random_range(1..=40);
                let client = worker.client.clone();
                let transfer = transfer(&client, from, to, amount);
                worker.record(&self.recorder, Call::Transfer { from, to, amount }, transfer).await;
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            while self.read(&worker).await.is_none() {}
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        let initial_balances = (0..ACCOUNTS).map(|account| (account, INITIAL_BALANCE)).collect();
        bank::check(&self.recorder.history(), &initial_balances)
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
