//! The cursors of outboxes: how far each run of a sender's outbox has been sent (`Mailbox.SendFromOutbox`).
//!
//! A cursor moves in the transaction that sends a batch, guarded by its last version. So a batch is sent once, however late it is
//! repeated. Cursors do not expire, and outlive their node, whose removal may be rolled back. Instead a sender keeps only the
//! [`limits::OUTBOX_CURSORS`] that were moved last. An outbox sends its runs one after the other, so it needs only its latest.

use std::cmp::Reverse;

use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        ScopeId,
        key::prefix_end,
        keyspace,
        mail::Mail,
        transaction::{Compare, Operation, Put},
    },
    redact,
};
use meshstore_core::View;
use meshstore_store::codec;
use serde::{Deserialize, Serialize};

use crate::{
    Write,
    check::{check_length, check_name, check_nonempty_count, check_range},
    mesh::message::index,
};

const SCOPE: ScopeId = ScopeId::new(keyspace::OUTBOX_CURSORS, keyspace::NO_SCOPE);
const MAX_FIRST_SEQUENCE: u64 = 1 << 63;

/// How far a run has been sent. Frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// Every message up to this number was sent or given up.
    pub sequence: u64,
    /// The messages that were given up last. They are kept for a sender that crashes before it has told its program.
    pub given_up: Option<GivenUp>,
}

/// Consecutive messages that were not sent. Frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenUp {
    /// The number of the first.
    pub first_sequence: u64,
    /// The number of the last.
    pub last_sequence: u64,
    /// Why, in the sender's words.
    pub reason: String,
}

/// Where a batch begins.
#[derive(Clone, Debug)]
pub struct Position {
    /// The address of the sender.
    pub sender: String,
    /// The id of the run.
    pub run: u64,
    /// The number of the first message.
    pub first_sequence: u64,
}

/// A request to move a cursor past a batch.
#[derive(Clone, Debug)]
pub struct Advance {
    position: Position,
    last_sequence: u64,
    given_up: Option<GivenUp>,
}

impl Advance {
    /// For a batch that is sent. Errors: `InvalidArgument`.
    pub fn sending(position: Position, mail: &[Mail]) -> Result<Self> {
        if let Some(foreign) = mail.iter().find(|mail| mail.message.from != position.sender) {
            return Err(Error::invalid("from", &foreign.message.from, "must be the sender of the outbox"));
        }
        Self::new(position, "mail", mail.len())
    }

    /// For a batch that is given up. Errors: `InvalidArgument`.
    pub fn giving_up(position: Position, count: u32, reason: String) -> Result<Self> {
        check_length("give_up.reason", reason.len(), limits::FAILURE_BYTES)?;
        let advance = Self::new(position, "give_up.count", count as usize)?;
        let first_sequence = advance.position.first_sequence;
        let given_up = GivenUp { first_sequence, last_sequence: advance.last_sequence, reason };
        Ok(Self { given_up: Some(given_up), ..advance })
    }

    fn new(position: Position, field: &str, count: usize) -> Result<Self> {
        check_name("sender", &position.sender, limits::ID_BYTES)?;
        if position.run == 0 {
            return Err(Error::invalid("run", "0", "must be a random number that identifies the run"));
        }
        check_range("first_sequence", position.first_sequence, 1..=MAX_FIRST_SEQUENCE)?;
        check_nonempty_count(field, count, limits::MAILBOX_BATCH)?;
        let last_sequence = position.first_sequence + (count as u64 - 1);
        Ok(Self { position, last_sequence, given_up: None })
    }

    /// The cursor after the call, and the write that moves it there. There is no write if it has already reached the batch.
    pub fn decide(&self, view: &View) -> Result<(Cursor, Option<Write>)> {
        let Position { sender, run, first_sequence } = &self.position;
        let prefix = index::names_key(&[sender]);
        let key = SCOPE.key(&[prefix.as_slice(), &run.to_be_bytes()].concat());
        let record = view.record(&key)?;
        let damaged = |error| {
            view.fault(Fault::new(format!("the outbox cursor {} is damaged: {error}", redact::key(key.as_bytes()))))
        };
        let stored: Cursor = match &record {
            Some(record) => codec::decode_payload(&record.value).map_err(damaged)?,
            None => Cursor::default(),
        };
        if stored.sequence >= *first_sequence {
            return Ok((stored, None));
        }
        let cursor = Cursor { sequence: self.last_sequence, given_up: self.given_up.clone().or(stored.given_up) };
        let mut operations = if record.is_some() { Vec::new() } else { evict_oldest(view, &prefix)? };
        let guard = Compare::written_at(key.clone(), record.map_or(0, |record| record.mod_revision));
        operations.push(Operation::Put { key, put: Put::value(codec::encode_payload(&cursor)) });
        Ok((cursor, Some(Write::guarded(vec![guard], operations))))
    }
}

/// The deletions that leave room for one more cursor of a sender.
fn evict_oldest(view: &View, prefix: &[u8]) -> Result<Vec<Operation>> {
    let mut cursors = view.records(SCOPE, prefix, prefix_end(prefix).as_deref(), usize::MAX)?;
    cursors.sort_by_key(|(_, record)| Reverse(record.mod_revision));
    Ok(cursors.into_iter().skip(limits::OUTBOX_CURSORS - 1).map(|(key, _)| Operation::Delete { key }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Pairs;

    #[test]
    fn a_cursor_has_exactly_these_bytes() {
        let position = Position { sender: "s".into(), run: 258, first_sequence: 3 };
        let advance = Advance::giving_up(position, 2, "r".into()).unwrap();
        let (_, write) = advance.decide(&Pairs::default().view(1)).unwrap();
        let operations = write.unwrap().transaction.then;
        let [Operation::Put { key, put }] = operations.as_slice() else { panic!("{operations:?}") };
        assert_eq!(key.as_bytes().as_ref(), b"\x5F\0\0\0\0s\0\x01\0\0\0\0\0\0\x01\x02");
        assert_eq!(put.value.as_ref(), b"\x04\x01\x03\x04\x01r");
    }
}
