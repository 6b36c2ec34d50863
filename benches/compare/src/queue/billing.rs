//! The rate of "acknowledge and insert": workers empty a backlog of orders, and for each commit one transaction that acknowledges it and
//! inserts an invoice.

use std::sync::Arc;

use anyhow::{Result, bail};
use tokio::{sync::Semaphore, task::JoinSet, time::Instant};

use crate::{
    Shared,
    load::Rate,
    systems::{Kind, Setup, System},
};

/// One measurement.
pub struct Billing {
    pub orders: u32,
    pub workers: u32,
    pub value_bytes: usize,
}

impl Billing {
    /// Measures committed transactions, on a new system.
    pub async fn rate(&self, shared: &Shared, kind: Kind, setup: Setup) -> Result<Rate> {
        let home = shared.home()?;
        let system = System::start_with(kind, setup, shared, home.path()).await?;
        system.fill_queue(self.orders.into(), self.value_bytes).await?;
        system.settle().await?;
        let (per_second, cost) = system.meter(self.run(&system)).await?;
        Ok(cost.rate(per_second, self.orders.into()))
    }

    /// Bills the orders that are in the queue. Returns how many per second.
    pub async fn run(&self, system: &System) -> Result<f64> {
        let mut workers = Vec::new();
        for number in 0..self.workers {
            workers.push(system.billing_worker(number).await?);
        }
        let began = Instant::now();
        let billed = Arc::new(Semaphore::new(0));
        let mut loops: JoinSet<Result<()>> = JoinSet::new();
        for mut worker in workers {
            let billed = Arc::clone(&billed);
            loops.spawn(async move {
                loop {
                    billed.add_permits(worker.work().await?);
                }
            });
        }
        tokio::select! {
            all = billed.acquire_many(self.orders) => drop(all?),
            Some(ended) = loops.join_next() => bail!("a worker has failed: {:?}", ended?),
        }
        Ok(f64::from(self.orders) / began.elapsed().as_secs_f64())
    }
}
