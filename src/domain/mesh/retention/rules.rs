//! The retention limits that apply to mailboxes.

use std::collections::BTreeMap;

use meshstore_api::{
    Result,
    model::{Record, mailbox::WhenFull, mesh::Retention, transaction::Compare},
};
use meshstore_core::View;

use super::TABLE;
use crate::{
    list::successor,
    mesh::mailbox::settings::{self, Layer},
};

/// How many rules are read at once.
const READ_BATCH: usize = 500;

/// The limits of all mailboxes, at one revision.
#[derive(Default)]
pub(super) struct Rules {
    /// The limits of mailboxes without settings of their own.
    pub(super) common: Retention,
    pub(super) own: BTreeMap<String, Retention>,
}

impl Rules {
    pub(super) fn read(view: &View) -> Result<Self> {
        let mut rules = Self::default();
        let mut common = Layer::default();
        let mut start = Vec::new();
        loop {
            let page = view.records(TABLE.scope(), &start, None, READ_BATCH)?;
            for (key, record) in &page {
                start = successor(&key.user_bytes());
                let name = String::from_utf8_lossy(&key.user_bytes()).into_owned();
                let layer = settings::decode(view, record)?;
                // The empty name comes first.
                if name.is_empty() {
                    rules.common = limits(&layer, &Layer::default());
                    common = layer;
                } else {
                    rules.own.insert(name, limits(&common, &layer));
                }
            }
            if page.len() < READ_BATCH {
                return Ok(rules);
            }
        }
    }

    pub(super) fn of(&self, mailbox: &str) -> Retention {
        self.own.get(mailbox).copied().unwrap_or(self.common)
    }

    /// The least time for which any rule keeps a new message, in milliseconds. It is 0 if a rule limits the count.
    pub(super) fn min_lifetime_ms(&self) -> u64 {
        let lifetime_ms = |rule: &Retention| match rule.max_count {
            Some(_) => 0,
            None => rule.max_age_ms.unwrap_or(u64::MAX),
        };
        self.own.values().map(lifetime_ms).fold(lifetime_ms(&self.common), u64::min)
    }
}

/// The limits of one mailbox, and the guards that fail if they change.
pub(super) fn guarded(view: &View, mailbox: &str) -> Result<(Retention, [Compare; 2])> {
    let read = |name: &str| {
        let key = TABLE.scope().key(name.as_bytes());
        let record = view.record(&key)?;
        let layer = record.as_ref().map(|record| settings::decode(view, record)).transpose()?;
        let guard = Compare::written_at(key, record.map_or(0, |record: Record| record.mod_revision));
        Result::<_>::Ok((layer.unwrap_or_default(), guard))
    };
    let (common, common_guard) = read("")?;
    let (own, own_guard) = read(mailbox)?;
    Ok((limits(&common, &own), [common_guard, own_guard]))
}

fn limits(common: &Layer, own: &Layer) -> Retention {
    let settings = settings::inherit(common, own);
    // A mailbox that refuses senders drops nothing, even if its limit was lowered.
    let max_count = settings.max_messages.filter(|_| settings.when_full == WhenFull::DropOldest);
    Retention { max_age_ms: settings.max_age_ms, max_count }
}
