//! Finds and deletes documents that have been kept for as long as their collection's policy says.
//!
//! A *part* of a collection is searched in one view, its documents are archived if the policy wants that, and then they are
//! deleted. Each deleted document is guarded, including those that are deleted along because they refer to it. So exactly
//! what was archived is deleted.
//!
//! If others are deleted along, their collections must not have been written to at all since the view on which the deletion
//! was decided. Otherwise a document that has just come to refer to a deleted one would be deleted without being archived.
//! The fewer documents are deleted at once, the shorter this time is.
//!
//! There is no index by age, since every write would pay for it. Instead, each part says until when nothing in it can expire,
//! so that it need not be searched before.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{Key, Record, schema::OnDelete, transaction::Compare},
};
use meshstore_core::{View, constants::REPLACED_BYTES};
use time::{Date, OffsetDateTime, format_description::well_known::Rfc3339, macros::format_description};

use super::{Policy, find};
#[expect(deprecated, reason = "keeps the released paths")]
#[doc(hidden)] // Released name.
pub use crate::documents::compat::look;
use crate::{
    Write,
    documents::{
        Opened,
        collection::Collection,
        json::path::{self, Path},
        read::projection::Projection,
        schema, write,
    },
    list::successor,
    query::value::Value,
};

/// Documents that are read at once.
const READ: usize = 64;
/// A part ends after this many documents, after [`DUE`] expired ones, or after [`DUE_BYTES`] of these.
pub const LOOKED: usize = 2_048;
const DUE: usize = 1_000;
const DUE_BYTES: usize = 8 << 20;
/// Most documents that one transaction deletes, and the bytes after which it takes no more.
pub const TOGETHER: usize = 250;
const TOGETHER_BYTES: usize = 8 << 20;
/// Most bytes of documents that are deleted along with one.
const GOING_BYTES: usize = 48 << 20;
const _: () = assert!(TOGETHER_BYTES + GOING_BYTES < REPLACED_BYTES);
/// Lesser numbers are no dates, but years (2026), days (20260131) or something else. As seconds since 1970 they would be in
/// 1970 to 1973.
const NO_DATE: u64 = 100_000_000;
/// Numbers from there up to this are seconds since 1970 (this would be the year 5138), and greater ones are milliseconds
/// (this would be 1973).
const SECONDS: u64 = 100_000_000_000;
/// Numbers that are no dates either: 202601312359 is a minute of 2026, and not a millisecond of 1976.
const MINUTES: Range<u64> = 190_000_000_000..220_000_000_000;

/// An expired document, and what is deleted with it.
#[derive(Clone, Debug)]
pub struct Due {
    key: Key,
    /// All documents that are deleted, by their keys. The expired one is among them.
    pub going: BTreeMap<Key, Going>,
    /// The size of all of them.
    pub bytes: usize,
    /// The revision at which its collection was last declared or migrated. If that has changed, its date may be another.
    declared: u64,
}

impl Due {
    /// Its id.
    pub fn id(&self) -> String {
        id(&self.key)
    }
}

fn id(key: &Key) -> String {
    String::from_utf8_lossy(&key.user_bytes()).into_owned()
}

/// A document that is to be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Going {
    /// Its collection.
    pub collection: String,
    /// The revision at which it was last written.
    revision: u64,
    /// Its JSON with the id, if it is to be archived.
    pub json: String,
}

/// The result of searching a part of a collection.
#[derive(Clone, Debug, Default)]
pub struct Part {
    /// Expired documents that can be deleted.
    pub due: Vec<Due>,
    /// Expired documents that cannot be deleted because others refer to them. `held_by` is the reason for the last one.
    pub held: u64,
    /// See [`held`](Self::held).
    pub held_by: String,
    /// Documents without a date.
    pub undated: u64,
    /// Documents that were examined.
    pub looked: usize,
    /// Nothing in this part expires before this time, in milliseconds since 1970.
    pub quiet_until_ms: u64,
    /// The id behind which the next part begins; `None`: this was the last part.
    pub behind: Option<Bytes>,
}

/// The date of a document, from the field that the policy names, in milliseconds since 1970. Of several dates the latest
/// counts. `None`: it has none, or something that is no date.
fn dated_ms(path: &Path, opened: &Opened, record: &Record) -> Option<u64> {
    let document = opened.document(record);
    let mut latest: Option<u64> = None;
    for value in path.values(&document) {
        let value = value?;
        let elements = path::elements(&value);
        for one in if elements.is_empty() { vec![value.clone()] } else { elements } {
            latest = latest.max(Some(time_ms(&one)?));
        }
    }
    latest
}

/// A date in milliseconds since 1970. Whatever may be something else is no date: a document that is kept can still be deleted
/// later, but not the reverse.
fn time_ms(value: &Value<'_>) -> Option<u64> {
    match value {
        Value::Number(number) => {
            let since_1970: u64 = number.to_json().parse().ok()?;
            if since_1970 < NO_DATE || MINUTES.contains(&since_1970) {
                return None;
            }
            // Documents dated in seconds would otherwise all seem to be from 1970, and be deleted.
            Some(if since_1970 < SECONDS { since_1970 * 1_000 } else { since_1970 })
        }
        Value::Text(text) => {
            let text = std::str::from_utf8(text).ok()?;
            let day = || Date::parse(text, format_description!("[year]-[month]-[day]")).ok();
            let at = OffsetDateTime::parse(text, &Rfc3339).ok().or_else(|| Some(day()?.midnight().assume_utc()))?;
            // Programs write the beginning of their calendar if there is no date.
            if at.year() <= 1 || at == OffsetDateTime::UNIX_EPOCH {
                return None;
            }
            // Dates before 1970 count as 1970.
            Some(u64::try_from(at.unix_timestamp_nanos() / 1_000_000).unwrap_or_default())
        }
        _ => None,
    }
}

/// What is needed to examine the documents of a collection; `around`: the collections that refer to it, directly or through
/// others.
struct Looking<'v> {
    view: &'v View,
    around: BTreeMap<u32, Collection>,
    archive: bool,
}

impl Looking<'_> {
    /// An expired document with all that is deleted with it; or the reason why it cannot be deleted.
    fn due(&self, collection: &Collection, key: &Key, record: &Record) -> Result<std::result::Result<Due, String>> {
        let mut bytes = record.value.len();
        let mut going = BTreeMap::from([(key.clone(), self.going(collection, key, record)?)]);
        if !self.around.is_empty() {
            let taken = match schema::taken(self.view, &self.around, key)? {
                Ok(taken) => taken,
                Err(who) => return Ok(Err(who)),
            };
            for other in taken.into_iter().filter(|other| other != key) {
                let Some(record) = self.view.record(&other)? else { continue };
                let Some(of) = self.around.get(&other.scope().scope) else { continue };
                bytes += record.value.len();
                if bytes > GOING_BYTES {
                    return Ok(Err(format!("more than {GOING_BYTES} bytes go with {}", id(key))));
                }
                let one = self.going(of, &other, &record)?;
                going.insert(other, one);
            }
        }
        Ok(Ok(Due { key: key.clone(), going, bytes, declared: collection.revision() }))
    }

    fn going(&self, collection: &Collection, key: &Key, record: &Record) -> Result<Going> {
        let json = match self.archive {
            true => collection.opened(self.view, key, record)?.shown(record, &Projection::default()).json,
            false => String::new(),
        };
        Ok(Going { collection: collection.name().into(), revision: record.mod_revision, json })
    }
}

/// Searches a part of a collection, behind one id and up to another. `None`: the collection is gone, or has another policy
/// now.
pub fn scan(view: &View, policy: &Policy, behind: &[u8], until: Option<&[u8]>, now_ms: u64) -> Result<Option<Part>> {
    let name = &policy.retained.collection;
    let Some(collection) = Collection::find(view, name)? else { return Ok(None) };
    let Some(now) = find(view, name)? else { return Ok(None) };
    let retention = &policy.retained.retention;
    if now.retained.retention != *retention {
        return Ok(None);
    }
    let field = Some(&retention.field).filter(|field| !field.is_empty());
    let field = field.map(|field| path::parse("field", field)).transpose()?;
    let around = schema::around(view, &collection)?;
    let looking = Looking { view, around, archive: retention.archive };
    // New documents expire after their time at the earliest, if that counts from their insertion. A date field can have any
    // value, and can change.
    let quiet_until_ms = if field.is_none() { now_ms.saturating_add(retention.after_ms) } else { 0 };
    let mut part = Part { quiet_until_ms, ..Part::default() };
    let mut bytes = 0;
    let mut start = if behind.is_empty() { vec![] } else { successor(behind) };
    let end = until.map(successor);
    loop {
        let page = view.records(collection.documents(), &start, end.as_deref(), READ)?;
        let ended = page.len() < READ;
        for (key, record) in &page {
            part.looked += 1;
            start = successor(&key.user_bytes());
            let since_ms = match &field {
                None => Some(record.created_at_ms),
                Some(path) => dated_ms(path, &collection.opened(view, key, record)?, record),
            };
            let due_ms = since_ms.map(|since_ms| since_ms.saturating_add(retention.after_ms));
            part.quiet_until_ms = part.quiet_until_ms.min(due_ms.unwrap_or(u64::MAX));
            match due_ms {
                None => part.undated += 1,
                Some(due_ms) if due_ms > now_ms => {}
                Some(_) => match looking.due(&collection, key, record)? {
                    Ok(due) => {
                        bytes += due.bytes;
                        part.due.push(due);
                    }
                    Err(who) => {
                        part.held += 1;
                        part.held_by = who;
                    }
                },
            }
            if part.looked >= LOOKED || part.due.len() >= DUE || bytes >= DUE_BYTES {
                part.behind = Some(key.user_bytes());
                return Ok(Some(part));
            }
        }
        if ended {
            return Ok(Some(part));
        }
    }
}

/// A deletion of expired documents.
pub struct Deletion {
    /// Deletes the documents that have not changed since they were found; `None`: there are none.
    pub write: Option<Write>,
    /// How many of the documents this deals with, counted from the first.
    pub taken: usize,
    /// How many documents are deleted, including those that refer to others.
    pub deleted: u64,
    /// Why a document cannot be deleted; empty if there is no such document.
    pub held_by: String,
}

/// Deletes expired documents, beginning with the first: at most `most`, and no more than fit in one transaction. Documents
/// that have changed since they were found stay. `None`: the collection has another policy now.
pub fn delete(view: &View, policy: &Policy, due: &[Due], mut most: usize) -> Result<Option<Deletion>> {
    let name = &policy.retained.collection;
    let Some(collection) = Collection::find(view, name)? else { return Ok(None) };
    let Some(now) = find(view, name)? else { return Ok(None) };
    if now.retained.retention != policy.retained.retention {
        return Ok(None);
    }
    let around = schema::around(view, &collection)?;
    let looking = Looking { view, around, archive: false };
    loop {
        let chosen = choose(&looking, &collection, due, most)?;
        match chosen.write(view, &now, &collection, &looking) {
            // Together they may affect too many others, or one of them cannot be deleted while the rest can. So fewer are
            // tried.
            Err(Error::Refused(_) | Error::InvalidArgument { .. }) if chosen.found.len() > 1 => {
                most = chosen.found.len() / 2;
            }
            Err(error @ (Error::Refused(_) | Error::InvalidArgument { .. })) => {
                return Ok(Some(Deletion { write: None, taken: chosen.taken, deleted: 0, held_by: error.to_string() }));
            }
            made => return made.map(Some),
        }
    }
}

/// Documents that are deleted in one transaction.
struct Chosen {
    found: Vec<(Key, Record)>,
    /// All documents that are deleted, with the revisions at which they were last written.
    going: BTreeMap<Key, u64>,
    taken: usize,
}

fn choose(looking: &Looking<'_>, collection: &Collection, due: &[Due], most: usize) -> Result<Chosen> {
    let mut chosen = Chosen { found: vec![], going: BTreeMap::new(), taken: 0 };
    let mut bytes = 0;
    let revisions = |due: &Due| -> BTreeMap<Key, u64> {
        due.going.iter().map(|(key, going)| (key.clone(), going.revision)).collect()
    };
    for one in due {
        if chosen.found.len() >= most || chosen.going.len() >= TOGETHER || bytes >= TOGETHER_BYTES {
            break;
        }
        chosen.taken += 1;
        let Some(record) = looking.view.record(&one.key)? else { continue };
        let seen = revisions(one);
        // The document, or one that would be deleted with it, may have changed, or another may have come to refer to it.
        if one.declared == collection.revision()
            && looking.due(collection, &one.key, &record)?.is_ok_and(|now| revisions(&now) == seen)
        {
            bytes += one.bytes;
            chosen.going.extend(seen);
            chosen.found.push((one.key.clone(), record));
        }
    }
    Ok(chosen)
}

impl Chosen {
    fn write(&self, view: &View, now: &Policy, of: &Collection, looking: &Looking<'_>) -> Result<Deletion> {
        let taken = self.taken;
        let deleted = self.going.len() as u64;
        let Some(mut write) = write::expire(view, of.clone(), &self.found)? else {
            return Ok(Deletion { write: None, taken, deleted: 0, held_by: String::new() });
        };
        let mut after = now.clone();
        after.retained.deleted += deleted;
        if now.retained.retention.archive {
            after.retained.archived += deleted;
            write.guards.extend(self.going.iter().map(|(key, revision)| Compare::written_at(key.clone(), *revision)));
            let cascades = |one: &&Collection| {
                one.schema().is_some_and(|schema| schema.references().any(|(.., mode)| mode == OnDelete::Cascade))
            };
            let taking = looking.around.values().filter(cascades);
            let scopes = taking.map(Collection::documents).chain([schema::relations()]);
            write.guards.extend(scopes.map(|scope| Compare::unchanged_since(scope, view.revision())));
        }
        write.guards.push(now.guard());
        write.transaction.then.push(after.put(of));
        Ok(Deletion { write: Some(write), taken, deleted, held_by: String::new() })
    }
}
