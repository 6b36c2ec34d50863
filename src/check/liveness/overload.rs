//! Checks that a cluster with slow links degrades gracefully: under lasting overload, and beside a noisy tenant.

use std::{cell::Cell, collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use meshstore_client::Client;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{Instant, sleep, sleep_until};

const VALUE_BYTES: usize = 8 << 10;
const UPLOAD_BYTES: usize = 64 << 10;
/// How many callers measure the capacity, and how many upload.
const CALLERS: usize = 24;
const UPLOADERS: usize = 48;
/// How long each load lasts, and the part of that which is not judged.
const LENGTH: Duration = Duration::from_secs(8);
const WARM_UP: Duration = Duration::from_secs(2);
const DEADLINE: Duration = Duration::from_secs(2);
/// The offered load, as a multiple of the capacity.
const OVERLOAD: f64 = 3.0;
/// The share of the capacity that must be acknowledged.
const MIN_GOODPUT: f64 = 0.8;
/// The share of the writes that may have an unknown outcome.
const MAX_UNKNOWN: f64 = 0.01;
/// How long a small write may take after an overload, or beside a noisy tenant.
const MAX_LATENCY: Duration = Duration::from_secs(1);

/// Two tenants of a cluster: clients with connections of their own.
pub struct Tenants {
    pub noisy: Client,
    pub quiet: Client,
}

#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Acknowledged,
    Refused,
    Unknown,
}

impl Tenants {
    /// Returns a summary. Errors: the first violation.
    pub async fn check(&self) -> Result<String, String> {
        let capacity = self.measure_capacity().await?;
        let goodput = self.overload(capacity).await?;
        let recovery = self.small_write("after an overload").await?;
        let slowest = self.write_beside_uploads().await?;
        Ok(format!(
            "{goodput:.0} of {capacity:.0} writes per second under overload; a small write took {recovery:.0?} after it, and at most \
             {slowest:.0?} beside uploads"
        ))
    }

    /// Writes per second, of callers that wait for each other.
    async fn measure_capacity(&self) -> Result<f64, String> {
        let value = random_bytes(VALUE_BYTES);
        let began = Instant::now();
        let write = async |caller: usize| {
            let mut writes = 0;
            while began.elapsed() < WARM_UP {
                self.noisy
                    .state()
                    .put(&format!("capacity/{caller}"), value.clone())
                    .await
                    .map_err(|error| error.to_string())?;
                writes += 1;
            }
            Ok::<u32, String>(writes)
        };
        let writes: u32 = join_all((0..CALLERS).map(write)).await.into_iter().sum::<Result<_, _>>()?;
        Ok(f64::from(writes) / began.elapsed().as_secs_f64())
    }

    /// Offers writes at a fixed rate, whatever becomes of them. Returns how many were acknowledged per second.
    async fn overload(&self, capacity: f64) -> Result<f64, String> {
        let interval = Duration::from_secs_f64(1.0 / (OVERLOAD * capacity));
        let count_within = |time: Duration| time.div_duration_f64(interval) as u32;
        let key = |number: u32| format!("overload/{number}");
        let value = random_bytes(VALUE_BYTES);
        let state = self.noisy.clone().with_deadline(DEADLINE).state();
        let began = Instant::now();
        let write = async |number: u32| {
            sleep_until(began + interval * number).await;
            match state.put(&key(number), value.clone()).await {
                Ok(_) => Fate::Acknowledged,
                Err(error) if error.may_have_applied() => Fate::Unknown,
                Err(_) => Fate::Refused,
            }
        };
        let fates = join_all((0..count_within(LENGTH)).map(write)).await;

        let judged = &fates[count_within(WARM_UP) as usize..];
        let count = |fate| judged.iter().filter(|other| **other == fate).count() as f64;
        let goodput = count(Fate::Acknowledged) / (LENGTH - WARM_UP).as_secs_f64();
        if goodput < MIN_GOODPUT * capacity || count(Fate::Unknown) > MAX_UNKNOWN * judged.len() as f64 {
            return Err(format!(
                "at {OVERLOAD} times its capacity of {capacity:.0} writes per second the store has acknowledged {goodput:.0}, and {} \
                 of {} writes have an unknown outcome",
                count(Fate::Unknown),
                judged.len()
            ));
        }
        let stored = self.quiet.state().list_all("overload/").await.map_err(|error| error.to_string())?;
        let stored: BTreeSet<String> = stored.into_iter().map(|(key, _)| key).collect();
        for (number, fate) in (0..).zip(fates) {
            match (fate, stored.contains(&key(number))) {
                (Fate::Refused, true) => return Err(format!("{} was refused, but is stored", key(number))),
                (Fate::Acknowledged, false) => {
                    return Err(format!("{} was acknowledged, but is not stored", key(number)));
                }
                _ => {}
            }
        }
        Ok(goodput)
    }

    /// Returns the longest time that the quiet tenant has waited.
    async fn write_beside_uploads(&self) -> Result<Duration, String> {
        let value = random_bytes(UPLOAD_BYTES);
        let patient = self.noisy.clone().with_deadline(Duration::from_secs(60)).state();
        let uploads = Cell::new(0);
        let upload = async |uploader: usize| {
            loop {
                match patient.put(&format!("upload/{uploader}"), value.clone()).await {
                    Ok(_) => uploads.update(|count| count + 1),
                    // An error that comes at once must not make this a busy loop.
                    Err(_) => sleep(MAX_LATENCY).await,
                }
            }
        };
        let write = async {
            // The uploads need this time to build a backlog.
            sleep(WARM_UP).await;
            let began = Instant::now();
            let mut slowest = Duration::ZERO;
            while began.elapsed() < LENGTH - WARM_UP {
                slowest = slowest.max(self.small_write("beside another tenant's uploads").await?);
            }
            if uploads.get() < UPLOADERS { Err("the uploads have starved".to_owned()) } else { Ok(slowest) }
        };
        tokio::select! {
            biased;
            slowest = write => slowest,
            _ = join_all((0..UPLOADERS).map(upload)) => Err("the uploads have ended".to_owned()),
        }
    }

    /// Returns how long it took.
    async fn small_write(&self, when: &str) -> Result<Duration, String> {
        let began = Instant::now();
        self.quiet
            .state()
            .put("quiet", "0123456789")
            .await
            .map_err(|error| format!("a small write {when} has failed: {error}"))?;
        Some(began.elapsed())
            .filter(|took| *took <= MAX_LATENCY)
            .ok_or_else(|| format!("a small write {when} took {:.1?}", began.elapsed()))
    }
}

/// Bytes that do not compress.
fn random_bytes(length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    StdRng::seed_from_u64(0).fill_bytes(&mut bytes);
    bytes.into()
}
