//! Attempts of one batch that arrive twice, or out of order. The clock is simulated.

use meshstore::{Client, Error};
use meshstore_test_support::{nodes::Nodes, simulated};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::lost_responses::{batched, connect, send};

/// A session whose attempts the test numbers.
struct Session {
    client: Client,
    id: Value,
}

impl Session {
    async fn open(nodes: &Nodes) -> Self {
        let client = connect(nodes).await;
        let id = send(&client, "Session/OpenSession", &json!({})).await.unwrap()["session"].take();
        Self { client, id }
    }

    async fn attempt(&self, sequence: u64, attempt: u32, mut batch: Value) -> Result<Value, Error> {
        batch["attempt"] = json!({"session": self.id, "sequence": sequence, "attempt": attempt});
        send(&self.client, "Transactions/Batch", &batch).await
    }
}

#[test]
fn a_late_first_attempt_does_not_commit_what_was_reported_as_aborted() {
    simulated::run(async {
        let nodes = Nodes::start(3, "memory").await;
        let session = Session::open(&nodes).await;
        let rival = nodes.client().connect().await.unwrap();
        let mut rivals = JoinSet::new();
        for counters in [rival.kv("default"), rival.kv("default")] {
            rivals.spawn(async move { while counters.increment("contended", 1, None).await.is_ok() {} });
        }
        let increment = |key: String| batched("Storage/Increment", &json!({"key": key, "byJson": "1"}));
        let batch = |sequence: u64| json!({"calls": [increment("contended".into()), increment(sequence.to_string())], "commit": true});
        let mut sequence = 1;
        while !matches!(session.attempt(sequence, 2, batch(sequence)).await, Err(Error::TransactionAborted(_))) {
            sequence += 1;
            assert!(sequence < 100, "no attempt has lost a race");
        }
        rivals.shutdown().await;

        session.attempt(sequence, 1, batch(sequence)).await.unwrap_err();
        assert!(matches!(rival.kv("default").get(&sequence.to_string()).await, Err(Error::NotFound { .. })));
        nodes.discard().await;
    });
}

#[test]
fn a_retry_gets_the_failure_that_has_ended_the_transaction() {
    simulated::run(async {
        let nodes = Nodes::start(1, "memory").await;
        let session = Session::open(&nodes).await;
        let put = |lease: u64| batched("Mesh/PutState", &json!({"key": "k", "lease": lease}));
        let begun = session.attempt(1, 1, json!({"calls": [put(0)]})).await.unwrap();
        let batch = json!({"transaction": begun["transaction"], "calls": [put(0), put(7)], "commit": true});
        let first = session.attempt(2, 1, batch.clone()).await.unwrap();
        let retry = session.attempt(2, 2, batch).await.unwrap();

        assert!(first["failure"]["message"].as_str().unwrap().contains("lease"), "{first}");
        assert_eq!(retry["failure"], first["failure"]);
        assert_eq!(retry["responses"].as_array().unwrap().len(), 1);
        nodes.discard().await;
    });
}
