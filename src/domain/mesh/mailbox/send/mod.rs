//! Sending, forwarding and publishing: turns the mail of one call into a write.
//!
//! [`OutgoingMail`] is checked, and gets its ids, once. Its write is prepared against a view, and prepared again if
//! its guards fail.

mod arrivals;
mod dedup;

use std::{borrow::Cow, collections::BTreeSet};

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key,
        mail::{Envelope, Mail, MailReceipt, SERVICE_HEADER, is_store_header, reply_address, request_of},
        mesh::{LargeContent, Message},
        service::Selector,
        session::Attempt,
        trace::TraceParent,
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

pub(super) use self::arrivals::Arrivals;
use self::dedup::Deduplication;
use super::{
    Now,
    discarded::{Discards, Reason},
    entry::QueuedMessage,
    envelope, request, settings,
    topics::{
        self,
        subscriptions::{self, Admission},
    },
};
use crate::{
    Write,
    check::{check_count, check_length, check_name, check_range},
    mesh::{
        large::UploadId,
        message::{
            self,
            record::{Body, ExternalContent, MessageRecord, PUBLICATIONS, describe_single_chunk},
        },
        transaction::locate_error,
    },
    policy,
    topology::owners,
};

/// The context of a call that sends mail.
#[derive(Clone, Debug, Default)]
pub struct SendContext {
    /// The same in all attempts of the call, and different for every other call; see [`call_id`].
    pub call_id: u128,
    /// Milliseconds since 1970.
    pub wall_ms: u64,
    /// The mesh in which receivers are resolved as node names. If empty, receivers are addresses.
    pub mesh: String,
    /// The sender's tracing span.
    pub trace: Option<TraceContext>,
}

/// A W3C trace context.
#[derive(Clone, Debug)]
pub struct TraceContext {
    /// The header `traceparent`.
    pub parent: TraceParent,
    /// The header `tracestate`.
    pub state: Option<String>,
}

/// A request for the mailbox that gets a message for a service.
#[derive(Clone, Copy, Debug)]
pub struct ServiceLookup<'a> {
    /// The name of the mesh.
    pub mesh: &'a str,
    /// The address of the sender.
    pub sender: &'a str,
    /// The service, as `NAME` or `TAG.NAME`.
    pub service: &'a str,
    /// Chooses among the instances that are equally near.
    pub hash: u64,
}

/// The mail that one call sends, checked and with its ids.
#[derive(Clone, Debug)]
pub struct OutgoingMail {
    /// The name of the request's field, for errors.
    field: &'static str,
    context: SendContext,
    mail: Vec<PreparedMail>,
}

/// Mail with its id, timestamp and expiry.
#[derive(Clone, Debug)]
struct PreparedMail {
    mail: Mail,
    /// A unique id. It becomes the message id, unless the sender has chosen one, or a forwarded message keeps its
    /// original id.
    generated_id: u128,
    has_chosen_id: bool,
    /// The content, if it was uploaded in chunks.
    upload: Option<ExternalContent>,
}

/// Identifies a call: by its position in its session if it has one, otherwise by a random number.
pub fn call_id(attempt: Option<Attempt>, random: u128) -> u128 {
    let Some(Attempt { session, sequence, request, .. }) = attempt else { return random };
    xxh3_128(&codec::encode_payload(&[session, sequence, request.unwrap_or_default()]))
}

impl OutgoingMail {
    /// Prepares the mail in a field of a request. Errors: `InvalidArgument`.
    pub fn new(field: &'static str, mail: Vec<Mail>, context: SendContext) -> Result<Self> {
        check_count(field, mail.len(), limits::MAILBOX_BATCH)?;
        check_length("mesh", context.mesh.len(), limits::ID_BYTES)?;
        let prepare = |(index, mail)| {
            let generated_id = context.call_id.wrapping_add(index as u128);
            PreparedMail::new(mail, generated_id, context.wall_ms).map_err(|error| locate_error(field, index, error))
        };
        let mail = mail.into_iter().enumerate().map(prepare).collect::<Result<_>>()?;
        Ok(Self { field, context, mail })
    }

    /// Prepares the message of the request whose id is that of the call. Errors: `InvalidArgument`.
    pub(super) fn of_request(mail: Mail, context: SendContext) -> Result<Self> {
        check_length("mesh", context.mesh.len(), limits::ID_BYTES)?;
        let mut prepared = PreparedMail::new(mail, context.call_id, context.wall_ms)?;
        prepared.mail.message.envelope.reply_to = reply_address(context.call_id);
        Ok(Self { field: "request", mail: vec![prepared], context })
    }

    /// Makes an upload the content of its only message.
    #[must_use]
    pub fn with_upload(mut self, upload: UploadId, content: LargeContent) -> Self {
        if let [only] = self.mail.as_mut_slice() {
            only.upload = Some(ExternalContent::new(upload.0, content));
        }
        self
    }

    /// This mail with a receiver for each message to a service. `resolve` returns the name of a mailbox.
    ///
    /// Errors: those of `resolve`.
    pub fn with_receivers(&self, resolve: impl Fn(ServiceLookup<'_>) -> Result<String>) -> Result<Cow<'_, Self>> {
        if self.mail.iter().all(|prepared| prepared.mail.service.is_empty()) {
            return Ok(Cow::Borrowed(self));
        }
        let mut outgoing = self.clone();
        for PreparedMail { mail, .. } in outgoing.mail.iter_mut().filter(|prepared| !prepared.mail.service.is_empty()) {
            let Mail { message, service, .. } = mail;
            let ordering_key = &message.envelope.ordering_key;
            let key = if ordering_key.is_empty() { &message.id } else { ordering_key };
            let hash = xxh3_64(key.as_bytes());
            message.to = resolve(ServiceLookup { mesh: &self.context.mesh, sender: &message.from, service, hash })?;
        }
        Ok(Cow::Owned(outgoing))
    }

    /// Whether a message has a deduplication key.
    pub fn deduplicates(&self) -> bool {
        self.mail.iter().any(|prepared| !prepared.mail.dedup_key.is_empty())
    }

    /// Whether there is a publication. If there is none and no message deduplicates, all attempts of the call have the same result.
    pub fn publishes(&self) -> bool {
        self.mail.iter().any(PreparedMail::is_publication)
    }

    /// Whether all of its mail, if any, forwards acknowledged messages.
    pub(super) fn only_forwards(&self) -> bool {
        self.mail.iter().all(|prepared| !prepared.mail.forwards.is_empty())
    }

    /// The receipts of mail that is neither deduplicated nor published. They are the same for every attempt of a call.
    pub fn plain_receipts(&self) -> impl Iterator<Item = MailReceipt> {
        self.mail.iter().map(|prepared| MailReceipt { id: prepared.mail.message.id.clone(), ..MailReceipt::default() })
    }

    /// The write that stores the mail, and a receipt for each item. `acknowledged` are the messages that the same
    /// transaction deletes.
    ///
    /// Errors: `InvalidArgument`; `Refused` for too many subscribers, for the plain name of another mesh's node, or for a reply to
    /// a request that is not acknowledged.
    pub(super) fn decide(
        &self,
        view: &View,
        acknowledged: &[QueuedMessage],
        now: Now,
    ) -> Result<(Write, Vec<MailReceipt>)> {
        let mut sending = WriteBuilder {
            view,
            context: &self.context,
            acknowledged,
            now_ms: now.log_time_ms,
            write: Write::default(),
            arrivals: Arrivals::new(view, now, true),
            deduplication: Deduplication::new(self.context.call_id),
            discards: Discards::default(),
            forwarded: BTreeSet::new(),
            copies: 0,
            subscriptions: subscriptions::ReadRanges::default(),
        };
        let mut receipts = Vec::with_capacity(self.mail.len());
        for (index, prepared) in self.mail.iter().enumerate() {
            receipts.push(sending.add(prepared).map_err(|error| locate_error(self.field, index, error))?);
        }
        let WriteBuilder { mut write, discards, subscriptions, .. } = sending;
        if self.publishes() {
            write.guards.extend(subscriptions.guards(view));
            write.guards.push(policy::unchanged(view));
        }
        discards.add_to(view, &mut write)?;
        Ok((write, receipts))
    }
}

impl PreparedMail {
    fn new(mut mail: Mail, generated_id: u128, wall_ms: u64) -> Result<Self> {
        check(&mail)?;
        if !mail.service.is_empty() {
            let Selector { name, .. } = Selector::parse(&mail.service)?;
            mail.message.envelope.headers.insert(SERVICE_HEADER.into(), name.into());
            envelope::check_headers(&mail.message.envelope)?;
        }
        let has_chosen_id = !mail.message.id.is_empty();
        if !has_chosen_id {
            let keeps_id = !mail.forwards.is_empty() && !mail.replaces_content;
            mail.message.id = if keeps_id { mail.forwards.clone() } else { topics::id_text(generated_id) };
        }
        if mail.message.timestamp == 0 {
            mail.message.timestamp = wall_ms.cast_signed();
        }
        if mail.ttl_ms > 0 {
            mail.message.envelope.expires_at_ms = wall_ms.saturating_add(mail.ttl_ms);
        }
        envelope::complete(&mut mail.message.envelope, &mail.message.from);
        Ok(Self { mail, generated_id, has_chosen_id, upload: None })
    }

    fn is_publication(&self) -> bool {
        !self.mail.message.envelope.subject.is_empty()
    }
}

/// Errors: `InvalidArgument`.
fn check(mail: &Mail) -> Result<()> {
    let Mail { message, dedup_key, delay_ms, ttl_ms, forwards, replaces_content, .. } = mail;
    let envelope = &message.envelope;
    let forbid =
        |is_set: bool, field: &str, rule: &str| if is_set { Err(Error::invalid(field, "", rule)) } else { Ok(()) };
    check_length("dedup_key", dedup_key.len(), limits::ID_BYTES)?;
    check_length("id", message.id.len(), limits::ID_BYTES)?;
    check_name("from", &message.from, limits::ID_BYTES)?;
    if !mail.service.is_empty() {
        let is_routed = message.to == message.from && forwards.is_empty();
        let has_receiver =
            !(message.to.is_empty() || is_routed) || !envelope.subject.is_empty() || !envelope.destination.is_empty();
        forbid(has_receiver, "service", "must not be set together with a receiver, a subject or a destination")?;
    } else if envelope.subject.is_empty() {
        check_name("to", &message.to, limits::ID_BYTES)?;
    } else {
        forbid(!message.to.is_empty(), "to", "must be empty for a publication, which goes to its subscribers")?;
        forbid(!message.id.is_empty(), "id", "must be empty for a publication; to avoid duplicates, set dedup_key")?;
    }
    message::check_inline(message)?;
    envelope::check_reserved(message)?;
    check_range("delay_ms", *delay_ms, 0..=limits::DELAY_MAX_MS)?;
    if forwards.is_empty() {
        forbid(*replaces_content, "replaces_content", "may only be set for forwarded mail")?;
        forbid(*ttl_ms > 0 && envelope.expires_at_ms > 0, "ttl_ms", "must not be set together with expires_at_ms")?;
        return envelope::check(envelope);
    }
    forbid(*ttl_ms > 0, "ttl_ms", "must not be set, since forwarded mail keeps its expiry")?;
    let is_content_ignored = !replaces_content && !message.content.is_empty();
    forbid(is_content_ignored, "content", "must be empty for forwarded mail, unless replaces_content is set")?;
    envelope::check_for_forwarding(envelope)
}

/// The state while a write is built from outgoing mail.
struct WriteBuilder<'a> {
    view: &'a View,
    context: &'a SendContext,
    acknowledged: &'a [QueuedMessage],
    /// Log time.
    now_ms: u64,
    write: Write,
    arrivals: Arrivals<'a>,
    deduplication: Deduplication,
    discards: Discards,
    /// The messages whose content was forwarded.
    forwarded: BTreeSet<&'a Key>,
    /// The number of copies of publications so far.
    copies: usize,
    /// The subscriptions on which the publications depend.
    subscriptions: subscriptions::ReadRanges,
}

impl WriteBuilder<'_> {
    fn add(&mut self, prepared: &PreparedMail) -> Result<MailReceipt> {
        let PreparedMail { mail, has_chosen_id, upload, .. } = prepared;
        let Message { id, from, to, content, timestamp, .. } = &mail.message;
        let to = owners::receiver(self.view, &mut self.write, &self.context.mesh, from, to)?;
        if let Some(earlier) = self.deduplication.check(self.view, &mut self.write, mail, &to)? {
            return Ok(earlier);
        }
        let body = upload.map_or_else(|| Body::Inline(content.clone()), Body::Upload);
        let mut record = MessageRecord {
            from: from.clone(),
            to,
            timestamp: *timestamp,
            body,
            envelope: mail.message.envelope.clone(),
        };
        match mail.forwards.is_empty() {
            true => self.resolve_reply_address(&mut record)?,
            false => self.inherit_from_forwarded(mail, &mut record)?,
        }
        // Routed mail that is relayed to a service has arrived, whichever instance takes it.
        if Selector::of_mailbox(&record.to).is_some() {
            record.envelope.destination.clear();
        }
        // The destination stays that node, whatever it is called when the message gets there.
        if !record.envelope.destination.is_empty()
            && let Some(destination) = owners::neighbour(self.view, &record.to, &record.envelope.destination)?
        {
            record.envelope.destination = destination.address().into();
        }
        if let Some(trace) = &self.context.trace {
            envelope::add_trace(&mut record.envelope, trace);
        }
        let expires_at_ms = record.envelope.expires_at_ms;
        if mail.delay_ms > 0 && (1..=self.context.wall_ms + mail.delay_ms).contains(&expires_at_ms) {
            let rule = "must end before the message expires, or it could never be delivered";
            return Err(Error::invalid("delay_ms", mail.delay_ms.to_string(), rule));
        }
        if prepared.is_publication() {
            return self.publish(prepared, record);
        }
        let receipt = MailReceipt { id: id.clone(), ..MailReceipt::default() };
        if let Some(request_id) = request_of(&record.to) {
            if mail.delay_ms > 0 {
                return Err(Error::invalid("delay_ms", "", "must not be set for the reply to a request"));
            }
            request::check_claimed(self.view, request_id, self.acknowledged)?;
            request::reply(self.view, &mut self.write, request_id, record, self.now_ms)?;
            return Ok(receipt);
        }
        if !self.is_kept_for(&record.to, mail.delay_ms)? {
            let rule = format!("must be shorter than the max_age of {}, or it could never be delivered", record.to);
            return Err(Error::invalid("delay_ms", mail.delay_ms.to_string(), rule));
        }
        let key = message::key(id)?;
        if *has_chosen_id {
            self.write.chosen_ids.insert(key.clone());
        }
        let envelope = record.envelope.clone();
        self.arrivals.add(&mut self.write, key, record, &envelope, mail.delay_ms)?;
        Ok(receipt)
    }

    /// Makes `reply_to` mean to the receiver what it means to the sender, even if they are in different meshes.
    fn resolve_reply_address(&self, MessageRecord { from, to, envelope, .. }: &mut MessageRecord) -> Result<()> {
        if !envelope.reply_to.is_empty()
            && request_of(&envelope.reply_to).is_none()
            && let Some(member) = owners::neighbour(self.view, from, &envelope.reply_to)?
        {
            envelope.reply_to = owners::seen_from(self.view, to, member.address().into())?;
        }
        Ok(())
    }

    /// Whether a mailbox keeps a message beyond the end of its delay.
    fn is_kept_for(&self, mailbox: &str, delay_ms: u64) -> Result<bool> {
        Ok(delay_ms == 0 || settings::effective(self.view, mailbox)?.max_age_ms.is_none_or(|age_ms| delay_ms < age_ms))
    }

    /// Gives a message the envelope and the content of the one that it forwards. Errors: `InvalidArgument`.
    fn inherit_from_forwarded(&mut self, mail: &Mail, record: &mut MessageRecord) -> Result<()> {
        let invalid = |rule| Error::invalid("forwards", &mail.forwards, rule);
        let key = message::TABLE.scope().key(mail.forwards.as_bytes());
        let received = self.acknowledged.iter().find(|message| message.key == key);
        let received = received.ok_or_else(|| invalid("must be the id of one of the request's claims"))?;
        let mut original = MessageRecord::read(self.view, &received.key, &received.record)?;
        // The store set these for the receiver that it chose.
        original.envelope.headers.retain(|name, _| !is_store_header(name));
        original.envelope.destination =
            owners::destination_name(self.view, &original.to, original.envelope.destination)?;
        record.envelope = envelope::forward(original.envelope, &original.from, &mail.message.envelope)?;
        if mail.replaces_content {
            // The content is no longer what was published.
            record.envelope.subject.clear();
            // Nobody can put words into the mouth of the origin.
            if record.body != original.body {
                record.envelope.origin.clone_from(&record.from);
            }
            return Ok(());
        }
        if !self.forwarded.insert(&received.key) {
            return Err(invalid("must not be forwarded twice with its content; publish it to reach many"));
        }
        record.body = original.body;
        Ok(())
    }

    /// Stores a publication, and a copy for each subscriber that can take it. Errors: `Refused` if there are too many
    /// copies.
    fn publish(
        &mut self,
        PreparedMail { mail, generated_id, .. }: &PreparedMail,
        shared: MessageRecord,
    ) -> Result<MailReceipt> {
        let subject = &shared.envelope.subject;
        let mesh = owners::mesh_of(self.view, &shared.from, &self.context.mesh)?;
        let subscribers = subscriptions::subscribers(self.view, mesh.as_deref(), subject, &mut self.subscriptions)?;
        self.copies += subscribers.len();
        if self.copies > limits::PUBLISHED_COPIES {
            return Err(Error::Refused(format!(
                "with the subscribers of {subject}, the request would send more than {} messages; publish fewer at once",
                limits::PUBLISHED_COPIES
            )));
        }
        let content = ExternalContent::new(*generated_id, describe_single_chunk(&mail.message.content));
        let mut receipt = MailReceipt { id: mail.message.id.clone(), ..MailReceipt::default() };
        for (mailbox, admission) in subscribers {
            let obstacle = match admission {
                Admission::Suspended => Some(Reason::Suspended),
                Admission::Denied => Some(Reason::Denied),
                Admission::Below(max) if !self.arrivals.has_capacity(&mailbox, max)? => Some(Reason::Full),
                Admission::Below(_) if !self.is_kept_for(&mailbox, mail.delay_ms)? => Some(Reason::DelayOutlastsMaxAge),
                Admission::Below(_) => None,
            };
            if let Some(reason) = obstacle {
                self.discards.add_message(&receipt.id, &shared, &mailbox, reason);
                receipt.missed += 1;
                continue;
            }
            let key = message::key(&format!("{}-{}", receipt.id, receipt.subscribers))?;
            let copy = MessageRecord {
                from: shared.from.clone(),
                to: mailbox,
                timestamp: shared.timestamp,
                body: Body::Published(content),
                envelope: Envelope::default(),
            };
            self.arrivals.add(&mut self.write, key, copy, &shared.envelope, mail.delay_ms)?;
            receipt.subscribers += 1;
        }
        if receipt.subscribers > 0 {
            let put = Put::value(shared.encode());
            self.write.transaction.then.push(Operation::Put { key: PUBLICATIONS.key(&content.id), put });
        }
        Ok(receipt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Pairs;

    #[test]
    fn a_deduplication_key_has_exactly_these_bytes() {
        let message = Mail::new("f", "t", "").with_id("i").with_dedup_key("k");
        let outgoing =
            OutgoingMail::new("mail", vec![message], SendContext { call_id: 7, ..SendContext::default() }).unwrap();
        let (write, _) = outgoing.decide(&Pairs::default().view(1), &[], Now::default()).unwrap();
        let Some(Operation::Put { key, put }) = write.transaction.then.first() else { panic!("{write:?}") };
        assert_eq!(key.as_bytes().as_ref(), b"\x1D\0\0\0\0t\0\x01f\0\x01k");
        assert_eq!((codec::kind(&put.value), put.ttl_ms), (Some(83), Some(120_000)));
        assert_eq!(put.value.slice(codec::HEADER_BYTES..).as_ref(), b"\x01i\x07");
    }
}
