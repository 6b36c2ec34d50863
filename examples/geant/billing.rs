//! A site that sends meter readings to the service `billing`, through its outbox, and the instances that bill them.

use std::{collections::BTreeMap, time::Duration};

use meshstore::{
    Client, Result,
    client::{
        Delivery, Transaction,
        mailbox::{Mail, Recipient},
        run::{EngineRunner, HandlerError},
    },
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{LOG, Outcome, PATIENCE, engine::encode};

pub(crate) const SERVICE: &str = "billing";
/// The prefix of the keys in shared state that record bills.
const BILLS: &str = "billed/";
const INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Serialize, Deserialize)]
struct Reading {
    number: usize,
    /// How many earlier readings were still in the outbox.
    waiting: u64,
    is_last: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct Bill {
    reading: Reading,
    instance: String,
}

/// Sends readings from when `is_on` is set until it is cleared. No send waits for the store.
pub(crate) async fn meter(engine: EngineRunner, mut is_on: watch::Receiver<bool>) -> Result<(), HandlerError> {
    is_on.wait_for(|is_on| *is_on).await?;
    for number in 0.. {
        let is_last = !*is_on.borrow();
        let waiting = engine.outbox_status().map_or(0, |status| status.messages);
        let mail = Mail::of(encode(&Reading { number, waiting, is_last })).with_ordering_key("meter");
        engine.send(Recipient::service(SERVICE), mail).await?;
        if is_last {
            break;
        }
        sleep(INTERVAL).await;
    }
    Ok(())
}

pub(crate) async fn bill(engine: &EngineRunner, delivery: &Delivery) -> Result<(), HandlerError> {
    let bill = Bill { reading: serde_json::from_slice(&delivery.message().content)?, instance: engine.name().into() };
    // The key includes the claim token of this delivery, so a reading that was billed twice would be recorded twice.
    let key = format!("{BILLS}{}/{}", bill.reading.number, delivery.claim().token);
    delivery.commit(Vec::new(), Transaction::default().put_state(key, encode(&bill))).await?;
    Ok(())
}

/// All bills in the order of their commits, once the last reading is among them.
async fn all_bills(client: &Client) -> Outcome<Vec<Bill>> {
    loop {
        let mut stored = client.state().list_all(BILLS).await?;
        stored.sort_by_key(|(_, stored)| stored.mod_revision);
        let bills: Vec<Bill> =
            stored.iter().map(|(_, stored)| serde_json::from_slice(&stored.value)).collect::<Result<_, _>>()?;
        if bills.iter().any(|bill| bill.reading.is_last) {
            return Ok(bills);
        }
        sleep(INTERVAL).await;
    }
}

/// Checks that each reading was billed once and in order, by more than one instance. Returns a summary.
pub(crate) async fn verify(client: &Client) -> Outcome<String> {
    let bills =
        timeout(PATIENCE, all_bills(client)).await.map_err(|_| format!("readings were not billed; see {LOG}"))??;
    if let Some((position, bill)) = bills.iter().enumerate().find(|(position, bill)| bill.reading.number != *position) {
        return Err(format!("the bill {position} is {bill:?}").into());
    }
    let mut by_instance: BTreeMap<&str, usize> = BTreeMap::new();
    bills.iter().for_each(|bill| *by_instance.entry(&bill.instance).or_default() += 1);
    let shares: Vec<String> = by_instance.iter().map(|(instance, count)| format!("{count} by {instance}")).collect();
    if shares.len() < 2 {
        return Err(format!("only one instance has billed: {shares:?}").into());
    }
    let waiting = bills.iter().map(|bill| bill.reading.waiting).max().unwrap_or(0);
    Ok(format!(
        "All {} meter readings were billed exactly once and in order: {}. Up to {waiting} waited in the outbox.",
        bills.len(),
        shares.join(", ")
    ))
}
