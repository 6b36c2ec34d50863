//! How often changes are proposed when many callers make them at once.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::future::join_all;
use meshstore_api::model::kv::{Expiring, NamespaceSettings, Set, Value};
use tokio::time::Instant;

use super::operations;
use crate::{
    execution::{
        Caller,
        intercept::{Intercepted, Interceptor},
    },
    services::testing::SingleNode,
};

const CALLERS: usize = 64;

struct CountProposals(Arc<AtomicUsize>);

impl Interceptor for CountProposals {
    fn before_propose(&self) {
        self.0.fetch_add(1, SeqCst);
    }
}

fn caller() -> Caller {
    let deadline = Instant::now() + Duration::from_secs(120);
    Caller::new("ada".into(), deadline)
}

#[tokio::test]
async fn callers_that_create_namespaces_together_propose_once_each() {
    let single = SingleNode::start().await;
    let proposals = Arc::new(AtomicUsize::new(0));
    let store = Intercepted::new(single.running.node.clone(), CountProposals(Arc::clone(&proposals)));
    let create = async |name: String| {
        operations::create_namespace(&store, caller(), &name, "", NamespaceSettings::default()).await.unwrap();
    };
    let set = async |namespace: String, key: usize| {
        let sets = vec![Expiring::never(Set::new(key.to_string(), Value::Json("1".into())))];
        operations::set(&store, caller(), &namespace, sets, false).await.unwrap();
    };
    // A caller that has decided just before the turn became free still loses one race.
    let once_each = CALLERS..=CALLERS + 4;
    join_all((0..CALLERS).map(|n| create(format!("created{n}")))).await;
    assert!(once_each.contains(&proposals.swap(0, SeqCst)));
    join_all((0..CALLERS).map(|n| set(format!("written{n}"), 0))).await;
    assert!(once_each.contains(&proposals.swap(0, SeqCst)));
    join_all((0..CALLERS).map(|n| set("shared".into(), n))).await;
    assert!(once_each.contains(&proposals.swap(0, SeqCst)));
    single.running.stop().await.unwrap();
}
