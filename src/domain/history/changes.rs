//! Lists the changes of one key, newest first, as a watch would have shown them.

use meshstore_api::{
    Error, Result, limits,
    model::{
        history::{HistoryTarget, PastChange},
        keyspace,
        mesh::{Page, PageRequest},
        watch::{Keys, Target},
    },
};
use meshstore_core::{
    Change, Commit, View,
    history::{KeptChange, Past},
};

use crate::{
    documents::access::Actor,
    list::{Cursor, fingerprint, page_limit},
    watch::Subscription,
};

/// The size of a change in a response, excluding its principal and records, in bytes.
const OVERHEAD_BYTES: usize = 256;

/// A page of the changes of a key. Past changes are immutable, so a cursor holds only the revision at which to
/// continue. Errors: those of [`show`](super::show); `InvalidArgument` for the key or the page.
pub fn changes(
    view: &View,
    actor: &Actor,
    target: &HistoryTarget,
    key: &str,
    page: &PageRequest,
) -> Result<Page<PastChange>> {
    if key.is_empty() {
        return Err(Error::invalid("key", "", "must not be empty"));
    }
    let limit = page_limit(page.limit)?;
    let fingerprint = fingerprint(keyspace::CHANGES, &(target.to_string(), key));
    let mut until = Cursor::parse(&page.cursor, fingerprint)?.map_or(u64::MAX, |cursor| cursor.revision);
    let history = super::show(view, actor, target)?;
    let mut subscription = subscribe(view, actor, target)?;
    let key = history.scope.key(key.as_bytes());

    let mut page = Page { items: Vec::new(), next_cursor: String::new(), revision: view.revision() };
    let mut bytes = 0;
    while let Some(recorded) = history.last_change_of(view, &key, until)? {
        until = recorded.revision - 1;
        let Some(change) = translate(view, &mut subscription, recorded)? else { continue };
        bytes += change.change.bytes() + change.principal.len() + OVERHEAD_BYTES;
        if page.items.len() == limit || !page.items.is_empty() && bytes > limits::LIST_BYTES {
            page.next_cursor = Cursor { revision: change.revision, fingerprint, position: Default::default() }.encode();
            break;
        }
        page.items.push(change);
    }
    Ok(page)
}

/// Subscribes to all of a target. Errors: `InvalidArgument`, `NotFound`, `PermissionDenied`.
pub(super) fn subscribe(view: &View, actor: &Actor, target: &HistoryTarget) -> Result<Subscription> {
    let watched = match target.clone() {
        HistoryTarget::Namespace(namespace) => Target::Values { namespace, keys: Keys::All, attributes: false },
        HistoryTarget::Collection(collection) => {
            Target::Documents { service: String::new(), collection, filter: String::new() }
        }
        HistoryTarget::State => Target::State(Keys::All),
        HistoryTarget::NodeStates => Target::NodeStates(Keys::All),
        HistoryTarget::Routes => Target::Routes(Keys::All),
        HistoryTarget::Config => Target::Config(Keys::All),
        HistoryTarget::Messages => Target::Messages(Keys::All),
    };
    let subscription = Subscription::open(actor, watched, true)?;
    subscription.check(|| Ok(view.clone()))?;
    Ok(subscription)
}

/// Converts a recorded change to the event that a watcher saw. Returns `None` if watchers of the target did not see the
/// change: the store rewrote a document, or the target had another name at the time.
fn translate(view: &View, subscription: &mut Subscription, recorded: KeptChange) -> Result<Option<PastChange>> {
    let new = recorded.new_record(view)?;
    let KeptChange { key, revision, at_ms, principal, old, .. } = recorded;
    match subscription.resolve(&Past::view(view.clone(), revision, |_| None)?) {
        Err(Error::NotFound { .. }) => return Ok(None),
        resolved => resolved?,
    }
    let commit = Commit { revision, changes: vec![Change::Record { key, old, new }] };
    let (mut changes, _) = subscription.changes(view, &commit, 0)?;
    Ok(changes.pop().map(|change| PastChange { revision, at_ms, principal, change }))
}
