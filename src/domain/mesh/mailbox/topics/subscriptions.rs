//! Subscriptions, and finding those that match a subject.
//!
//! Their keys begin with the pattern, so the keyspace is a trie of tokens. A publication walks it along its own tokens and the
//! wildcards, and never reads a subscription that does not match. It is guarded by the [ranges](ReadRanges) that it has read.
//!
//! A subscription delivers only while its subscriber may read the subject. The subscriber is the payload of the subscription's
//! index entry, which the previous release ignores, so subscribing needs no feature level during a rolling upgrade.
//!
//! What a node publishes reaches the plain mailboxes and the nodes of its own mesh. It crosses into another mesh only along a
//! [`Path`] that names one.

use std::collections::BTreeMap;

use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Entry, Key, Record, ScopeId,
        document::Permission,
        key::prefix_end,
        keyspace::{self, INDEX_SUBSCRIPTION_DECLARED, INDEX_SUBSCRIPTION_MAILBOX},
        kind,
        mail::{Subscription, qualified_address},
        mesh::{Page, PageRequest},
        policy::{Resource, Rule},
        topology::Mesh,
        transaction::{Compare, Operation, Put, Relation, ScopeField},
    },
};
use meshstore_core::View;
use meshstore_store::codec;
use serde::{Deserialize, Serialize};

use super::subject::{self, ANY_REST, ANY_TOKEN, SEPARATOR};
use crate::{
    Write, lease,
    list::{Pager, Range, successor},
    mesh::{
        mailbox::{check_mailbox, entry},
        message::{self, index},
    },
    policy::Holder,
    topology::{owners, tombstone::Tombstone},
};

/// The scope of all subscriptions.
pub const SCOPE: ScopeId = ScopeId::new(keyspace::SUBSCRIPTIONS, keyspace::NO_SCOPE);
/// Ends the pattern in a key. No pattern contains it.
const END_OF_PATTERN: char = '\0';
/// How many subscriptions are read at once.
const READ_BATCH: usize = 1_000;
/// A write that has read more ranges is guarded by all subscriptions.
const MAX_GUARDED_RANGES: usize = 512;

/// The value of a subscription. Frozen.
#[derive(Serialize, Deserialize)]
struct StoredSubscription {
    max_pending: u64,
    /// The revision since which the subscriber has had this mailbox, if a [move](crate::mesh::mailbox::moves) has brought it
    /// there; otherwise 0.
    moved_at: u64,
}

/// Whether a subscribed mailbox gets a publication. The greatest admission of its subscriptions counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::mesh::mailbox) enum Admission {
    /// Its node was removed.
    Suspended,
    /// The subscriber may no longer read the subject.
    Denied,
    /// While the mailbox has fewer than this many messages.
    Below(u64),
}

fn damaged(view: &View) -> Error {
    view.fault(Fault::new("a subscription is damaged"))
}

/// A subscription that was read.
struct LoadedSubscription {
    key: Key,
    subscription: Subscription,
    /// `None` if it was made without authentication, or by a release that did not record it.
    subscriber: Option<Holder>,
    /// The revision since which the subscriber has had this mailbox.
    since: u64,
}

impl LoadedSubscription {
    fn decode(view: &View, key: Key, record: &Record) -> Result<Self> {
        let name = String::from_utf8(key.user_bytes().into()).map_err(|_| damaged(view))?;
        let (subject, mailbox) = name.split_once(END_OF_PATTERN).ok_or_else(|| damaged(view))?;
        let StoredSubscription { max_pending, moved_at } =
            codec::decode_payload(&record.value).map_err(|_| damaged(view))?;
        let payload = record.entries.iter().map(|entry| &entry.payload).find(|payload| !payload.is_empty());
        let subscriber =
            payload.map(|payload| codec::decode_payload(payload)).transpose().map_err(|_| damaged(view))?;
        let declared = record.entries.iter().any(|entry| entry.scope == INDEX_SUBSCRIPTION_DECLARED);
        let lease = lease::of_record(record).unwrap_or_default();
        let subscription = Subscription { lease, max_pending, declared, ..Subscription::new(mailbox, subject) };
        Ok(Self { key, subscription, subscriber, since: if moved_at == 0 { record.mod_revision } else { moved_at } })
    }

    fn read(view: &View, key: Key) -> Result<Self> {
        let record = message::indexed(view, &key)?;
        Self::decode(view, key, &record)
    }

    /// Its admission for a publication, whose readers need these rules.
    fn admission(&self, view: &View, needed: &[Rule]) -> Result<Admission> {
        if self.is_suspended(view)? {
            return Ok(Admission::Suspended);
        }
        for rule in needed {
            if let Some(subscriber) = &self.subscriber
                && !subscriber.may(view, rule)?
            {
                return Ok(Admission::Denied);
            }
        }
        Ok(match self.subscription.max_pending {
            0 => Admission::Below(limits::SUBSCRIPTION_PENDING_DEFAULT),
            max_pending => Admission::Below(max_pending),
        })
    }

    /// Whether it is durable, and was made by a revision.
    fn is_durable_since(&self, revision: u64) -> bool {
        self.subscription.lease == 0 && self.since <= revision
    }

    /// Whether it belongs to a node that was removed.
    fn is_suspended(&self, view: &View) -> Result<bool> {
        let tombstone = Tombstone::at(view, &self.subscription.mailbox)?;
        Ok(tombstone.is_some_and(|tombstone| self.is_durable_since(tombstone.revision())))
    }

    /// The id of the mesh to which it belongs; `None` for a plain mailbox.
    fn mesh_id(&self, view: &View) -> Result<Option<String>> {
        let mailbox = &self.subscription.mailbox;
        Ok(match self.is_suspended(view)? {
            true => Tombstone::at(view, mailbox)?.map(|tombstone| tombstone.mesh_id().into()),
            false => owners::at(view, mailbox)?.map(|owner| owner.mesh_id.clone()),
        })
    }
}

fn key(mailbox: &str, pattern: &str) -> Key {
    SCOPE.key(format!("{pattern}{END_OF_PATTERN}{mailbox}").as_bytes())
}

fn put(subscription: &Subscription, subscriber: Option<&Holder>, moved_at: u64) -> Operation {
    let Subscription { mailbox, subject, lease, max_pending, declared } = subscription;
    let payload = subscriber.map(codec::encode_payload).unwrap_or_default().into();
    let by_mailbox = |index| index::plain_entry(index, index::names_key(&[mailbox]));
    let mut entries = vec![Entry { payload, ..by_mailbox(INDEX_SUBSCRIPTION_MAILBOX) }];
    entries.extend(declared.then(|| by_mailbox(INDEX_SUBSCRIPTION_DECLARED)));
    let put = Put {
        entries,
        references: (*lease != 0).then(|| lease::reference(*lease)).into_iter().collect(),
        ..Put::value(codec::encode_payload(&StoredSubscription { max_pending: *max_pending, moved_at }))
    };
    Operation::Put { key: key(mailbox, subject), put }
}

/// The key prefixes under which publications have looked for subscriptions, each with the number that they found.
#[derive(Default)]
pub(in crate::mesh::mailbox) struct ReadRanges(BTreeMap<String, u64>);

impl ReadRanges {
    /// The guards that fail if a subscription in these ranges was created, changed or deleted after the view's revision.
    pub(in crate::mesh::mailbox) fn guards(self, view: &View) -> Vec<Compare> {
        let since = view.revision();
        // The counts of an open transaction would include its own subscriptions.
        if self.0.len() > MAX_GUARDED_RANGES || view.is_uncommitted() {
            return vec![Compare::unchanged_since(SCOPE, since)];
        }
        let guard = |(prefix, count): (String, u64)| {
            let start = SCOPE.key(prefix.as_bytes());
            Compare::Unchanged { end: prefix_end(start.as_bytes()).unwrap_or_default(), start, count, since }
        };
        self.0.into_iter().map(guard).collect()
    }
}

/// Checks a subscription. Errors: `InvalidArgument`.
pub fn check(subscription: &Subscription) -> Result<()> {
    check_mailbox(&subscription.mailbox)?;
    subject::check_pattern("subject", &subscription.subject)
}

/// Creates or replaces a subscription. `total` is a lower bound on the total number of subscriptions in the view.
///
/// Errors: `InvalidArgument`; `NotFound` for the lease; `Refused` if there are too many.
pub fn subscribe(view: &View, subscription: &Subscription, subscriber: Option<&Holder>, total: u64) -> Result<Write> {
    check(subscription)?;
    let Subscription { mailbox, subject, lease, .. } = subscription;
    let own_key = key(mailbox, subject);
    // Many engines subscribe at once, so the guard tolerates as many new subscriptions, anywhere, as the owner has capacity for.
    // It compares the total count: each subscription that ends elsewhere in the meantime lets one more call exceed the limit.
    let guard_limit = |owner: String, existing: Vec<Key>| {
        let max = limits::SUBSCRIPTIONS;
        let others = existing.iter().filter(|key| **key != own_key).count();
        let headroom = max.checked_sub(others + 1).ok_or_else(|| {
            Error::Refused(format!("{owner} has {max} subscriptions, which is the limit; end one, or use wildcards"))
        })?;
        let to = total + headroom as u64;
        Result::<_>::Ok(Compare::Scope { scope: SCOPE, field: ScopeField::Count, relation: Relation::LessOrEqual, to })
    };
    let mut write = Write::always(vec![put(subscription, subscriber, 0)]);
    write.guards.push(guard_limit(format!("the mailbox {mailbox}"), keys_of(view, mailbox)?)?);
    if *lease != 0 {
        lease::check_exists(view, *lease)?;
        let lease_subscriptions =
            view.referrers_in(&lease::reference(*lease).key, SCOPE, None, limits::SUBSCRIPTIONS + 1)?;
        write.guards.push(guard_limit(format!("lease {lease}"), lease_subscriptions)?);
        write.guards.push(lease::exists_guard(*lease));
    }
    Ok(write)
}

/// Ends a subscription; `NotFound` if there is none. Errors: `InvalidArgument`.
pub fn unsubscribe(mailbox: &str, pattern: &str) -> Result<Write> {
    check(&Subscription::new(mailbox, pattern))?;
    let key = key(mailbox, pattern);
    let missing = Error::NotFound { kind: kind::SUBSCRIPTION, name: format!("{pattern} of {mailbox}") };
    Ok(Write::if_exists(key.clone(), vec![Operation::Delete { key }], missing))
}

pub(in crate::mesh::mailbox) fn keys_of(view: &View, mailbox: &str) -> Result<Vec<Key>> {
    let entries = entry::read(view, INDEX_SUBSCRIPTION_MAILBOX, &index::mailbox(mailbox), 2 * limits::SUBSCRIPTIONS)?;
    Ok(entries.into_iter().map(|found| found.record_key).collect())
}

/// Whether a mailbox has a subscription that is not suspended.
pub(in crate::mesh::mailbox) fn has_active(view: &View, mailbox: &str) -> Result<bool> {
    for key in keys_of(view, mailbox)? {
        if !LoadedSubscription::read(view, key)?.is_suspended(view)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Extends `write` to delete the durable subscriptions that the mailbox `from` had at a revision, and to give them to `to`, if that
/// is set.
pub(in crate::mesh::mailbox) fn transfer(
    view: &View,
    write: &mut Write,
    from: &str,
    to: Option<&str>,
    revision: u64,
) -> Result<()> {
    for key in keys_of(view, from)? {
        let record = message::indexed(view, &key)?;
        let found = LoadedSubscription::decode(view, key, &record)?;
        if !found.is_durable_since(revision) {
            continue;
        }
        write.guards.push(Compare::written_at(found.key.clone(), record.mod_revision));
        write.transaction.then.push(Operation::Delete { key: found.key });
        if let Some(to) = to {
            let subscription = Subscription { mailbox: to.into(), ..found.subscription };
            write.transaction.then.push(put(&subscription, found.subscriber.as_ref(), revision));
        }
    }
    Ok(())
}

/// A way on which a publication reaches subscribers.
enum Path {
    /// From a plain sender to everybody.
    Everywhere,
    /// To the plain mailboxes, and the nodes of the publisher's mesh, which has this id.
    Home(String),
    /// To the nodes of the mesh that the subject names, which has this id.
    Into(String),
    /// To the subscriptions that name the publisher's mesh, and so begin with this text.
    OutOf(String),
}

impl Path {
    /// The paths of a publication, each with the subject that subscriptions must match on it.
    fn all(view: &View, mesh: Option<&Mesh>, subject: &str) -> Result<Vec<(Self, String)>> {
        let mut paths = vec![(mesh.map_or(Self::Everywhere, |mesh| Self::Home(mesh.id.clone())), subject.to_owned())];
        for name in mesh.map(|mesh| owners::mesh_names(view, mesh)).transpose()?.iter().flatten() {
            paths.push((Self::OutOf(qualified_address(name, "")), qualified_address(name, subject)));
        }
        for (name, rest) in owners::splits(subject) {
            paths.extend(owners::mesh_named(view, name)?.map(|named| (Self::Into(named.id.clone()), rest.to_owned())));
        }
        Ok(paths)
    }

    fn leads_to(&self, view: &View, found: &LoadedSubscription) -> Result<bool> {
        Ok(match self {
            Self::Everywhere => true,
            Self::Home(mesh_id) => found.mesh_id(view)?.is_none_or(|own| own == *mesh_id),
            Self::Into(mesh_id) => found.mesh_id(view)?.as_ref() == Some(mesh_id),
            Self::OutOf(prefix) => found.subscription.subject.starts_with(prefix),
        })
    }
}

/// The mailboxes that subscribe to what a node of `mesh`, or a plain sender, publishes, each with its admission. The search may stop
/// early once it has found more subscribers than a publication may have.
pub(in crate::mesh::mailbox) fn subscribers(
    view: &View,
    mesh: Option<&Mesh>,
    subject: &str,
    ranges: &mut ReadRanges,
) -> Result<BTreeMap<String, Admission>> {
    let mut subscribers = BTreeMap::new();
    let read = |subject: &str| Rule { permission: Permission::Read, resource: Resource::subjects(subject) };
    for (path, matched) in Path::all(view, mesh, subject)? {
        // Otherwise creating a mesh would open subjects to those who may read them with or without its name.
        let mut needed = vec![read(subject)];
        needed.extend((matched != subject).then(|| read(&matched)));
        for pattern in candidate_patterns(view, &matched, ranges)? {
            let prefix = format!("{pattern}{END_OF_PATTERN}");
            let mut start = prefix.clone().into_bytes();
            let end = prefix_end(&start);
            let mut count = 0;
            while subscribers.len() <= limits::PUBLISHED_COPIES {
                let records = view.records(SCOPE, &start, end.as_deref(), READ_BATCH)?;
                let next = records.get(READ_BATCH - 1).map(|(last, _)| successor(&last.user_bytes()));
                count += records.len() as u64;
                for (key, record) in records {
                    let found = LoadedSubscription::decode(view, key, &record)?;
                    if path.leads_to(view, &found)? {
                        let admission = found.admission(view, &needed)?;
                        let greatest = subscribers.entry(found.subscription.mailbox).or_insert(admission);
                        *greatest = admission.max(*greatest);
                    }
                }
                let Some(next) = next else { break };
                start = next;
            }
            ranges.0.insert(prefix, count);
        }
    }
    Ok(subscribers)
}

/// The patterns that match a subject, except those with a prefix that no subscription has.
fn candidate_patterns(view: &View, subject: &str, ranges: &mut ReadRanges) -> Result<Vec<String>> {
    let mut patterns = Vec::new();
    let mut prefixes = vec![String::new()];
    let mut tokens = subject.split(SEPARATOR).peekable();
    while let Some(token) = tokens.next() {
        for prefix in std::mem::take(&mut prefixes) {
            patterns.push(format!("{prefix}{ANY_REST}"));
            for next in [token, ANY_TOKEN] {
                if tokens.peek().is_none() {
                    patterns.push(format!("{prefix}{next}"));
                    continue;
                }
                let longer = format!("{prefix}{next}{SEPARATOR}");
                if view.records(SCOPE, longer.as_bytes(), prefix_end(longer.as_bytes()).as_deref(), 1)?.is_empty() {
                    ranges.0.insert(longer, 0);
                } else {
                    prefixes.push(longer);
                }
            }
        }
    }
    Ok(patterns)
}

/// A request for a page of subscriptions, ordered by mailbox and subject.
#[derive(Debug)]
pub struct List {
    pager: Pager,
}

/// Requests a page of the subscriptions of a mailbox; of all mailboxes if the name is empty. Errors: `InvalidArgument`.
pub fn list(mailbox: &str, page: &PageRequest) -> Result<List> {
    let range = if mailbox.is_empty() {
        Range { start: Vec::new(), end: None }
    } else {
        check_mailbox(mailbox)?;
        index::mailbox(mailbox)
    };
    Ok(List { pager: Pager::open(keyspace::SUBSCRIPTIONS, &mailbox, range, page)? })
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page, with the subscriptions of the readable mailboxes. Errors: `InvalidArgument` for a cursor that this store did
    /// not issue.
    pub fn read(&self, view: &View, is_readable: impl Fn(&str) -> bool) -> Result<Page<Subscription>> {
        let fetch = |start: &[u8], end: Option<&[u8]>, limit| {
            let entries = view.entries(INDEX_SUBSCRIPTION_MAILBOX, start, end, limit)?;
            Ok(entries.into_iter().map(|found| (found.position, found.record_key)).collect())
        };
        self.pager.read_filtered(view, fetch, |_, key: Key| {
            let LoadedSubscription { key, subscription, .. } = LoadedSubscription::read(view, key)?;
            Ok(is_readable(&subscription.mailbox).then_some((subscription, key.as_bytes().len())))
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::Pairs;

    #[test]
    fn a_subscription_has_exactly_these_bytes() {
        let Operation::Put { key, put } = put(&Subscription::new("m", "a.*").with_max_pending(7), None, 9) else {
            panic!()
        };
        assert_eq!((key.as_bytes().as_ref(), put.value.as_ref()), (&b"\x55\0\0\0\0a.*\0m"[..], &[7, 9][..]));
        assert_eq!((put.entries[0].scope, put.entries[0].key.as_ref()), (12, &b"m\0\x01"[..]));
    }

    #[test]
    fn a_subscriber_has_exactly_these_bytes() {
        let subscriber = Holder::new(&meshstore_api::model::Principal::Person("a".into()), &["r".to_owned()].into());
        let Operation::Put { put, .. } = put(&Subscription::new("m", "a"), Some(&subscriber), 0) else { panic!() };
        assert_eq!(put.entries[0].payload.as_ref(), b"\x08person/a\x01\x01r");
    }

    fn matches(pattern: &[&str], subject: &[&str]) -> bool {
        match (pattern, subject) {
            ([], []) | ([">"], [_, ..]) => true,
            ([first, pattern @ ..], [token, subject @ ..]) => {
                (*first == "*" || first == token) && matches(pattern, subject)
            }
            _ => false,
        }
    }

    fn tokens(choices: &'static [&'static str]) -> impl Strategy<Value = Vec<&'static str>> {
        prop::collection::vec(prop::sample::select(choices), 1..4)
    }

    proptest! {
        #[test]
        fn exactly_the_matching_subscriptions_are_found(
            patterns in prop::collection::vec((0..4u8, tokens(&["a", "ab", "b", "*", ">"])), 0..16),
            subject in tokens(&["a", "ab", "b"]),
        ) {
            let mut pairs = Pairs::default();
            let mut expected = std::collections::BTreeSet::new();
            for (mailbox, pattern) in patterns {
                let subscription = Subscription::new(mailbox.to_string(), pattern.join("."));
                let Ok(write) = subscribe(&pairs.view(1), &subscription, None, 0) else { continue };
                pairs.put(write);
                expected.extend(matches(&pattern, &subject).then_some(subscription.mailbox));
            }
            let found = subscribers(&pairs.view(1), None, &subject.join("."), &mut ReadRanges::default()).unwrap();
            prop_assert!(found.keys().eq(&expected), "{found:?} instead of {expected:?}");
        }
    }
}
