//! Sends the messages of an outbox to the store, one batch at a time.
//!
//! An error concerns a whole batch, so the batch is halved until one message is left. A message that is refused for good is given
//! up in the store before the program hears of it: an earlier attempt may have sent it, or may still be on its way.

use std::sync::Arc;

use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{mail::Mail, text::shortened},
    proto::{
        status::is_endpoint_error,
        v1::{self, send_from_outbox_request::GiveUp},
    },
};
use tokio::sync::watch;

use super::{Change, Outbox, Record, RefusedMail, now_ms, time_at};
use crate::{
    Mailbox,
    run::{control::Control, membership::Joined, options::RefusalCallback},
    transport::endpoints::Preference,
};

const EXPIRED: &str = "it expired in the outbox";

pub(in crate::mesh::run) struct Sender<'a> {
    outbox: &'a Arc<Outbox>,
    on_refused: &'a RefusalCallback,
    /// The most messages in the next batch.
    max_messages: usize,
}

/// Consecutive messages of one run, at the head of the outbox.
struct Batch {
    run: u64,
    first_sequence: u64,
    /// Whether all of them have expired. Otherwise none has.
    is_expired: bool,
    /// When that was decided, in milliseconds since 1970.
    now_ms: u64,
    records: Vec<Record>,
}

impl<'a> Sender<'a> {
    pub(in crate::mesh::run) fn new(outbox: &'a Arc<Outbox>, on_refused: &'a RefusalCallback) -> Self {
        Self { outbox, on_refused, max_messages: limits::MAILBOX_BATCH }
    }

    /// Sends whatever the outbox accepts, while the engine is present.
    pub(in crate::mesh::run) async fn run(mut self, control: &Control, joined: &watch::Sender<Option<Joined>>) -> ! {
        let mut state = self.outbox.state.subscribe();
        let mut joined = joined.subscribe();
        loop {
            // Both channels outlive this future.
            let _ = state.wait_for(|state| state.is_owned && state.contents.messages > 0).await;
            let presence = joined.wait_for(Option::is_some).await.ok().and_then(|joined| joined.clone());
            let Some(Joined { mailbox, .. }) = presence else { continue };
            let error = self.step(&mailbox).await.err().map(|error| error.to_string());
            let has_failed = error.is_some();
            self.outbox.state.send_modify(|state| {
                if let (None, Some(error)) = (&state.error, &error) {
                    tracing::warn!(error, "the outbox cannot send, and keeps retrying");
                }
                state.error = error;
            });
            if has_failed {
                control.pause().await;
            }
        }
    }

    /// Removes at least one message from the outbox. Errors: those that waiting may end.
    async fn step(&mut self, mailbox: &Mailbox) -> Result<()> {
        let records = self.outbox.read(self.max_messages).await?;
        if let Some((sequence, None)) = records.first() {
            let reason = format!("message {sequence} of the outbox {} is damaged", self.outbox.directory.display());
            self.on_refused.0(RefusedMail { mail: None, accepted_at: None, reason }).await;
            return self.outbox.change(Change::Remove(*sequence)).await;
        }
        let Some(mut batch) = Batch::at_head(records, now_ms()) else { return Ok(()) };
        let response = match batch.is_expired {
            true => self.give_up(mailbox, &batch, EXPIRED).await?,
            false => self.send(mailbox, &mut batch).await?,
        };
        self.max_messages = (2 * self.max_messages).min(limits::MAILBOX_BATCH);
        self.settle(batch, response).await
    }

    /// Sends as much of a batch as the store takes, or gives up its first message. Shortens the batch to that.
    async fn send(&mut self, mailbox: &Mailbox, batch: &mut Batch) -> Result<v1::SendFromOutboxResponse> {
        loop {
            let mail =
                batch.records.iter().map(|record| outgoing(record, mailbox.name(), batch.now_ms).into()).collect();
            let request = v1::SendFromOutboxRequest { mail, ..self.request(mailbox, batch) };
            let error = match mailbox.client.call(Preference::Leader, request).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            // A smaller batch also helps on a link that is too slow for the deadline.
            self.max_messages = batch.records.len().div_ceil(2);
            match batch.records.len() {
                1 if is_permanent(&error) => return self.give_up(mailbox, batch, &error.to_string()).await,
                2.. if is_permanent(&error) || error.cause() == Cause::MailboxFull => {
                    batch.records.truncate(self.max_messages);
                }
                _ => return Err(error),
            }
        }
    }

    /// This fails, too, if the refusal was not about the messages: if the engine has lost its grant, or the cluster is too old.
    async fn give_up(&self, mailbox: &Mailbox, batch: &Batch, reason: &str) -> Result<v1::SendFromOutboxResponse> {
        let give_up = GiveUp { count: batch.records.len() as u32, reason: shortened(reason, limits::FAILURE_BYTES) };
        let request = v1::SendFromOutboxRequest { give_up: Some(give_up), ..self.request(mailbox, batch) };
        mailbox.client.call(Preference::Leader, request).await
    }

    fn request(&self, mailbox: &Mailbox, batch: &Batch) -> v1::SendFromOutboxRequest {
        v1::SendFromOutboxRequest {
            sender: mailbox.name().into(),
            mesh: self.outbox.mesh.clone(),
            run: batch.run,
            first_sequence: batch.first_sequence,
            ..Default::default()
        }
    }

    /// Removes the messages of a batch that the cursor has passed. Those that were given up go to the program first, so that a crash
    /// can repeat that, but not skip it. If the cursor is beyond the batch, the next call learns that again.
    async fn settle(&self, batch: Batch, response: v1::SendFromOutboxResponse) -> Result<()> {
        let v1::SendFromOutboxResponse { sequence: cursor, given_up, .. } = response;
        let last_sequence = cursor.min(batch.first_sequence + batch.records.len() as u64 - 1);
        if let Some(given_up) = given_up {
            for (sequence, Record { accepted_at_ms, mail, .. }) in
                (batch.first_sequence..=last_sequence).zip(batch.records)
            {
                if (given_up.first_sequence..=given_up.last_sequence).contains(&sequence) {
                    let accepted_at = Some(time_at(accepted_at_ms));
                    self.on_refused.0(RefusedMail { mail: Some(mail), accepted_at, reason: given_up.reason.clone() })
                        .await;
                }
            }
        }
        self.outbox.change(Change::Remove(last_sequence)).await
    }
}

impl Batch {
    /// `None` if there is no intact record at the head.
    fn at_head(records: Vec<(u64, Option<Record>)>, now_ms: u64) -> Option<Self> {
        let has_expired = |record: &Record| (1..=waited_ms(record, now_ms)).contains(&record.mail.ttl_ms);
        let (first_sequence, Some(first)) = records.first()? else { return None };
        let first_sequence = *first_sequence;
        let run = first.run;
        let is_expired = has_expired(first);
        let belongs = |record: &Record| record.run == run && has_expired(record) == is_expired;
        let records = records.into_iter().map_while(|(_, record)| record.filter(belongs)).collect();
        Some(Self { run, first_sequence, is_expired, now_ms, records })
    }
}

/// Both times are by the engine's clock, so it need not agree with the cluster's.
fn waited_ms(record: &Record, now_ms: u64) -> u64 {
    now_ms.saturating_sub(record.accepted_at_ms)
}

/// The mail of a record that has not expired, with the engine's address in place of its name, and the rest of its delay and TTL.
fn outgoing(record: &Record, address: &str, now_ms: u64) -> Mail {
    let mut mail = record.mail.clone();
    let waited_ms = waited_ms(record, now_ms);
    mail.delay_ms = mail.delay_ms.saturating_sub(waited_ms);
    mail.ttl_ms = mail.ttl_ms.saturating_sub(waited_ms);
    // Routed mail begins in its sender's mailbox.
    if mail.message.to == mail.message.from {
        mail.message.to = address.into();
    }
    mail.message.from = address.into();
    mail
}

/// Whether the store would refuse the same mail again.
fn is_permanent(error: &Error) -> bool {
    match error {
        Error::InvalidArgument { .. } => !is_endpoint_error(error),
        Error::NotFound { .. } | Error::AlreadyExists { .. } | Error::Refused(_) | Error::PermissionDenied(_) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(run: u64, ttl_ms: u64) -> Option<Record> {
        Some(Record { run, accepted_at_ms: 1_000, mail: Mail { ttl_ms, delay_ms: 300, ..Mail::new("a", "a", "") } })
    }

    #[test]
    fn a_batch_ends_before_another_run_a_damaged_record_or_a_change_of_expiry() {
        let head = |records: &[Option<Record>]| {
            let batch = Batch::at_head((1..).zip(records.iter().cloned()).collect(), 1_500).unwrap();
            (batch.records.len(), batch.is_expired)
        };
        assert_eq!(head(&[record(1, 0), record(1, 501), record(2, 0)]), (2, false));
        assert_eq!(head(&[record(1, 0), None, record(1, 0)]), (1, false));
        assert_eq!(head(&[record(1, 0), record(1, 500)]), (1, false));
        assert_eq!(head(&[record(1, 500), record(1, 1), record(1, 0)]), (2, true));
    }

    #[test]
    fn the_wait_in_the_outbox_counts_towards_delay_and_ttl() {
        let left_at = |now_ms| {
            let mail = outgoing(&record(1, 900).unwrap(), "lab/a", now_ms);
            (mail.delay_ms, mail.ttl_ms)
        };
        // The last clock was set back.
        assert_eq!([1_100, 1_800, 0].map(left_at), [(200, 800), (0, 100), (300, 900)]);
    }
}
