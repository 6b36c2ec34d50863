//! Writes documents of several collections of one service in one transaction. Used by layers that keep their own data
//! in collections.

use std::collections::BTreeMap;

use meshstore_api::{
    Result,
    model::{Key, Record, transaction::Operation},
};
use meshstore_core::View;

use super::Target;
use crate::{Write, documents::access::Actor};

/// Collects reads and writes of documents into one transaction. Every document that is read is guarded.
pub(crate) struct Batch<'v> {
    view: &'v View,
    actor: &'v Actor,
    targets: BTreeMap<&'static str, Target>,
    /// The records that were read.
    read: BTreeMap<Key, Option<Record>>,
}

impl<'v> Batch<'v> {
    pub(crate) fn new(view: &'v View, actor: &'v Actor) -> Self {
        Self { view, actor, targets: BTreeMap::new(), read: BTreeMap::new() }
    }

    pub(crate) fn view(&self) -> &'v View {
        self.view
    }

    /// The key and the record of a document. Opens its collection on first use.
    fn find(&mut self, collection: &'static str, id: &str) -> Result<(&mut Target, Key, Option<Record>)> {
        let target = match self.targets.entry(collection) {
            std::collections::btree_map::Entry::Occupied(entry) => entry.into_mut(),
            std::collections::btree_map::Entry::Vacant(entry) => {
                entry.insert(Target::open(self.view, self.actor, collection)?)
            }
        };
        let key = target.collection.key(id);
        if let Some(record) = self.read.get(&key) {
            return Ok((target, key, record.clone()));
        }
        let record = self.view.record(&key)?;
        target.guard(&key, record.as_ref())?;
        self.read.insert(key.clone(), record.clone());
        Ok((target, key, record))
    }

    /// A document as JSON, without its id. Errors: `InvalidArgument`; `NotFound` for the collection.
    pub(crate) fn get(&mut self, collection: &'static str, id: &str) -> Result<Option<String>> {
        let view = self.view;
        let (target, key, record) = self.find(collection, id)?;
        record.map(|record| Ok(target.collection.decode(view, &key, &record)?.text().to_owned())).transpose()
    }

    /// Replaces a document, or inserts it if it does not exist. A document can be written only once per batch. Errors:
    /// `InvalidArgument` if it is too large; `AlreadyExists` for a duplicate in a unique index; `NotFound` for the
    /// collection.
    pub(crate) fn put(&mut self, collection: &'static str, id: &str, json: &str) -> Result<()> {
        let view = self.view;
        let (target, key, record) = self.find(collection, id)?;
        match record {
            Some(record) => {
                let owner = target.collection.decode(view, &key, &record)?.owner;
                target.put(view, id, json, &record, &owner)
            }
            None => target.insert(view, Some(id), id, json).map(drop),
        }
    }

    /// Deletes a document, and returns whether it existed. Errors: see [`get`](Self::get).
    pub(crate) fn delete(&mut self, collection: &'static str, id: &str) -> Result<bool> {
        let (target, key, record) = self.find(collection, id)?;
        if record.is_some() {
            target.operations.push(Operation::Delete { key });
        }
        Ok(record.is_some())
    }

    /// The transaction; `None` if there is nothing to write.
    pub(crate) fn write(self) -> Option<Write> {
        let mut writes = self.targets.into_values().map(Target::into_write);
        let all = writes.next()?;
        let all = writes.fold(all, Write::with);
        (!all.transaction.then.is_empty()).then_some(all)
    }
}
