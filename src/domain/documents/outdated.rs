//! The step of an [erasure](crate::erasure) that rewrites documents whose stored form still contains data that a
//! [migration](super::shape) has removed or changed.

use meshstore_api::{
    Result,
    model::{
        Key, Record, ScopeId,
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;

use super::{
    collection::{self, Collection},
    index,
};
use crate::{
    erasure_state::{Erasure, Progress},
    list::successor,
};

/// Number of documents that one step scans.
const STEP_DOCUMENTS: usize = 128;
/// A step stops rewriting documents after this many bytes.
const STEP_BYTES: usize = 256 << 10;

/// Scans collections in scope order, which is not affected by swapping collection names.
#[derive(Default)]
pub(crate) struct OutdatedDocuments {
    /// The collections up to and including this scope have no outdated documents left.
    clean: Option<ScopeId>,
    current: Option<Position>,
}

struct Position {
    collection: String,
    scope: ScopeId,
    /// The id at which the scan resumes. No document before it is outdated.
    from: Vec<u8>,
}

impl OutdatedDocuments {
    pub(crate) fn step(&mut self, view: &View, erasure: &Erasure) -> Result<Progress> {
        let Some(position) = &mut self.current else {
            let next = migrated(view, erasure)?.into_iter().find(|next| Some(next.documents()) > self.clean);
            self.current =
                next.map(|next| Position { collection: next.name().into(), scope: next.documents(), from: vec![] });
            return Ok(if self.current.is_some() { Progress::More } else { Progress::Done });
        };
        let collection = Collection::find(view, &position.collection)?;
        let Some(collection) = collection.filter(|found| found.documents() == position.scope) else {
            self.current = None;
            return Ok(Progress::More);
        };
        let page = view.records(position.scope, &position.from, None, STEP_DOCUMENTS)?;
        let progress = rewrite_outdated(view, &collection, &page)?;
        match (page.last(), &progress) {
            (Some((last, _)), Progress::More) => position.from = successor(&last.user_bytes()),
            (Some(_), _) => {}
            (None, _) => self.clean = self.current.take().map(|position| position.scope),
        }
        Ok(progress)
    }
}

/// The collections that may have outdated documents, in scope order.
fn migrated(view: &View, erasure: &Erasure) -> Result<Vec<Collection>> {
    let mut migrated = Vec::new();
    for (key, record) in view.records(collection::SCOPE, &[], None, usize::MAX)? {
        let collection = Collection::open(view, &String::from_utf8_lossy(&key.user_bytes()), record)?;
        if collection.discards_since(0) && !erasure.retains(collection.documents()) {
            migrated.push(collection);
        }
    }
    migrated.sort_by_key(Collection::documents);
    Ok(migrated)
}

/// Describes what may block the rewrite.
pub(crate) fn obstacles(view: &View, erasure: &Erasure) -> Result<Vec<String>> {
    let obstacle = |collection: &Collection| match (collection.pending_migration(), collection.settings().max_bytes) {
        (Some(_), _) => Some(format!("{} has a migration under way", collection.name())),
        (None, 0) => None,
        (None, max) => Some(format!(
            "if this lasts, {} needs more than its {max} bytes for the fields that they have added",
            collection.name()
        )),
    };
    Ok(migrated(view, erasure)?.iter().filter_map(obstacle).collect())
}

fn rewrite_outdated(view: &View, collection: &Collection, page: &[(Key, Record)]) -> Result<Progress> {
    let mut guards = vec![collection.guard()];
    let mut operations = Vec::new();
    let mut bytes = 0;
    for (key, record) in page {
        if bytes >= STEP_BYTES || !collection.discards_since(collection.shape_of(view, key, record)?) {
            continue;
        }
        // A pending migration's job adds index entries to documents, and a rewrite would remove them.
        if collection.pending_migration().is_some() {
            return Ok(Progress::Wait);
        }
        let put = in_current_shape(view, collection, key, record)?;
        bytes += put.value.len() + put.entries.iter().map(|entry| entry.key.len()).sum::<usize>();
        guards.push(Compare::written_at(key.clone(), record.mod_revision));
        operations.push(match record.expires_at_ms {
            Some(expires_at_ms) => Operation::PutUntil { key: key.clone(), put, expires_at_ms },
            None => Operation::Put { key: key.clone(), put },
        });
    }
    Ok(if operations.is_empty() { Progress::More } else { Progress::Write(guards, operations) })
}

fn in_current_shape(view: &View, collection: &Collection, key: &Key, record: &Record) -> Result<Put> {
    let decoded = collection.decode(view, key, record)?;
    Ok(Put {
        // To callers the document has not changed, so it keeps the time of its last write.
        value: collection.encode(&decoded.owner, decoded.text(), decoded.updated_at_ms(record)),
        entries: index::entries(&collection.indexes, &decoded.document(record))?,
        references: collection.links_of(decoded.text()).into_iter().map(|link| link.reference).collect(),
        ttl_ms: None,
    })
}
