//! Splits up a topology change that would end too many presences for one transaction.
//!
//! A transaction may delete only so many records, and deleting a presence cascades to its lease and everything attached
//! to that. A change of the topology that fits while its nodes are down must not become impossible once they are up.
//! This matters most for the rollback of an unconfirmed change. So if a change is too large, presences are ended first,
//! in transactions of their own.

use std::collections::BTreeSet;

use meshstore_api::{
    Result,
    model::{Key, transaction::Operation},
};
use meshstore_core::{View, constants};

use crate::{Write, topology::item};

/// Maximum number of records that a transaction is planned to delete. The headroom is for the identity records of
/// storage nodes, and for keys that are attached between preparing the write and applying it.
const MAX_RECORDS: usize = constants::DELETES - 96;
/// Maximum bytes of values that a transaction is planned to delete. The headroom is for keys, index entries, and the
/// items of the topology.
const MAX_BYTES: usize = constants::REPLACED_BYTES / 2;

/// The size of a deletion.
#[derive(Clone, Copy, Default)]
struct Size {
    records: usize,
    bytes: usize,
}

impl Size {
    fn plus(self, other: Self) -> Self {
        Self { records: self.records + other.records, bytes: self.bytes + other.bytes }
    }

    fn fits(self) -> bool {
        self.records <= MAX_RECORDS && self.bytes <= MAX_BYTES
    }
}

/// The write that must precede a change of the topology, because the change would end more presences than one
/// transaction can. It ends some of them; prepare the change again afterwards. `None` if the change fits.
pub fn end_before(view: &View, change: &Write) -> Result<Option<Write>> {
    let mut total = Size::default();
    let mut batch = Size::default();
    let mut operations = Vec::new();
    for operation in &change.transaction.then {
        let Operation::Delete { key } = operation else { continue };
        let id = item::id_of(key);
        if !id.starts_with("node_") {
            total.records += 1;
            continue;
        }
        // The node, and the revision that it has reported.
        total.records += 2;
        let presence = super::key(&id);
        let size = cascade_size(view, &presence)?;
        total = total.plus(size);
        if size.records > 0 && (operations.is_empty() || batch.plus(size).fits()) {
            batch = batch.plus(size);
            operations.push(Operation::Delete { key: presence });
        }
    }
    // The guards of the change are reused, so that no presence ends for a change that has lost a race.
    Ok((!total.fits() && !operations.is_empty()).then(|| Write::guarded(change.guards.clone(), operations)))
}

/// The size of a record and all that is deleted with it.
fn cascade_size(view: &View, root: &Key) -> Result<Size> {
    let mut size = Size::default();
    let mut seen = BTreeSet::from([root.clone()]);
    let mut pending = vec![root.clone()];
    while let Some(key) = pending.pop() {
        let Some(record) = view.record(&key)? else { continue };
        size = size.plus(Size { records: 1, bytes: record.value.len() });
        for referrer in view.referrers(&key, constants::DELETES)? {
            if seen.insert(referrer.clone()) {
                pending.push(referrer);
            }
        }
    }
    Ok(size)
}
