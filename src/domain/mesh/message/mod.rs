//! Messages between the nodes of the mesh.
//!
//! A message is one record, whose key is its id. [`record`] defines the encodings of its value, and [`index`] the
//! entries by which it is listed and watched.

mod deferred;
pub(super) mod index;
pub(super) mod record;

use std::collections::HashSet;

pub use deferred::CompleteIndexes;
pub use index::Parties;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, keyspace, kind,
        mail::request_of,
        mesh::{Message, MessageFilter, Page, PageRequest, Stored},
        service::Selector,
        transaction::{Compare, NumberField, Operation, Put, Relation},
    },
    redact,
};
use meshstore_core::View;

use self::{
    index::Selection,
    record::{Body, MessageRecord},
};
use super::{mailbox::envelope, table::Table};
use crate::{
    Write,
    check::{check_name, stored},
    list::Pager,
    topology::owners,
};

pub(super) const TABLE: Table =
    Table { keyspace: keyspace::MESSAGES, kind: kind::MESSAGE, key_field: "id", key_bytes: limits::ID_BYTES };

/// Stores a message; one with the same id and [parties](check_overwrites) is overwritten. Errors: `InvalidArgument`.
pub fn store(message: Message) -> Result<Write> {
    let key = check(&message)?;
    check_inline(&message)?;
    let body = Body::Inline(message.content.clone());
    Ok(Write {
        chosen_ids: [key.clone()].into(),
        ..Write::always(vec![Operation::Put { key, put: put(message, body) }])
    })
}

/// The record of a message that is stored instead of sent. It loses its subject, which only a publication may set.
pub(super) fn put(message: Message, body: Body) -> Put {
    let Message { from, to, timestamp, mut envelope, .. } = message;
    envelope.subject.clear();
    envelope::complete(&mut envelope, &from);
    let mut entries = index::entries(&from, &to, timestamp);
    entries.extend(envelope::entries(&envelope, &to));
    Put { entries, ..Put::value(MessageRecord { from, to, timestamp, body, envelope }.encode()) }
}

/// Checks that a message has its content inline, and that it fits into a record. Errors: `InvalidArgument`.
pub(super) fn check_inline(message: &Message) -> Result<()> {
    check_not_large(message)?;
    let content = &message.content;
    if content.len() <= limits::VALUE_BYTES {
        return Ok(());
    }
    let rule = format!(
        "must be at most {} bytes long, is {}; only plain mail can be larger, in chunks (StoreLargeMessage)",
        limits::VALUE_BYTES,
        content.len()
    );
    Err(Error::invalid("content", "", rule))
}

/// Checks a message apart from its content, and returns its key. Errors: `InvalidArgument`.
pub(super) fn check(message: &Message) -> Result<Key> {
    let key = TABLE.key(&message.id)?;
    check_name("from", &message.from, limits::ID_BYTES)?;
    check_name("to", &message.to, limits::ID_BYTES)?;
    if request_of(&message.to).is_some() {
        return Err(Error::invalid(
            "to",
            &message.to,
            "is the address of a reply: send it as you acknowledge the request",
        ));
    }
    check_not_large(message)?;
    envelope::check(&message.envelope)?;
    envelope::check_reserved(message)?;
    Ok(key)
}

fn check_not_large(message: &Message) -> Result<()> {
    if message.large.is_some() {
        let rule = "must not be set: content that is not part of the message is sent in chunks, by StoreLargeMessage";
        return Err(Error::invalid("large", "", rule));
    }
    Ok(())
}

/// Reads a message. Errors: `InvalidArgument`, `NotFound`.
pub fn get(view: &View, id: &str) -> Result<Stored<Message>> {
    let key = TABLE.key(id)?;
    decode(view, &key, &TABLE.get(view, id)?)
}

/// The key of a record. Errors: `InvalidArgument`.
pub(super) fn key(id: &str) -> Result<Key> {
    TABLE.key(id)
}

/// Deletes a message; `NotFound` if there is none. Errors: `InvalidArgument`.
pub fn delete(id: &str) -> Result<Write> {
    TABLE.delete(id)
}

/// A request for a page of messages.
#[derive(Debug)]
pub struct List {
    filter: MessageFilter,
    pager: Pager,
}

/// Requests a page of the messages that `filter` selects. Errors: `InvalidArgument`.
pub fn list(filter: &MessageFilter, page: &PageRequest) -> Result<List> {
    check_filter(filter)?;
    let MessageFilter { from, to, since, until } = filter;
    let pager = Pager::open(keyspace::MESSAGES, &(from, to, since, until), index::range(filter), page)?;
    Ok(List { filter: filter.clone(), pager })
}

/// Checks the names in a filter. Errors: `InvalidArgument`.
pub(super) fn check_filter(filter: &MessageFilter) -> Result<()> {
    for (field, name) in [("from", &filter.from), ("to", &filter.to)] {
        if let Some(name) = name {
            check_name(field, name, limits::ID_BYTES)?;
        }
    }
    Ok(())
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page. Errors: `InvalidArgument` for a cursor that this store did not issue.
    pub fn read(&self, view: &View) -> Result<Page<Stored<Message>>> {
        let selection = Selection::open(view, &self.filter)?;
        let fetch = |start: &[u8], end: Option<&[u8]>, limit| selection.read(view, start, end, limit);
        self.pager.read(view, fetch, |_, key: Key| {
            let record = indexed(view, &key)?;
            let stored = decode(view, &key, &record)?;
            let bytes = key.as_bytes().len() + response_bytes(&record, &stored.value);
            Ok((stored, bytes))
        })
    }
}

/// The size of a message in a response. A copy of a publication is larger than its record.
pub(super) fn response_bytes(record: &Record, message: &Message) -> usize {
    record.value.len().max(message.content.len() + message.envelope.bytes())
}

/// The record of a message that an index entry points to.
pub(super) fn indexed(view: &View, key: &Key) -> Result<Record> {
    let missing = || format!("an index of messages names {}, which is missing", redact::key(key.as_bytes()));
    view.record(key)?.ok_or_else(|| view.fault(Fault::bug(missing())))
}

/// Decodes a message from its record.
pub(super) fn decode(view: &View, key: &Key, record: &Record) -> Result<Stored<Message>> {
    let id = String::from_utf8(key.user_bytes().into()).map_err(|error| record::damaged(view, key, &error))?;
    let MessageRecord { from, to, timestamp, body, mut envelope } = MessageRecord::read(view, key, record)?;
    envelope.destination = owners::destination_name(view, &to, envelope.destination)?;
    let message = Message { id, from, to, timestamp, envelope, ..Message::default() };
    let message = match body {
        Body::Inline(content) => Message { content, ..message },
        Body::Upload(content) | Body::Published(content) => Message { large: Some(content.describe()), ..message },
    };
    Ok(stored(record, message))
}

/// Calls `check` with the parties of each existing message that a write overwrites or deletes, and adds guards that these
/// messages are not overwritten in the meantime. Errors: those of `check`.
///
/// It leaves out what the write takes from the queue of a service. An instance is no party of such a message: its claim is its authority.
pub fn check_replaced(view: &View, write: &mut Write, check: impl Fn(&Parties) -> Result<()>) -> Result<()> {
    let queue_guards = write.guards.iter().filter_map(|guard| match guard {
        Compare::HasEntry { key, entry } if entry.is_queued() => Some(key.clone()),
        _ => None,
    });
    let dequeued: HashSet<Key> = queue_guards.collect();
    for operation in &write.transaction.then {
        let (Operation::Put { key, .. } | Operation::Delete { key }) = operation else { continue };
        if key.scope() != TABLE.scope() {
            continue;
        }
        let record = view.record(key)?;
        if let Some(parties) = record.as_ref().and_then(|record| Parties::of(&record.entries))
            && !(dequeued.contains(key) && Selector::of_mailbox(&parties.to).is_some())
        {
            check(&parties)?;
        }
        write.guards.push(not_overwritten(key.clone(), record.map_or(0, |record| record.mod_revision)));
    }
    Ok(())
}

/// Checks that the ids that a caller chose overwrite only messages between the same parties, and adds guards that this stays so.
/// Errors: `AlreadyExists`.
pub fn check_overwrites(view: &View, write: &mut Write) -> Result<()> {
    for operation in &write.transaction.then {
        let Operation::Put { key, put } = operation else { continue };
        if !write.chosen_ids.contains(key) {
            continue;
        }
        let existing = view.record(key)?;
        if let Some(record) = &existing
            && !MessageRecord::read(view, key, record)?.has_parties_of(&MessageRecord::of_put(view, key, &put.value)?)
        {
            if !has_failed_precondition(view, &write.transaction.compares)? {
                return Err(Error::already_exists(kind::MESSAGE, String::from_utf8_lossy(&key.user_bytes())));
            }
            // The caller may have taken the id from what it read, and must learn that this has changed.
            write.transaction.compares.push(Compare::Exists { key: key.clone(), exists: false });
        }
        write.guards.push(not_overwritten(key.clone(), existing.map_or(0, |record| record.mod_revision)));
    }
    Ok(())
}

/// Whether a condition on a single record is false in a view.
fn has_failed_precondition(view: &View, compares: &[Compare]) -> Result<bool> {
    for compare in compares {
        let holds = match compare {
            Compare::Exists { key, exists } => view.record(key)?.is_some() == *exists,
            Compare::Number { key, field, relation, to } => {
                relation.holds(&view.record(key)?.map_or(0, |record| record.number(*field)), to)
            }
            _ => true,
        };
        if !holds {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A guard that holds if the message was not written after this revision, or no longer exists.
pub(super) fn not_overwritten(key: Key, revision: u64) -> Compare {
    Compare::Number { key, field: NumberField::ModRevision, relation: Relation::LessOrEqual, to: revision }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use meshstore_api::model::transaction::Transaction;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::Pairs;

    fn message(id: &str, from: &str, to: &str, timestamp: i64) -> Message {
        Message {
            id: id.into(),
            from: from.into(),
            to: to.into(),
            content: "hello".into(),
            timestamp,
            ..Message::default()
        }
    }

    fn stored_as(message: Message) -> Put {
        match store(message).unwrap().transaction.then.remove(0) {
            Operation::Put { put, .. } => put,
            other => panic!("{other:?}"),
        }
    }

    /// Reads all pages of a list, two items each, from one view.
    fn listed(pairs: &Pairs, filter: &MessageFilter) -> Vec<Message> {
        let mut messages = Vec::new();
        let mut cursor = String::new();
        loop {
            let list = list(filter, &PageRequest { limit: 2, cursor }).unwrap();
            let page = list.read(&pairs.view(7)).unwrap();
            assert!(page.items.len() == 2 || page.next_cursor.is_empty());
            messages.extend(page.items.into_iter().map(|stored| stored.value));
            if page.next_cursor.is_empty() {
                return messages;
            }
            cursor = page.next_cursor;
        }
    }

    #[test]
    fn a_message_has_exactly_these_bytes() {
        let put = stored_as(message("i", "f", "t", -2));
        assert_eq!(put.value.as_ref(), &b"MS\x30\x01\0\x0B\0\0\0\x3F\x7D\x8A\x87\x01f\x01t\x05hello\x03"[..]);
        let keys: Vec<_> = put.entries.iter().map(|entry| (entry.scope, entry.key.as_ref())).collect();
        assert_eq!(
            keys,
            [
                (1, &b"\x7F\xFF\xFF\xFF\xFF\xFF\xFF\xFE"[..]),
                (2, b"f\0\x01\x7F\xFF\xFF\xFF\xFF\xFF\xFF\xFE"),
                (3, b"t\0\x01\x7F\xFF\xFF\xFF\xFF\xFF\xFF\xFE"),
                (4, b"f\0\x01t\0\x01\x7F\xFF\xFF\xFF\xFF\xFF\xFF\xFE"),
            ]
        );
        assert!(put.entries.iter().all(|entry| !entry.unique && entry.payload.is_empty()));
    }

    #[test]
    fn a_store_is_unconditional_and_a_delete_checks_existence() {
        let Transaction { compares, then, otherwise } = store(message("i", "f", "t", 0)).unwrap().transaction;
        assert_eq!((compares.len(), then.len(), otherwise.len()), (0, 1, 0));
        let key = meshstore_api::model::ScopeId::new(keyspace::MESSAGES, 0).key(b"i");
        let delete = delete("i").unwrap().transaction;
        assert_eq!(delete.compares, [Compare::Exists { key: key.clone(), exists: true }]);
        assert_eq!(delete.then, [Operation::Delete { key }]);
        assert_eq!(delete.otherwise, []);
    }

    #[test]
    fn names_and_content_are_checked() {
        let long = "x".repeat(limits::ID_BYTES + 1);
        let field = |message| match store(message) {
            Err(Error::InvalidArgument { field, .. }) => field,
            other => panic!("{other:?}"),
        };
        for bad in ["", long.as_str()] {
            assert_eq!(field(message(bad, "f", "t", 0)), "id");
            assert_eq!(field(message("i", bad, "t", 0)), "from");
            assert_eq!(field(message("i", "f", bad, 0)), "to");
            assert!(get(&Pairs::default().view(1), bad).is_err() && delete(bad).is_err());
            for filter in [
                MessageFilter { from: Some(bad.into()), ..MessageFilter::default() },
                MessageFilter { to: Some(bad.into()), ..MessageFilter::default() },
            ] {
                assert!(matches!(list(&filter, &PageRequest::default()), Err(Error::InvalidArgument { .. })));
            }
        }
        let longest = "x".repeat(limits::ID_BYTES);
        let largest = Bytes::from(vec![0; limits::VALUE_BYTES]);
        assert!(store(Message { content: largest, ..message(&longest, &longest, &longest, 0) }).is_ok());
        let too_large = Bytes::from(vec![0; limits::VALUE_BYTES + 1]);
        assert_eq!(field(Message { content: too_large, ..message("i", "f", "t", 0) }), "content");
    }

    #[test]
    fn a_stored_message_is_read_back_unchanged() {
        let mut pairs = Pairs::default();
        let original = message("i", "f", "t", i64::MIN);
        pairs.put(store(original.clone()).unwrap());
        let stored = get(&pairs.view(1), "i").unwrap();
        assert_eq!((stored.create_revision, stored.mod_revision, stored.version), (3, 4, 2));
        assert_eq!((stored.created_at_ms, stored.updated_at_ms), (10, 20));
        assert_eq!(stored.value, original);
        let missing = Error::NotFound { kind: "message", name: "j".into() };
        assert_eq!(get(&pairs.view(1), "j"), Err(missing));
    }

    #[test]
    fn a_time_range_that_ends_before_it_begins_is_empty() {
        let mut pairs = Pairs::default();
        pairs.put(store(message("i", "f", "t", 5)).unwrap());
        for (since, until) in [(6, 5), (5, 5), (i64::MAX, i64::MIN)] {
            let filter = MessageFilter { since: Some(since), until: Some(until), ..MessageFilter::default() };
            assert_eq!(listed(&pairs, &filter), []);
        }
    }

    /// Names that are hard to order: prefixes of each other, the escape's own bytes, the largest character.
    fn name() -> impl Strategy<Value = String> {
        let parts = prop::sample::select(vec!["\0", "\u{1}", "a", "ab", "b", "\u{7f}", "ÿ", "\u{10ffff}"]);
        prop::collection::vec(parts, 1..3).prop_map(|parts| parts.concat())
    }

    fn time() -> impl Strategy<Value = i64> {
        let byte_boundaries = prop::sample::select(vec![i64::MIN, -65_536, -256, -1, 0, 1, 255, 256, 65_535, i64::MAX]);
        (byte_boundaries, -1..=1i64).prop_map(|(time, step)| time.saturating_add(step))
    }

    proptest! {
        #[test]
        fn a_list_holds_exactly_what_its_filter_selects_in_order_of_time_then_id(
            messages in prop::collection::btree_map(name(), (name(), name(), time()), 0..24),
            listed_ones in any::<[bool; 24]>(),
            from in prop::option::of(name()),
            to in prop::option::of(name()),
            since in prop::option::of(time()),
            until in prop::option::of(time()),
        ) {
            let messages: Vec<_> = messages.iter().map(|(id, (from, to, time))| message(id, from, to, *time)).collect();
            let mut pairs = Pairs::default();
            for (message, is_listed) in messages.iter().zip(listed_ones) {
                let mut write = store(message.clone()).unwrap();
                if !is_listed && let Operation::Put { put, .. } = &mut write.transaction.then[0] {
                    put.entries = vec![index::unlisted_entry(&message.from, &message.to, message.timestamp)];
                }
                pairs.put(write);
            }
            // Half of the filters name an existing sender, and half an existing receiver.
            let from = from.and_then(|from| messages.first().map(|first| first.from.clone()).or(Some(from)));
            let to = to.and_then(|to| messages.first().map(|first| first.to.clone()).or(Some(to)));
            let filter = MessageFilter { from, to, since, until };
            let mut selected: Vec<_> = messages
                .into_iter()
                .filter(|message| filter.selects(message))
                .collect();
            selected.sort_by(|a, b| (a.timestamp, &a.id).cmp(&(b.timestamp, &b.id)));
            prop_assert_eq!(listed(&pairs, &filter), selected);
        }
    }
}
