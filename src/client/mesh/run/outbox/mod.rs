//! An engine's outbox: a queue on its disk, which accepts mail whether or not the store can be reached.
//!
//! [`file`](mod@file) keeps the numbered messages, and [`sender`] sends them in order. The store's cursor makes that exactly once
//! (`Mailbox.SendFromOutbox`). Each opening of the directory is a *run* with a random id, which its messages keep. So if the directory
//! is copied or restored, the store recognises the old messages, and never mistakes a new one for one that it has.
//!
//! One task at a time has the file. Mail that arrives meanwhile is queued, and the next commit takes all of it.

mod file;
mod sender;

use std::{
    mem,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{mail::Mail, millis, service::Selector},
};
use tokio::{
    sync::{self, OwnedMutexGuard, oneshot, watch},
    task::spawn_blocking,
};

use self::file::{Change, Contents, FileError, OutboxFile, Owner, Record};
pub(super) use self::sender::Sender;
use super::wall_time;
use crate::transport::backoff::Jitter;

/// What waits in an outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutboxStatus {
    /// The number of messages that the store has not confirmed.
    pub messages: u64,
    /// Their size, which counts towards the [limit](super::EngineOptions::outbox_limit).
    pub bytes: u64,
    /// When the oldest of them was accepted.
    pub since: Option<SystemTime>,
    /// Why the last attempt to send has failed, such as a full mailbox; `None` if it has succeeded.
    pub error: Option<String>,
}

/// A message that the outbox has accepted, but will not send.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RefusedMail {
    /// The message, with the id that `send` or `route` has returned. `None` if it is damaged on disk, and then it may have been sent.
    pub mail: Option<Mail>,
    /// When it was accepted; `None` if it is damaged.
    pub accepted_at: Option<SystemTime>,
    /// The store's error, or that it has expired or is damaged.
    pub reason: String,
}

#[derive(Debug)]
pub(super) struct Outbox {
    directory: PathBuf,
    limit_bytes: u64,
    mesh: String,
    node: String,
    run: u64,
    /// Whether an earlier run has left messages, which only the same address may send.
    has_inherited_mail: bool,
    ids: Jitter,
    /// `None` once it is closed.
    file: Arc<sync::Mutex<Option<OutboxFile>>>,
    /// The mail for the next commit.
    queued: Mutex<Vec<Queued>>,
    state: watch::Sender<State>,
}

#[derive(Debug)]
struct Queued {
    record: Vec<u8>,
    reply: oneshot::Sender<Result<()>>,
}

#[derive(Debug)]
struct State {
    contents: Contents,
    /// False while the messages may be those of another node.
    is_owned: bool,
    /// As in [`OutboxStatus`].
    error: Option<String>,
}

impl Outbox {
    /// Opens or creates the outbox of a node, and locks it.
    ///
    /// Errors: `InvalidArgument`, also if it is in use, is damaged, or has the mail of another node.
    pub(super) fn open(directory: &Path, limit_bytes: u64, mesh: &str, node: &str) -> Result<Arc<Self>> {
        if limit_bytes == 0 {
            return Err(Error::invalid("outbox_limit", "0", "must be positive"));
        }
        let unusable = |error: FileError| Error::invalid("outbox", directory.display().to_string(), error.to_string());
        let mut file = OutboxFile::open(directory).map_err(unusable)?;
        let Contents { owner, messages, .. } = file.contents().clone();
        let has_other_name = owner.mesh != mesh || owner.node != node;
        if has_other_name && messages == 0 {
            let owner = Owner { mesh: mesh.into(), node: node.into(), ..Owner::default() };
            file.commit(&[], Some(Change::Owner(owner))).map_err(unusable)?;
        }
        // The node may have been renamed. Only its address tells, which the engine learns when it joins.
        let is_owned = !has_other_name || messages == 0;
        if !is_owned && owner.address.is_empty() {
            return Err(foreign(directory, &owner));
        }
        // Not the client's generator, which a program may have seeded.
        let ids = Jitter::new(None);
        Ok(Arc::new(Self {
            directory: directory.into(),
            limit_bytes,
            mesh: mesh.into(),
            node: node.into(),
            run: ids.next().max(1),
            has_inherited_mail: messages > 0,
            ids,
            state: watch::Sender::new(State { contents: file.contents().clone(), is_owned, error: None }),
            file: Arc::new(sync::Mutex::new(Some(file))),
            queued: Mutex::default(),
        }))
    }

    pub(super) fn status(&self) -> OutboxStatus {
        let State { contents, error, .. } = &*self.state.borrow();
        let Contents { messages, bytes, oldest_accepted_at_ms, .. } = *contents;
        OutboxStatus { messages, bytes, since: oldest_accepted_at_ms.map(time_at), error: error.clone() }
    }

    /// Whether the outbox is known to belong to this engine. Otherwise that is decided when the engine joins.
    pub(super) fn is_owned(&self) -> bool {
        self.state.borrow().is_owned
    }

    /// The token of the last presence that has used this outbox; 0 if there was none.
    pub(super) fn last_token(&self) -> u64 {
        self.state.borrow().contents.owner.token
    }

    /// Records a join. Errors: `InvalidArgument` if the outbox has the mail of another node.
    pub(super) async fn record_join(self: &Arc<Self>, address: &str, token: u64) -> Result<()> {
        let previous = self.state.borrow().contents.owner.clone();
        if self.has_inherited_mail && !previous.address.is_empty() && previous.address != address {
            return Err(foreign(&self.directory, &previous));
        }
        self.state.send_modify(|state| state.is_owned = true);
        let owner = Owner { mesh: self.mesh.clone(), node: self.node.clone(), address: address.into(), token };
        if let Err(error) = self.change(Change::Owner(owner)).await {
            tracing::warn!(%error, "the outbox cannot record that the engine has joined");
        }
        Ok(())
    }

    /// Stores mail whose sender is the engine's name, and returns its id once it is synced. A publication has no id.
    ///
    /// Errors: `InvalidArgument`; `ResourceExhausted` if the outbox is full; `Refused` if it is closed; `Unknown` if the disk fails.
    pub(super) async fn accept(self: &Arc<Self>, mut mail: Mail) -> Result<String> {
        check(&mail)?;
        self.check_owned()?;
        let accepted_at_ms = now_ms();
        let message = &mut mail.message;
        if message.id.is_empty() && message.envelope.subject.is_empty() {
            // It begins with the time, so that the store finds the ids of a batch side by side.
            message.id = format!("{accepted_at_ms:012x}{:04x}{:016x}", self.ids.next() >> 48, self.ids.next());
        }
        if message.timestamp == 0 {
            message.timestamp = accepted_at_ms.cast_signed();
        }
        let id = message.id.clone();
        let record = Record { run: self.run, accepted_at_ms, mail }.encode();
        let (reply, mut synced) = oneshot::channel();
        self.queued().push(Queued { record, reply });
        let outcome = tokio::select! {
            biased;
            outcome = &mut synced => outcome,
            file = Arc::clone(&self.file).lock_owned() => {
                let outbox = Arc::clone(self);
                // The commit replies to each sender, also if this one is cancelled. Until it has ended, it keeps the directory locked.
                let _ = spawn_blocking(move || outbox.append_queued(file)).await;
                synced.await
            }
        };
        outcome.map_err(|_| self.disk_error("the write was interrupted"))?.map(|()| id)
    }

    /// Waits until the store has all messages, or another attempt to send them has failed.
    pub(super) async fn drained(&self) {
        self.state.send_modify(|state| state.error = None);
        // The sender lives as long as `self`.
        let _ = self.state.subscribe().wait_for(|state| state.contents.messages == 0 || state.error.is_some()).await;
    }

    /// Releases the directory.
    pub(super) async fn close(&self) {
        let mut file = Arc::clone(&self.file).lock_owned().await;
        // Every commit is synced already, so nothing depends on this.
        let _ = spawn_blocking(move || drop(file.take())).await;
    }

    fn check_owned(&self) -> Result<()> {
        let State { contents, is_owned, .. } = &*self.state.borrow();
        if *is_owned { Ok(()) } else { Err(foreign(&self.directory, &contents.owner)) }
    }

    fn queued(&self) -> MutexGuard<'_, Vec<Queued>> {
        self.queued.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The oldest records with their numbers; see [`OutboxFile::read`].
    async fn read(self: &Arc<Self>, max_messages: usize) -> Result<Vec<(u64, Option<Record>)>> {
        let mut file = Arc::clone(&self.file).lock_owned().await;
        let outbox = Arc::clone(self);
        let read = move || outbox.with_file(&mut file, |file| file.read(max_messages));
        spawn_blocking(read).await.map_err(|error| self.disk_error(error))?
    }

    /// It has a commit of its own, so that a disk without room for new mail cannot keep the outbox from shrinking.
    async fn change(self: &Arc<Self>, change: Change) -> Result<()> {
        let mut file = Arc::clone(&self.file).lock_owned().await;
        let outbox = Arc::clone(self);
        let commit = move || outbox.with_file(&mut file, |file| file.commit(&[], Some(change)));
        spawn_blocking(commit).await.map_err(|error| self.disk_error(error))?
    }

    /// Commits the queued mail that fits, and replies to the senders. Blocks.
    fn append_queued(&self, mut file: OwnedMutexGuard<Option<OutboxFile>>) {
        let mut used_bytes = self.state.borrow().contents.bytes;
        let mut records = Vec::new();
        let mut replies = Vec::new();
        let queued = mem::take(&mut *self.queued());
        for Queued { record, reply } in queued {
            let size = record.len() as u64;
            if used_bytes + size > self.limit_bytes {
                // An error means that the sender no longer waits.
                let _ = reply.send(Err(self.full(used_bytes, size)));
                continue;
            }
            used_bytes += size;
            records.push(record);
            replies.push(reply);
        }
        let outcome = self.with_file(&mut file, |file| file.commit(&records, None));
        for reply in replies {
            let _ = reply.send(outcome.clone());
        }
    }

    /// Uses the file, and publishes its contents. Even a read may change them, by reopening the file after a failed commit.
    fn with_file<T>(
        &self,
        file: &mut Option<OutboxFile>,
        action: impl FnOnce(&mut OutboxFile) -> Result<T, FileError>,
    ) -> Result<T> {
        let file = file.as_mut().ok_or_else(closed)?;
        let result = action(file);
        self.state.send_modify(|state| state.contents = file.contents().clone());
        result.map_err(|error| self.disk_error(error))
    }

    fn full(&self, used_bytes: u64, size: u64) -> Error {
        let reason = format!(
            "the outbox is full: it holds {used_bytes} of at most {} bytes, and this message needs {size}",
            self.limit_bytes
        );
        Error::ResourceExhausted { cause: Cause::OutboxFull, reason, retry_after_ms: limits::DEADLINE_MAX_MS }
    }

    /// A commit that fails may still have reached the disk.
    fn disk_error(&self, error: impl std::fmt::Display) -> Error {
        Error::Unknown(format!("the outbox {}: {error}", self.directory.display()))
    }
}

/// Checks what can never be sent through an outbox. The store checks the rest. Errors: `InvalidArgument`.
fn check(Mail { message, service, forwards, .. }: &Mail) -> Result<()> {
    if message.content.len() > limits::VALUE_BYTES {
        let rule =
            "must have at most 1 MiB to go through the outbox; send it with the mailbox of the engine's presence";
        return Err(Error::invalid("content", "", rule));
    }
    if message.to.is_empty() && service.is_empty() && message.envelope.subject.is_empty() {
        return Err(Error::invalid("to", "", "must name a receiver, a service or a subject"));
    }
    if !service.is_empty() {
        Selector::parse(service)?;
    }
    if !forwards.is_empty() {
        return Err(Error::invalid("forwards", forwards, "must be empty, since an outbox acknowledges nothing"));
    }
    Ok(())
}

fn foreign(directory: &Path, Owner { mesh, node, .. }: &Owner) -> Error {
    let rule = format!("has unsent mail of node {node} of mesh {mesh}; give each engine its own directory");
    Error::invalid("outbox", directory.display().to_string(), rule)
}

fn closed() -> Error {
    Error::Refused("the runner has ended, and has closed its outbox".into())
}

fn now_ms() -> u64 {
    millis(wall_time().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn time_at(ms: u64) -> SystemTime {
    UNIX_EPOCH.checked_add(Duration::from_millis(ms)).unwrap_or(UNIX_EPOCH)
}
