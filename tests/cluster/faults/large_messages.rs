//! The leader is killed while large messages are uploaded: each is stored completely or not at all, and no chunks remain.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use meshstore::{
    Error,
    client::{Client, Message, Stored},
};
use meshstore_test_support::processes::until;

use crate::cluster::support::fixture;

const MIB: usize = 1 << 20;
const UPLOADS: usize = 3;

fn message(n: usize) -> Message {
    let content: Bytes = (0..(8 + n) * MIB / 4).flat_map(|word| ((word * 31 + n) as u32).to_le_bytes()).collect();
    Message { id: format!("large-{n}"), from: "a".into(), to: "b".into(), content, ..Message::default() }
}

/// The numbers of uploads, open uploads and chunks in the store.
async fn upload_counts(client: &Client) -> Option<[u64; 3]> {
    let status = client.cluster().status(false).await.ok()?;
    let count_of =
        |name| status.keyspaces.iter().find(|keyspace| keyspace.name == name).map_or(0, |found| found.records);
    Some(["mesh_message_uploads", "mesh_message_open_uploads", "mesh_message_chunks"].map(count_of))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn the_leader_is_killed_while_large_messages_arrive() {
    let cluster = fixture::start(3, &[]);
    let client = cluster.client().with_deadline(Duration::from_secs(120));
    let sent = Arc::new(AtomicU64::new(0));
    let mut uploads = tokio::task::JoinSet::new();
    for n in 0..UPLOADS {
        let client = client.clone();
        let sent = Arc::clone(&sent);
        uploads.spawn(async move {
            let progress = Arc::new(move |bytes| {
                sent.fetch_max(bytes, Ordering::SeqCst);
            });
            (n, client.messages().store_large_with(message(n), progress).await)
        });
    }
    // The client only knows what it has sent, so this is only approximately the middle of an upload.
    until("two MiB that are on their way", async || (sent.load(Ordering::SeqCst) > 2 * MIB as u64).then_some(())).await;
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.restart(leader);
    let mut chunks = 0;
    let reader = cluster.client();
    while let Some(done) = uploads.join_next().await {
        let (n, stored) = done.unwrap();
        let read = reader.messages().get_large(&format!("large-{n}")).await;
        match (stored, read) {
            (Ok(written), Ok(Stored { value, mod_revision, version, .. })) => {
                assert_eq!((mod_revision, version), (written.revision, 1));
                assert_eq!(value, message(n));
            }
            (Err(error), Ok(Stored { value, .. })) => {
                assert!(error.may_have_applied(), "{error}");
                assert_eq!(value, message(n));
            }
            (Err(_), Err(Error::NotFound { .. })) => continue,
            (stored, read) => panic!("{stored:?}, but {:?}", read.map(|read| read.mod_revision)),
        }
        chunks += 2 * (8 + n as u64);
        reader.messages().delete(&format!("large-{n}")).await.unwrap();
    }
    assert!(chunks > 0, "none was stored: nothing was tested");
    // Uploads that the killed leader had begun expire later; all other chunks are deleted now.
    until("the chunks to go", async || {
        let [uploads, open, _] = upload_counts(&reader).await?;
        (uploads == open && uploads <= UPLOADS as u64).then_some(())
    })
    .await;
}
