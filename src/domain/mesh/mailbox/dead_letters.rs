//! Dead letters: messages that are no longer delivered. They stay in their mailbox until they are deleted or redriven.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result, limits,
    model::{
        keyspace::{self, INDEX_MESSAGE_DEAD},
        kind,
        mailbox::DeadLetter,
        mesh::{Page, PageRequest},
        transaction::{Operation, Put},
    },
};
use meshstore_core::{View, view::IndexEntry};

use super::{
    BATCH_BYTES, check_mailbox,
    enqueue::stores_messages,
    entry::{self, Deliveries, QueueEntry, QueuedMessage, State},
};
use crate::{
    Write,
    check::check_count,
    list::Pager,
    mesh::message::{self, record::MessageRecord},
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

/// Requeues the dead letters with these `ids`; if `ids` is empty, as many of the oldest as fit into a transaction. The
/// write has one operation per message. Errors: `InvalidArgument`; `NotFound` if an id is not that of a dead letter of
/// this mailbox.
pub fn redrive(view: &View, mailbox: &str, ids: &[String]) -> Result<Write> {
    check_mailbox(mailbox)?;
    check_count("ids", ids.len(), limits::MAILBOX_BATCH)?;
    let mut write = Write::default();
    let mut named = Vec::new();
    for id in ids.iter().collect::<BTreeSet<_>>() {
        let message = QueuedMessage::find(view, mailbox, message::key(id)?)?;
        let message = message.filter(|message| message.entry.state == State::Dead);
        named.push(message.ok_or_else(|| Error::NotFound { kind: kind::DEAD_LETTER, name: id.clone() })?);
    }
    named.sort_by_key(QueuedMessage::position);
    for message in &named {
        requeue(view, &mut write, message)?;
    }
    if ids.is_empty() {
        let mut bytes = 0;
        for found in entry::read(view, INDEX_MESSAGE_DEAD, &entry::full_range(mailbox), limits::MAILBOX_BATCH)? {
            let message = QueuedMessage::at(view, &found)?;
            requeue(view, &mut write, &message)?;
            bytes += message.record.value.len();
            // Messages with an ordering key are written again, and so must fit into a log entry.
            if bytes >= BATCH_BYTES || (bytes >= limits::PAGE_BYTES && stores_messages(&write)) {
                break;
            }
        }
    }
    Ok(write)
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
