//! Asks members whether they still follow this leader, in streams that stay open.
//!
//! Each linearizable read of a single caller waits for one such question. In a stream it costs no headers and no new tasks. Each
//! runtime that asks has connections of its own, so that question and answer pass no other thread.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::stream;
use meshstore_api::proto::v1::{FollowsRequest, FollowsResponse};
use tokio::{
    runtime::{self, Handle},
    sync::mpsc,
    time::Instant,
};
use tonic::Streaming;

use super::{Peers, peers::Lane};
use crate::{
    consensus::runtime::PATIENCE,
    types::{Member, NodeId},
    wire,
};

/// The shortest time between two attempts to open a stream to a member. Its program may be too old for one.
const REOPEN: Duration = Duration::from_secs(1);

/// See the module's text.
pub struct Follows {
    peers: Arc<Peers>,
    lines: Mutex<Lines>,
}

#[derive(Default)]
struct Lines {
    /// Streams without a question under way. One whose answer did not come, or was not waited for, never returns here.
    idle: Vec<Line>,
    opened: BTreeMap<NodeId, Instant>,
}

/// An open stream.
struct Line {
    node: NodeId,
    member: Member,
    runtime: runtime::Id,
    questions: mpsc::Sender<FollowsRequest>,
    answers: Streaming<FollowsResponse>,
}

impl Follows {
    /// No streams yet.
    pub fn new(peers: Arc<Peers>) -> Arc<Self> {
        Arc::new(Self { peers, lines: Mutex::default() })
    }

    /// Like [`Peers::follows`], which it calls while there is no stream.
    pub async fn ask(self: &Arc<Self>, node: NodeId, term: u64, timeout: Duration) -> Option<bool> {
        let peers = &self.peers;
        if let Some(mut line) = self.take(node) {
            let asked = FollowsRequest { term, leader: peers.identity().node(), call: peers.next_call() };
            let sent = peers.followers().now();
            // A stream that has ended says nothing about the member, which may have restarted.
            if let Some(follows) = tokio::time::timeout(timeout, line.ask(asked)).await.ok()? {
                peers.followers().answered(node, sent);
                self.lines().idle.push(line);
                return Some(follows);
            }
        }
        peers.follows(node, term, timeout).await
    }

    /// Takes the stream to a member. If there is none, one is opened for later questions.
    fn take(self: &Arc<Self>, node: NodeId) -> Option<Line> {
        let members = self.peers.members();
        let runtime = Handle::current().id();
        let mut lines = self.lines();
        lines.idle.retain(|line| members.all.get(&line.node) == Some(&line.member));
        if let Some(at) = lines.idle.iter().position(|line| (line.node, line.runtime) == (node, runtime)) {
            return Some(lines.idle.swap_remove(at));
        }
        if lines.opened.get(&node).is_none_or(|opened| opened.elapsed() >= REOPEN) {
            lines.opened.insert(node, Instant::now());
            tokio::spawn(Arc::clone(self).open(node, members.all.get(&node)?.clone()));
        }
        None
    }

    async fn open(self: Arc<Self>, node: NodeId, member: Member) {
        let Ok(mut client) = self.peers.client_apart(node, &member, Lane::Liveness) else { return };
        let (questions, mut asked) = mpsc::channel(1);
        let opening = client.keeps_following(stream::poll_fn(move |cx| asked.poll_recv(cx)));
        if let Ok(Ok(answers)) = tokio::time::timeout(PATIENCE, opening).await {
            let runtime = Handle::current().id();
            let answers = answers.into_inner();
            self.lines().idle.push(Line { node, member, runtime, questions, answers });
        }
    }

    fn lines(&self) -> MutexGuard<'_, Lines> {
        // Nothing panics while it is held.
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Line {
    /// `None` if the stream has ended, or its answer is not for this question.
    async fn ask(&mut self, asked: FollowsRequest) -> Option<bool> {
        self.questions.try_send(asked).ok()?;
        wire::open_follows(&asked, &self.answers.message().await.ok()??).ok()
    }
}
