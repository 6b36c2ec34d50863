//! Counts of more documents than an index may pick keys for.

use std::sync::mpsc;

use bytes::Bytes;
use meshstore_api::{Result, error::Fault, limits};
use meshstore_core::{View, view::Source};

use super::*;

/// Reports how many documents each search has read.
struct ReportingSource(View, mpsc::Sender<u64>);

impl Source for ReportingSource {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Source::get(&self.0, key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        Source::range(&self.0, start, end, limit)
    }

    fn fault(&self, fault: Fault) -> Error {
        self.0.fault(fault)
    }

    fn searched(&self, _: &str, how: &Explanation) {
        self.1.send(how.values_examined).unwrap();
    }
}

#[test]
fn a_count_reads_only_what_the_index_finds_and_each_document_once() {
    let mut store = Store::new(&[IndexSpec::ascending("n")]);
    let many = limits::INDEX_PICKED as u64 + 100;
    let document = |n: u64| NewDocument { json: json!({"n": n, "odd": n % 2}).to_string(), id: n.to_string() };
    for documents in (0..many + 1_000).map(document).collect::<Vec<_>>().chunks(500) {
        store.0.put(
            write::insert_documents(&store.0.view(9), &shop(), COLLECTION, documents, false).unwrap().write.unwrap(),
        );
    }
    let count = |store: &Store, filter: Json| {
        let (report, examined) = mpsc::channel();
        let view = View::new(9, Box::new(ReportingSource(store.0.view(9), report)));
        (read::count_documents(&view, &shop(), COLLECTION, &filter.to_string()).unwrap(), examined.try_recv().unwrap())
    };
    assert_eq!(count(&store, json!({"n": {"$gte": 1_000}})), (many, many));
    assert_eq!(count(&store, json!({"n": {"$gte": 1_000}, "odd": 1})), (many / 2, many));
    store.insert("list", &json!({"n": [2_000, 3_000]}));
    assert_eq!(count(&store, json!({"n": {"$gte": 1_000}})).0, many + 1);
}
