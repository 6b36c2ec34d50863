//! Dead letters: messages that are no longer delivered. They stay in their mailbox until they are deleted or put back.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result, limits,
    model::{
        keyspace::{self, INDEX_MESSAGE_DEAD},
        kind,
        mailbox::DeadLetter,
        mesh::{Page, PageRequest},
    },
};
use meshstore_core::{View, view::IndexEntry};

use super::{
    BATCH_BYTES, check_mailbox,
    entry::{self, Deliveries, QueuedMessage, State},
};
use crate::{Write, check::check_count, list::Pager, mesh::message};

/// A request for a page of dead letters, in the order of their arrival.
#[derive(Debug)]
pub struct List {
    mailbox: String,
    pager: Pager,
}

/// Requests a page of the dead letters of a mailbox. Errors: `InvalidArgument`.
pub fn list(mailbox: String, page: &PageRequest) -> Result<List> {
    check_mailbox(&mailbox)?;
    let pager = Pager::open(keyspace::MESSAGES, &(INDEX_MESSAGE_DEAD, &mailbox), entry::whole(&mailbox), page)?;
    Ok(List { mailbox, pager })
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page. Errors: `InvalidArgument` for a cursor that this store did not make.
    pub fn read(&self, view: &View) -> Result<Page<DeadLetter>> {
        let fetch = |start: &[u8], end: Option<&[u8]>, limit| {
            let entries = view.entries(INDEX_MESSAGE_DEAD, start, end, limit)?;
            Ok(entries.into_iter().map(|found| (found.position.clone(), found)).collect())
        };
        self.pager.read(view, fetch, |_, found: IndexEntry| {
            let message = QueuedMessage::at(view, &self.mailbox, &found)?;
            let stored = message.decode(view)?;
            let Deliveries { count: delivery_count, reason, .. } = message.entry.deliveries;
            let bytes = message.key.as_bytes().len() + message.record.value.len() + reason.len();
            Ok((DeadLetter { stored, delivery_count, reason }, bytes))
        })
    }
}

/// Puts dead letters back into the queue; without `ids`, as many of the oldest as fit into a transaction. Each operation of the
/// write is one message. Errors: `InvalidArgument`; `NotFound` if an id is not that of a dead letter of this mailbox.
pub fn redrive(view: &View, mailbox: &str, ids: &[String]) -> Result<Write> {
    check_mailbox(mailbox)?;
    check_count("ids", ids.len(), limits::MAILBOX_BATCH)?;
    let mut write = Write::default();
    for id in ids.iter().collect::<BTreeSet<_>>() {
        let message = QueuedMessage::find(view, mailbox, message::key(id)?)?;
        let message = message.filter(|message| message.entry.state == State::Dead);
        let message = message.ok_or_else(|| Error::NotFound { kind: kind::DEAD_LETTER, name: id.clone() })?;
        message.change_state(&mut write, State::Ready, Deliveries::default());
    }
    if ids.is_empty() {
        let mut bytes = 0;
        for found in entry::read(view, INDEX_MESSAGE_DEAD, &entry::whole(mailbox), limits::MAILBOX_BATCH)? {
            let message = QueuedMessage::at(view, mailbox, &found)?;
            message.change_state(&mut write, State::Ready, Deliveries::default());
            bytes += message.record.value.len();
            if bytes >= BATCH_BYTES {
                break;
            }
        }
    }
    Ok(write)
}
