//! A trail that is written, sealed, tampered with and deleted, on a store without the core's checks.

use meshstore_api::{
    Error,
    model::{
        audit::{AuditFilter, AuditVerification, Audited, Outcome as AuditOutcome, Reads, Rules},
        mesh::PageRequest,
    },
};
use meshstore_core::{
    View,
    scope::Account,
    sweep::{Step, Sweep, SweepContext},
};

use super::{list::request, seal::Seals, *};
use crate::{
    Write,
    erasure::{self, Order},
    testing::Pairs,
};

const DAY_MS: u64 = 86_400_000;
const RULES: Rules = Rules { on: true, reads: Reads::Batched, keep_ms: DAY_MS, keep_bytes: 1_000 };

const RECORDS: ScopeId = ScopeId::new(keyspace::AUDIT, 0);
const SEALS: ScopeId = ScopeId::new(keyspace::AUDIT_SEALS, 0);

fn record(entries: Vec<Entry>) -> Operation {
    Chain::Changes.record(entries)
}

#[derive(Default)]
struct Store {
    pairs: Pairs,
    revision: u64,
    /// The size that the sweep sees for each chain.
    bytes: [u64; 2],
}

impl Store {
    /// Applies operations like the core, as far as these tests need it.
    fn apply(&mut self, operations: Vec<Operation>) {
        self.revision += 1;
        let mut ordinals = 0..;
        let stamped = operations.into_iter().map(|operation| match operation {
            Operation::PutStamped { prefix, put } => {
                let key = prefix.scope().key(&encode_position(self.revision, ordinals.next().unwrap()));
                Operation::Put { key, put }
            }
            other => other,
        });
        self.pairs.apply(stamped.collect());
    }

    fn view(&self) -> View {
        self.pairs.view(self.revision)
    }

    /// Takes one step of the sweep. Returns whether it has proposed something.
    fn step(&mut self, seals: &mut Seals, wall_ms: u64) -> bool {
        let view = || Ok(self.view());
        let account = |records: ScopeId| {
            let bytes = self.bytes[records.scope as usize];
            Account { count: 1, last_revision: self.revision, bytes, ..Account::default() }
        };
        let step = seals.step(&SweepContext { view: &view, wall_ms, account: &account }).unwrap();
        let Step::Propose(guards, transaction) = step else { return false };
        assert!(!guards.is_empty());
        self.apply(transaction.then);
        true
    }

    /// Runs the sweeps until they have nothing left to do.
    fn run_sweep(&mut self, wall_ms: u64) {
        for chain in Chain::ALL {
            let mut seals = Seals::new(chain, RULES);
            while (0..3).any(|_| self.step(&mut seals, wall_ms)) {}
        }
    }

    fn verify(&self) -> AuditVerification {
        self.verify_with("")
    }

    fn verify_with(&self, known_seal: &str) -> AuditVerification {
        let mut all = AuditVerification::default();
        loop {
            all.join(verify::part(&all.next_cursor, known_seal).unwrap().verify(&self.view()).unwrap());
            if all.next_cursor.is_empty() {
                return all;
            }
        }
    }

    /// The flaws that verification finds, as text.
    fn flaws(&self) -> Vec<String> {
        self.verify().flaws.into_iter().map(|flaw| format!("{}: {}", flaw.record, flaw.what)).collect()
    }

    fn list(&self, filter: AuditFilter) -> Vec<Audited> {
        let listed = self.list_from(filter.clone(), false);
        let mut reversed = self.list_from(filter, true);
        reversed.reverse();
        assert_eq!(reversed, listed, "the same from its end");
        listed
    }

    fn list_from(&self, filter: AuditFilter, newest_first: bool) -> Vec<Audited> {
        let mut all = Vec::new();
        let mut page = PageRequest { limit: 7, cursor: String::new() };
        loop {
            let found = request(filter.clone(), &page, newest_first).unwrap().read(&self.view()).unwrap();
            all.extend(found.items);
            if found.next_cursor.is_empty() {
                return all;
            }
            page.cursor = found.next_cursor;
        }
    }
}

fn entry(n: u64) -> Entry {
    let service = if n.is_multiple_of(2) { "shop" } else { "billing" };
    Entry {
        at_ms: n * 1_000,
        service: service.into(),
        operation: "find".into(),
        collection: "shop.orders".into(),
        count: n,
        revision: 1,
        ..Entry::default()
    }
}

/// Revisions 1 to 3 hold one change each, and revision 4 holds 150 reads in two records. These are sealed; another change is not.
fn trail() -> Store {
    let mut store = Store::default();
    for n in 1..4 {
        store.apply(vec![record(vec![entry(n)])]);
    }
    store.apply(record_batch(2, 1, Chain::Reads, &(4..154).map(entry).collect::<Vec<_>>()).otherwise);
    store.run_sweep(0);
    store.apply(vec![record(vec![entry(200)])]);
    store
}

#[test]
fn stored_records_have_exactly_these_bytes() {
    let entry = Entry {
        service: "s".into(),
        operation: "o".into(),
        count: 3,
        request: 5,
        outcome: AuditOutcome::Denied,
        ..Entry::default()
    };
    let Operation::PutStamped { prefix, put } = record(vec![entry]) else { panic!() };
    assert_eq!(prefix.as_bytes().as_ref(), [0x70, 0, 0, 0, 0]);
    assert_eq!(put.value[..9], [0x4D, 0x53, 76, 1, 0, 14, 0, 0, 0]);
    assert_eq!(put.value[13..], [1, 0, 1, b's', 0, 1, b'o', 0, 0, 3, 0, 5, 0, 1]);
    let transaction = record_batch(2, 7, Chain::Reads, &[]);
    let Some(Operation::Put { key, put }) = transaction.otherwise.first() else { panic!() };
    assert_eq!(key.as_bytes().as_ref(), [0x72, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]);
    assert_eq!(put.value.as_ref(), 7u128.to_be_bytes());
}

#[test]
fn a_seal_has_exactly_these_bytes() {
    let mut store = Store::default();
    store.apply(vec![record(vec![entry(1)])]);
    store.run_sweep(0);
    let (key, seal) = store.view().records(SEALS, b"", None, 1).unwrap().pop().unwrap();
    assert_eq!(key.as_bytes().as_ref(), [0x71, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0]);
    assert_eq!(seal.value[..4], [0x4D, 0x53, 77, 1]);
    let hex: String = seal.value.iter().skip(13).map(|byte| format!("{byte:02x}")).collect();
    // In this order: no previous seal; times and count; hashes of the content and of the seal; the record's checksum; not
    // deleted.
    let content = "3456c1a95e30594b3d6b6b1d9d4a2ba67f29e8ac437b881ad1f5c45095f739a3";
    let hash = "44c5a131753e226257550f72a63adec1a9f8334b2d1655b47e66fbe7b598daaa";
    assert_eq!(hex, format!("{}fbe803fbe80301{content}{hash}0101008881746f68e6c09400", "00".repeat(33)));
}

#[test]
fn an_audited_write_counts_its_changes_and_hides_the_audit_result() {
    let document = |id: &str| Operation::Delete { key: ScopeId::new(keyspace::DOCUMENTS, 1_024).key(id.as_bytes()) };
    for (operations, count) in [(vec![document("a"), document("b")], 2), (vec![], 1)] {
        let write = Write::always(operations).audited(&Entry::default());
        let Some(Operation::PutStamped { put, .. }) = write.transaction.then.last() else { panic!() };
        let stored: StoredRecord = codec::decode(Kind::AuditRecord, &put.value).unwrap();
        assert_eq!(stored.entries[0].count, count);
    }
    let written = OperationResult::Put { key: RECORDS.key(b"1"), version: 1 };
    let outcome = |results| Outcome::Applied { revision: 1, succeeded: true, results };
    let deleted = OperationResult::Deleted(1);
    assert_eq!(strip_result(outcome(vec![deleted.clone(), written])), outcome(vec![deleted.clone()]));
    assert_eq!(strip_result(outcome(vec![deleted.clone()])), outcome(vec![deleted]));
}

#[test]
fn a_long_text_is_truncated_at_a_character_boundary() {
    assert_eq!(truncate("{}"), "{}");
    let long = truncate(&"ä".repeat(400));
    assert!(long.len() <= TEXT_BYTES && long.ends_with("ä…"), "{long}");
}

#[test]
fn entries_are_filtered() {
    let store = trail();
    let all = store.list(AuditFilter::default());
    assert_eq!(all.iter().map(|one| one.entry.count).collect::<Vec<_>>(), (1..154).chain([200]).collect::<Vec<_>>());
    assert_eq!((all[131].recorded, all[131].ordinal, all[131].part), (4, 1, 0));
    assert_eq!(all[0].entry.principal, "service/billing");
    let count = |filter| store.list(filter).len();
    assert_eq!(count(AuditFilter { service: "shop".into(), ..AuditFilter::default() }), 77);
    assert_eq!(count(AuditFilter { principal: "service/shop".into(), ..AuditFilter::default() }), 77);
    assert_eq!(count(AuditFilter { collection: "shop".into(), ..AuditFilter::default() }), 0);
    assert_eq!(count(AuditFilter { outcome: Some(AuditOutcome::Denied), ..AuditFilter::default() }), 0);
    for (since, until, found) in [(Some(2_000), Some(5_000), 3), (Some(153_001), None, 1), (None, Some(1_000), 0)] {
        assert_eq!(count(AuditFilter { since_ms: since, until_ms: until, ..AuditFilter::default() }), found);
    }
    assert_eq!(count(AuditFilter { operation: "find".into(), ..AuditFilter::default() }), 154);
    assert_eq!(count(AuditFilter { operation: "insert".into(), ..AuditFilter::default() }), 0);
    let unknown = AuditFilter { operation: "deleted".into(), ..AuditFilter::default() };
    let error = request(unknown, &PageRequest::default(), false).map(|_| ()).unwrap_err().to_string();
    assert!(error.contains("find-and-update, replace, delete"), "{error}");
    let backwards = AuditFilter { since_ms: Some(2), until_ms: Some(2), ..AuditFilter::default() };
    let error = request(backwards, &PageRequest::default(), false).map(|_| ());
    assert!(matches!(error, Err(Error::InvalidArgument { field, .. }) if field == "until_ms"));
}

#[test]
fn an_untouched_trail_passes_verification() {
    let store = trail();
    let found = store.verify();
    assert_eq!((found.seals, found.operations, found.unsealed, found.flaws.len()), (2, 153, 1, 0), "{found:?}");
    let known = |seal: &str| store.verify_with(seal).known;
    assert!(known(&found.last_seal) && !known(&"0".repeat(64)));
    assert!(verify::part("", "abc").is_err());
    assert!(Store::default().flaws().is_empty());
}

#[test]
fn verification_names_altered_removed_and_added_records() {
    let key = |revision| RECORDS.key(&encode_position(revision, 0));
    let other = |revision| {
        let Operation::PutStamped { put, .. } = record(vec![Entry { count: 9, ..entry(2) }]) else { panic!() };
        Operation::Put { key: key(revision), put }
    };
    let garbage = Operation::Put { key: key(3), put: Put::value("?") };
    let added = RECORDS.key(&encode_position(2, 5));
    let Operation::Put { put, .. } = other(2) else { panic!() };
    for (tampering, flaws) in [
        (other(2), vec!["2.0: was altered; it now says: (find shop.orders)"]),
        (garbage, vec!["3.0: was altered; it now says: (unreadable )"]),
        (Operation::Delete { key: key(1) }, vec!["1.0: was removed"]),
        (Operation::Put { key: added, put }, vec!["2.5: was added after it was sealed"]),
    ] {
        let mut store = trail();
        store.pairs.apply(vec![tampering]);
        assert_eq!(store.flaws(), flaws);
        // Records and seals that are added later are not affected.
        store.run_sweep(0);
        assert_eq!(store.flaws(), flaws);
    }
}

#[test]
fn a_removed_or_recomputed_seal_is_detected() {
    let mut store = trail();
    store.run_sweep(0);
    store.apply(vec![record(vec![entry(201)])]);
    store.run_sweep(0);
    assert_eq!(store.verify().seals, 4);
    let seals = store.view().records(SEALS, b"", None, 9).unwrap();
    for (at, (key, _)) in seals.iter().enumerate() {
        let mut store = Store { pairs: store.pairs.clone(), ..store };
        store.pairs.apply(vec![Operation::Delete { key: key.clone() }]);
        let flaws = store.flaws();
        let (revision, ordinal) = decode_position(&key.user_bytes());
        assert!(
            flaws.len() == 1 && flaws[0].starts_with(&format!("{revision}.{ordinal}: its seal")),
            "{at}: {flaws:?}"
        );
    }
}

#[test]
fn retention_by_age_or_size_leaves_a_verifiable_trail() {
    // In this store every record has the time 10, whatever its entries say.
    let mut store = trail();
    store.run_sweep(DAY_MS + 9);
    let found = store.verify();
    assert_eq!((found.seals, found.operations, found.dropped, found.flaws.len()), (3, 154, 0, 0), "{found:?}");
    store.run_sweep(DAY_MS + 10);
    store.apply(vec![record(vec![entry(201)])]);
    store.run_sweep(0);
    let found = store.verify();
    assert_eq!((found.seals, found.operations, found.dropped, found.flaws.len()), (4, 1, 154, 0), "{found:?}");
    assert_eq!(store.list(AuditFilter::default()).len(), 1);
    store.bytes = [1_001, 0];
    store.run_sweep(0);
    let found = store.verify();
    assert_eq!((found.operations, found.dropped, found.flaws.len()), (0, 155, 0), "{found:?}");
}

#[test]
fn old_records_are_deleted_under_continuous_writes() {
    let mut store = Store { bytes: [1_001, 0], ..trail() };
    let mut seals = Seals::new(Chain::Changes, RULES);
    for n in 201..221 {
        store.apply(vec![record(vec![entry(n)])]);
        store.step(&mut seals, 0);
    }
    let found = store.verify();
    assert!(found.dropped > 10 && found.flaws.is_empty(), "{found:?}");
}

#[test]
fn one_page_reaches_any_time_from_either_end() {
    let mut store = Store::default();
    for first in (1..120_000).step_by(10_000) {
        store
            .apply(record_batch(2, 1, Chain::Reads, &(first..first + 10_000).map(entry).collect::<Vec<_>>()).otherwise);
        store.run_sweep(0);
    }
    // `late` is only listed forwards: a backward list stops at records older than `since_ms`, and here all have the time 10.
    let early = AuditFilter { until_ms: Some(10_003_000), ..AuditFilter::default() };
    let late = AuditFilter { since_ms: Some(109_999_000), ..AuditFilter::default() };
    let first_page = |filter, newest_first| {
        let list = request(filter, &PageRequest { limit: 3, cursor: String::new() }, newest_first).unwrap();
        list.read(&store.view()).unwrap().items.iter().map(|one| one.entry.count).collect::<Vec<_>>()
    };
    assert_eq!(first_page(early, true), [10_002, 10_001, 10_000]);
    assert_eq!(first_page(late, false), [109_999, 110_000, 110_001]);
}

#[test]
fn a_forged_retention_mark_hides_no_records() {
    let mut store = trail();
    let put = Put::value(seal::last(&store.view(), Chain::Changes).unwrap());
    store.apply(vec![Operation::Put { key: Chain::Changes.marks().key(b"dropped"), put }]);
    assert_eq!(store.list(AuditFilter::default()).len(), 154);
}

#[test]
fn reads_do_not_push_out_changes() {
    let mut store = Store { bytes: [0, 1_001], ..trail() };
    store.run_sweep(0);
    let kept: Vec<u64> = store.list(AuditFilter::default()).iter().map(|one| one.entry.count).collect();
    assert_eq!(kept, [1, 2, 3, 200]);
    let found = store.verify();
    assert_eq!((found.dropped, found.flaws.len()), (150, 0), "{found:?}");
}

#[test]
fn changes_and_reads_are_listed_in_the_order_in_which_they_were_recorded() {
    let mut store = Store::default();
    for n in 1..=500_u64 {
        let chain = if n.is_multiple_of(3) || n > 450 { Chain::Changes } else { Chain::Reads };
        store.apply(vec![chain.record(vec![entry(n)])]);
        if n.is_multiple_of(70) {
            store.run_sweep(0);
        }
    }
    let counts = |filter| store.list(filter).iter().map(|one| one.entry.count).collect::<Vec<_>>();
    assert_eq!(counts(AuditFilter::default()), Vec::from_iter(1..=500));
    let period = AuditFilter { since_ms: Some(150_000), until_ms: Some(220_000), ..AuditFilter::default() };
    assert_eq!(counts(period), Vec::from_iter(150..220));
}

#[test]
fn a_saved_seal_vouches_for_both_chains_across_parts() {
    let write = |altered: Option<Chain>| {
        let mut store = Store::default();
        for chain in Chain::ALL {
            for _ in 0..12 {
                store.apply(vec![chain.record(vec![entry(1 + u64::from(altered == Some(chain))); 2_500])]);
                store.run_sweep(0);
            }
        }
        store
    };
    let mut store = write(None);
    let saved = store.verify().last_seal;
    store.apply(Chain::ALL.map(|chain| chain.record(vec![entry(3)])).into());
    store.run_sweep(0);
    let found = store.verify_with(&saved);
    assert_eq!((found.known, found.operations), (true, 60_002));
    for chain in Chain::ALL {
        let forged = write(Some(chain)).verify_with(&saved);
        assert!(forged.flaws.is_empty() && !forged.known, "{chain:?}");
    }
}

#[test]
fn an_entry_that_missed_the_erasure_of_the_trail_loses_its_filter() {
    let filters_after = |keep: Vec<String>| {
        let mut store = Store::default();
        let order = Order { by: "admin".into(), audit: keep.is_empty(), keep };
        store.pairs.put(erasure::begin(&store.view(), order).unwrap());
        let mut entries = [0, 60].map(|n| Entry { filter: "ada".into(), ..entry(n) });
        erase::redact_late(&store.view(), &mut entries).unwrap();
        entries.map(|entry| entry.filter)
    };
    assert_eq!(filters_after(vec![]), ["", "ada"]);
    assert_eq!(filters_after(vec!["audit".into()]), ["ada", "ada"]);
}
