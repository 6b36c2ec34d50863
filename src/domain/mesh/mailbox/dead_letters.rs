//! Dead letters: messages that are no longer delivered. They stay in their mailbox until they are deleted or redriven.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result, limits,
    model::{
        keyspace::{self, INDEX_MESSAGE_DEAD},
        kind,
        mail::{Envelope, request_of},
        mailbox::DeadLetter,
        mesh::{Page, PageRequest},
        transaction::{Operation, Put},
    },
};
use meshstore_core::{View, view::IndexEntry};

use super::{
    BATCH_BYTES, Now, check_mailbox,
    enqueue::stores_messages,
    entry::{self, Deliveries, QueueEntry, QueuedMessage, State},
    envelope,
    send::Arrivals,
};
use crate::{
    Write,
    check::{check_count, check_name},
    list::Pager,
    mesh::message::{self, record::MessageRecord},
    topology::owners,
};

/// A request for a page of dead letters, in the order of their arrival.
#[derive(Debug)]
pub struct List {
    pager: Pager,
}

/// Requests a page of the dead letters of a mailbox. Errors: `InvalidArgument`.
pub fn list(mailbox: String, page: &PageRequest) -> Result<List> {
    check_mailbox(&mailbox)?;
    let pager = Pager::open(keyspace::MESSAGES, &(INDEX_MESSAGE_DEAD, &mailbox), entry::full_range(&mailbox), page)?;
    Ok(List { pager })
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page. Errors: `InvalidArgument` for a cursor that this store did not issue.
    pub fn read(&self, view: &View) -> Result<Page<DeadLetter>> {
        let fetch = |start: &[u8], end: Option<&[u8]>, limit| {
            let entries = view.entries(INDEX_MESSAGE_DEAD, start, end, limit)?;
            Ok(entries.into_iter().map(|found| (found.position.clone(), found)).collect())
        };
        self.pager.read(view, fetch, |_, found: IndexEntry| {
            let message = QueuedMessage::at(view, &found)?;
            let stored = message.decode(view)?;
            let bytes = message.key.as_bytes().len() + message::response_bytes(&message.record, &stored.value);
            let Deliveries { count: delivery_count, reason, .. } = message.entry.deliveries;
            let bytes = bytes + reason.len();
            Ok((DeadLetter { stored, delivery_count, reason }, bytes))
        })
    }
}

/// A request to put dead letters back into a queue.
#[derive(Clone, Debug)]
pub struct Redrive {
    /// Their mailbox.
    pub mailbox: String,
    /// Their ids. Empty: as many of the oldest as fit into a transaction.
    pub ids: Vec<String>,
    /// The mailbox that gets them, if it is another.
    pub to: Option<String>,
}

impl Redrive {
    /// The write, which has one operation per message. Errors: `InvalidArgument`; `NotFound` if an id is not that of a dead letter of
    /// this mailbox; `Refused` for the plain name of another mesh's node.
    pub fn decide(&self, view: &View, now: Now) -> Result<Write> {
        let Self { mailbox, ids, to } = self;
        check_mailbox(mailbox)?;
        check_count("ids", ids.len(), limits::MAILBOX_BATCH)?;
        let mut write = Write::default();
        let to = to.as_ref().map(|to| self.receiver(view, &mut write, to)).transpose()?;
        let mut arrivals = Arrivals::new(view, now, false);
        let mut redrive = |write: &mut Write, message: &QueuedMessage| match &to {
            Some(to) => pass_on(view, write, &mut arrivals, message, to),
            None => requeue(view, write, message),
        };
        let mut named = Vec::new();
        for id in ids.iter().collect::<BTreeSet<_>>() {
            let message = QueuedMessage::find(view, mailbox, message::key(id)?)?;
            let message = message.filter(|message| message.entry.state == State::Dead);
            named.push(message.ok_or_else(|| Error::NotFound { kind: kind::DEAD_LETTER, name: id.clone() })?);
        }
        named.sort_by_key(QueuedMessage::position);
        named.iter().try_for_each(|message| redrive(&mut write, message))?;
        if ids.is_empty() {
            let mut bytes = 0;
            for found in entry::read(view, INDEX_MESSAGE_DEAD, &entry::full_range(mailbox), limits::MAILBOX_BATCH)? {
                let message = QueuedMessage::at(view, &found)?;
                redrive(&mut write, &message)?;
                bytes += message::response_bytes(&message.record, &message.decode(view)?.value);
                // Messages that are written again must fit into a log entry.
                if bytes >= BATCH_BYTES || (bytes >= limits::PAGE_BYTES && stores_messages(&write)) {
                    break;
                }
            }
        }
        Ok(write)
    }

    /// The address for `to`, as the owner of the dead letters means it.
    fn receiver(&self, view: &View, write: &mut Write, to: &str) -> Result<String> {
        check_name("to", to, limits::ID_BYTES)?;
        if request_of(to).is_some() {
            return Err(Error::invalid("to", to, "must be a mailbox, not the address of a reply"));
        }
        let mesh = owners::mesh_of(view, &self.mailbox, "")?.map(|mesh| mesh.name.clone()).unwrap_or_default();
        let address = owners::receiver(view, write, &mesh, &self.mailbox, to)?;
        if address == self.mailbox {
            return Err(Error::invalid("to", to, "must be another mailbox; leave it out to requeue the dead letters"));
        }
        Ok(address)
    }
}

/// Extends `write` to forward a dead letter to a mailbox, which becomes its last.
fn pass_on(
    view: &View,
    write: &mut Write,
    arrivals: &mut Arrivals<'_>,
    message: &QueuedMessage,
    to: &str,
) -> Result<()> {
    let dead = MessageRecord::read(view, &message.key, &message.record)?;
    let forwarded = envelope::forward(dead.envelope, &dead.from, &Envelope::default())?;
    let envelope = Envelope { destination: String::new(), hop_limit: 0, ..forwarded };
    let record = MessageRecord { from: dead.to, to: to.into(), envelope: envelope.clone(), ..dead };
    message.guard(write);
    arrivals.add(write, message.key.clone(), record, &envelope, 0)
}

/// Extends `write` to make a dead letter ready again. One with an ordering key goes to the end of the queue: in its old position
/// it could be delivered while a later message with that key is being handled.
fn requeue(view: &View, write: &mut Write, message: &QueuedMessage) -> Result<()> {
    let ordering_key = MessageRecord::read(view, &message.key, &message.record)?.envelope.ordering_key;
    if ordering_key.is_empty() {
        message.change_state(write, State::Ready, Deliveries::default());
        return Ok(());
    }
    message.guard(write);
    let ready = QueueEntry { ordering_key, ..QueueEntry::new(message.entry.mailbox.clone(), 0) };
    let put =
        Put { entries: entry::with_state(&message.record.entries, &ready), ..Put::value(message.record.value.clone()) };
    write.transaction.then.push(Operation::Put { key: message.key.clone(), put });
    Ok(())
}
