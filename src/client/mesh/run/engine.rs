//! The runner of an engine: its API, and the run that ties its loops together.

use std::{
    future::pending,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{lease::Fence, mail::qualified_address, millis, presence::Link, service},
    proto::v1,
};
use serde::Serialize;
use tokio::{sync::watch, time::timeout};

use super::{
    EngineOptions, HandlerError, OutboxStatus, Resolved, RunStatus, Service, StopReason,
    cache::CacheFile,
    control::{Activity, Control},
    declarations::{self, Declared, WrittenVersions},
    dispatch::{Dispatcher, FINAL_CALL_TIMEOUT},
    graph_revision,
    job::{AsyncHandler, Handler},
    membership::{Joined, Membership},
    outbox::{self, Outbox},
    replica::Replica,
    worker::Worker,
};
use crate::{
    Delivery, EngineBuilder, Mailbox, Paths,
    coordination::lease,
    mailbox::{Mail, MailReceipt, Recipient, Reply},
};

impl EngineBuilder {
    /// A runner, which keeps the node present and hands its messages to a handler. It reads the cache file, opens the outbox,
    /// and does not contact the store until it [runs](EngineRunner::run).
    ///
    /// Errors: `InvalidArgument`, also if the path of the cache names a file with other data, or if the outbox is in use, is damaged, or
    /// has the mail of another node.
    pub fn runner(self, options: impl Into<EngineOptions>) -> Result<EngineRunner> {
        let options = options.into();
        options.run.check()?;
        // Checked now, so that a mistake does not replace a running engine first.
        let claim_times = limits::CLAIM_MIN_MS..=limits::CLAIM_MAX_MS;
        if let Some(time) = self.claim_time.filter(|time| !claim_times.contains(&millis(*time))) {
            return Err(Error::invalid("claim_time", format!("{time:?}"), "must be from 100 milliseconds to 12 hours"));
        }
        let presence = &self.presence;
        // As for a plain presence, the node may be given by its address.
        let name =
            presence.node.strip_prefix(&qualified_address(&presence.mesh, "")).unwrap_or(&presence.node).to_owned();
        let cache =
            options.cache.clone().map(|path| CacheFile { path, mesh: presence.mesh.clone(), node: name.clone() });
        if let Some(cache) = &cache {
            cache.check()?;
        }
        let open_outbox = |directory| Outbox::open(directory, options.outbox_limit_bytes, &presence.mesh, &name);
        let outbox = options.outbox.as_deref().map(open_outbox).transpose()?;
        Ok(EngineRunner(Arc::new(Shared {
            control: Arc::new(Control::new(presence.client.without_fence())),
            declared: watch::Sender::new(Declared { state_json: presence.state_json.clone(), ..Declared::default() }),
            declaring: Mutex::default(),
            written: watch::Sender::new(WrittenVersions::default()),
            joined: watch::Sender::new(None),
            replica: Replica::new(&name, cache),
            outbox,
            name,
            options,
            builder: self,
        })))
    }
}

/// A node of a mesh that stays present through outages; see [`EngineBuilder::runner`]. Clones control the same run.
///
/// Links, services, state and subscriptions can be declared at any time. That never waits for the store: the runner writes them in
/// the background, and again whenever it rejoins. [`ready`](Self::ready) waits until they are written.
#[derive(Clone, Debug)]
pub struct EngineRunner(Arc<Shared>);

/// Whether a run consumes the engine's mailbox.
enum RunMode {
    /// Keeps the node present, and passes its messages to this handler.
    Consume(Arc<dyn Handler>),
    /// Keeps the node present, and leaves its messages in the mailbox.
    PresenceOnly,
}

#[derive(Debug)]
struct Shared {
    /// The name of the node in its mesh.
    name: String,
    builder: EngineBuilder,
    options: EngineOptions,
    control: Arc<Control>,
    declared: watch::Sender<Declared>,
    /// Held while the declarations are changed.
    declaring: Mutex<()>,
    written: watch::Sender<WrittenVersions>,
    joined: watch::Sender<Option<Joined>>,
    replica: Replica,
    outbox: Option<Arc<Outbox>>,
}

/// The lease and fence of a running engine's current presence, for tying records and writes to that presence.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PresenceLease {
    /// The address of the node.
    pub address: String,
    /// For [`Client::with_lease`](crate::Client::with_lease).
    pub lease: u64,
    /// For [`Client::with_fence`](crate::Client::with_fence).
    pub fence: Fence,
}

impl EngineRunner {
    /// Runs until it is stopped, replaced or evicted, and returns which. It handles messages as [`MailboxRunner::run`](super::MailboxRunner::run) does,
    /// and forwards those for other nodes.
    ///
    /// Errors, only at the start: `InvalidArgument`; `NotFound` for the node; `Unauthenticated`; `PermissionDenied`; `Refused` if it
    /// has run before.
    pub async fn run<F>(&self, handler: impl Fn(Delivery) -> F + Send + Sync + 'static) -> Result<StopReason>
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.run_with(Arc::new(AsyncHandler(handler))).await
    }

    /// Like [`run`](Self::run).
    #[doc(hidden)] // For the Python package.
    pub async fn run_with(&self, handler: Arc<dyn Handler>) -> Result<StopReason> {
        Box::pin(self.0.run(RunMode::Consume(handler))).await
    }

    /// Like [`run`](Self::run), but does not consume the mailbox.
    #[doc(hidden)] // For `meshstore mesh up`.
    pub async fn stay_present(&self) -> Result<StopReason> {
        Box::pin(self.0.run(RunMode::PresenceOnly)).await
    }

    /// Makes [`run`](Self::run) withdraw the services, take no more messages, wait for its handlers and its outbox, leave, and
    /// return.
    pub fn stop(&self) {
        self.0.control.end(Ok(StopReason::Stopped));
    }

    /// The name of the node in its mesh.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// The current status.
    pub fn status(&self) -> RunStatus {
        self.watch_status().borrow().clone()
    }

    /// A channel with each change of the status.
    pub fn watch_status(&self) -> watch::Receiver<RunStatus> {
        self.0.control.status()
    }

    /// Waits until the engine is connected, and everything declared before this call is written to the store.
    ///
    /// Errors: the error that ended the run; `Refused` if it ended without an error.
    pub async fn ready(&self) -> Result<()> {
        let Shared { control, declared, written, .. } = self.0.as_ref();
        let version = declared.borrow().version;
        let ready = async {
            // The sender lives as long as `self`.
            let _ = written.subscribe().wait_for(|written| written.includes(version)).await;
            control.connected().await;
        };
        control.unless_ending(ready).await
    }

    /// Advertises an instance of a service, in place of all of this node's instances with its name.
    ///
    /// Errors: `InvalidArgument`, also if the node would have more than 32 instances.
    pub fn advertise(&self, service: Service) -> Result<()> {
        self.0.declare_instance(&service, |other| other.name == service.name)
    }

    /// Advertises a further instance of a service, or replaces the one with its name and port.
    ///
    /// Errors: as for [`advertise`](Self::advertise).
    pub fn add_instance(&self, service: Service) -> Result<()> {
        self.0.declare_instance(&service, |other| other.name == service.name && other.port == service.port)
    }

    /// Stops advertising all instances of a service.
    pub fn withdraw(&self, service: &str) {
        self.0.declare(|declared| declared.services.retain(|other| other.name != service));
    }

    /// Reports the state of the link to another node. A report about a node that is not in the mesh has no effect.
    ///
    /// Errors: `InvalidArgument`, also for more than 1,000 peers.
    pub fn report_link(&self, peer: &str, link: Link) -> Result<()> {
        if peer == self.name() || !(1..=limits::ID_BYTES).contains(&peer.len()) {
            return Err(Error::invalid("peer", peer, "must be the name of another node"));
        }
        if !(0.0..=1.0).contains(&link.loss) {
            return Err(Error::invalid("loss", link.loss.to_string(), "must be from 0 to 1"));
        }
        self.0.declare(|Declared { links, .. }| {
            if links.len() >= limits::LINK_REPORTS && !links.contains_key(peer) {
                return Err(Error::invalid(
                    "peer",
                    peer,
                    format!("an engine can report at most {}", limits::LINK_REPORTS),
                ));
            }
            links.insert(peer.into(), link);
            Ok(())
        })
    }

    /// Replaces the node state, which exists while the engine is present.
    ///
    /// Errors: `InvalidArgument`, also for more than 56 KiB.
    pub fn set_state(&self, state: &(impl Serialize + ?Sized)) -> Result<()> {
        let state_json =
            serde_json::to_string(state).map_err(|error| Error::invalid("state", "", error.to_string()))?;
        if state_json.len() > limits::LEASED_VALUE_BYTES {
            return Err(Error::invalid("state", "", format!("must have at most {} bytes", limits::LEASED_VALUE_BYTES)));
        }
        self.0.declare(|declared| declared.state_json = Some(state_json));
        Ok(())
    }

    /// Subscribes to a subject. The subscription outlasts the engine, until the node's next engine starts without it: so declare it
    /// before [`run`](Self::run). If the store refuses it, a run fails to start, and a running engine is degraded until you
    /// [`unsubscribe`](Self::unsubscribe).
    pub fn subscribe(&self, subject: impl Into<String>) {
        self.0.declare(|declared| declared.subjects.insert(subject.into()));
    }

    /// Ends a subscription that [`subscribe`](Self::subscribe) has made.
    pub fn unsubscribe(&self, subject: &str) {
        self.0.declare(|declared| declared.subjects.remove(subject));
    }

    /// The mailbox, for envelopes, publications and transactions. Its writes are refused once the current presence has ended, so get
    /// it again for each use. It waits while the engine joins.
    ///
    /// Errors: `DeadlineExceeded`; as for [`ready`](Self::ready).
    pub async fn mailbox(&self) -> Result<Mailbox> {
        Ok(self.0.current().await?.mailbox)
    }

    /// The lease and the fence of the current presence.
    ///
    /// Errors: as for [`mailbox`](Self::mailbox).
    pub async fn presence(&self) -> Result<PresenceLease> {
        let Joined { mailbox, lease, fence, .. } = self.0.current().await?;
        Ok(PresenceLease { address: mailbox.name().into(), lease, fence })
    }

    /// Puts a message directly into the mailbox of a node or a service. Returns its id.
    ///
    /// With an [outbox](EngineOptions::outbox) it returns once the message is on the engine's disk, even before the engine runs. The
    /// content can then have up to 1 MiB, and the store's refusals go to [`on_refused`](EngineOptions::on_refused).
    ///
    /// Errors: those of [`mailbox`](Self::mailbox) and of [`Mailbox::send`]. With an outbox: `InvalidArgument`; `ResourceExhausted` if
    /// it is full; `Refused` if the run has ended; `Unknown` if the disk fails.
    pub async fn send(&self, to: impl Into<Recipient>, mail: impl Into<Mail>) -> Result<String> {
        match self.0.outbox {
            Some(_) => self.send_through_outbox(self.0.unjoined_mailbox().addressed(to.into(), mail.into())).await,
            None => self.mailbox().await?.send(to, mail).await,
        }
    }

    /// Sends a message hop by hop to a node or a service, and lets it wait for a path until `ttl` is over. Returns its id.
    ///
    /// Errors: those of [`mailbox`](Self::mailbox) and of [`Mailbox::route`]. With an outbox: as for [`send`](Self::send).
    pub async fn route(
        &self,
        destination: impl Into<Recipient>,
        mail: impl Into<Mail>,
        ttl: Option<Duration>,
    ) -> Result<String> {
        let mail = ttl.into_iter().fold(mail.into(), Mail::with_ttl);
        match self.0.outbox {
            Some(_) => self.send_through_outbox(self.0.unjoined_mailbox().routed(destination.into(), mail)?).await,
            None => self.mailbox().await?.route(destination, mail).await,
        }
    }

    /// Sends a request directly to a node or a service, and waits for the reply.
    ///
    /// Errors: those of [`mailbox`](Self::mailbox) and of [`Mailbox::request`].
    pub async fn request(&self, to: impl Into<Recipient>, mail: impl Into<Mail>, timeout: Duration) -> Result<Reply> {
        self.mailbox().await?.request(to, mail, timeout).await
    }

    /// Sends a message to each mailbox that subscribes to the subject; see [`Engine::publish`](crate::Engine::publish). With an outbox
    /// the receipt is empty, since the store has not seen the message yet.
    ///
    /// Errors: those of [`mailbox`](Self::mailbox) and of [`Mailbox::publish`]. With an outbox: as for [`send`](Self::send).
    pub async fn publish(&self, subject: impl Into<String>, mail: impl Into<Mail>) -> Result<MailReceipt> {
        if self.0.outbox.is_none() {
            return self.mailbox().await?.publish(subject, mail).await;
        }
        self.send_through_outbox(self.0.unjoined_mailbox().published(subject.into(), mail.into())).await?;
        Ok(MailReceipt::default())
    }

    /// Puts mail whose sender is [`name`](Self::name) into the outbox, and returns its id.
    #[doc(hidden)] // For the Python package.
    pub async fn send_through_outbox(&self, mail: Mail) -> Result<String> {
        let outbox = self.0.outbox.as_ref().ok_or_else(|| Error::Refused("this engine has no outbox".into()))?;
        if !outbox.is_owned() {
            self.0.current().await?;
        }
        outbox.accept(mail).await
    }

    /// How many messages wait in the outbox, and since when; `None` if the engine has none.
    pub fn outbox_status(&self) -> Option<OutboxStatus> {
        self.0.outbox.as_ref().map(|outbox| outbox.status())
    }

    /// The paths from this node, which are served locally, and follow every change while the engine is present. Without a cache file,
    /// the first call waits for the graph.
    ///
    /// Errors: `PermissionDenied`; as for [`mailbox`](Self::mailbox).
    pub async fn paths(&self) -> Result<Paths> {
        self.0.replica.paths(&self.0.control).await
    }

    /// The ready instances of a service, without those on drained or unreachable nodes. They come from the same copy as the paths.
    /// Degraded instances are returned only if there are no others. `TAG.NAME` selects the instances with that tag.
    ///
    /// Errors: `InvalidArgument`; as for [`paths`](Self::paths).
    pub async fn resolve(&self, service: &str) -> Result<Resolved> {
        self.0.replica.resolve(&self.0.control, service::Selector::parse(service)?).await
    }

    /// How long ago the store last confirmed the paths and services; `None` before there are any.
    pub fn graph_age(&self) -> Option<Duration> {
        self.0.replica.age()
    }
}

impl Shared {
    fn declare<T>(&self, change: impl FnOnce(&mut Declared) -> T) -> T {
        let _guard = self.declaring.lock().unwrap_or_else(PoisonError::into_inner);
        let mut declared = self.declared.borrow().clone();
        let result = change(&mut declared);
        declared.version += 1;
        self.declared.send_replace(declared);
        result
    }

    /// For addressing mail from the engine's name, which the outbox replaces with its address.
    fn unjoined_mailbox(&self) -> Mailbox {
        self.control.client.mailbox(&self.name)
    }

    fn declare_instance(&self, service: &Service, replaces: impl Fn(&Service) -> bool) -> Result<()> {
        self.declare(|declared| {
            let others = declared.services.iter().filter(|other| !replaces(other));
            let services: Vec<Service> = others.chain([service]).cloned().collect();
            service::check(&services).map(|()| declared.services = services)
        })
    }

    async fn next_presence(&self) -> Joined {
        let joined = self.joined.subscribe().wait_for(Option::is_some).await.ok().and_then(|joined| joined.clone());
        match joined {
            Some(joined) => joined,
            None => pending().await,
        }
    }

    async fn current(&self) -> Result<Joined> {
        let deadline = self.control.client.deadline;
        self.control.unless_ending(timeout(deadline, self.next_presence())).await?.map_err(|_| {
            let waiting_for = format!("engine {} to run and be present", self.name);
            Error::DeadlineExceeded {
                cause: Cause::Other,
                deadline_ms: millis(deadline),
                waiting_for,
                may_have_applied: false,
            }
        })
    }

    async fn run(&self, mode: RunMode) -> Result<StopReason> {
        let Self { builder, options, control, replica, .. } = self;
        let has_handler = matches!(mode, RunMode::Consume(_));
        let mut activities = vec![Activity::Membership, Activity::Reports, Activity::Records];
        activities.extend(has_handler.then_some(Activity::Receiving));
        let _running = control.begin(&activities)?;
        let assume_links = options.assume_links;
        let template = v1::StartEngineRequest { has_handler, assume_links, ..Default::default() };
        let membership = Membership::new(control, builder, template);
        let mut dispatcher = match mode {
            RunMode::Consume(handler) => {
                let worker = Worker::new(Arc::clone(control), options.run.clone(), handler);
                Some(Dispatcher::new(worker.of_node(self.name.clone(), !options.handle_transit)))
            }
            RunMode::PresenceOnly => None,
        };
        let follow = async {
            let Joined { mesh_id, node_id, .. } = self.next_presence().await;
            replica.follow(control, &mesh_id, &node_id).await
        };
        let stay_then_leave = async {
            tokio::select! {
                biased;
                _ = control.ending() => {}
                () = self.stay_joined(&membership, &mut dispatcher) => {}
                never = replica.save_on_change() => match never {},
                never = follow => match never {},
            }
            self.leave(&membership, dispatcher).await;
        };
        match &self.outbox {
            None => stay_then_leave.await,
            Some(outbox) => {
                tokio::select! {
                    biased;
                    () = stay_then_leave => outbox.close().await,
                    never = outbox::Sender::new(outbox, &options.on_refused).run(control, &self.joined) => match never {},
                }
            }
        }
        control.ending().await
    }

    /// The highest revision that an earlier run has left on disk; 0 if there is none.
    fn revision_on_disk(&self) -> u64 {
        self.replica.revision().max(self.outbox.as_ref().map_or(0, |outbox| outbox.last_token()))
    }

    /// Acts on a join, before anything else uses the presence. `seen_revision` is one from before it, or 0.
    async fn record_join(&self, joined: &Joined, seen_revision: u64) {
        if (1..joined.restored_at_revision).contains(&seen_revision) {
            self.options.on_restored.0();
        }
        if let Some(outbox) = &self.outbox
            && let Err(error) = outbox.record_join(joined.mailbox.name(), joined.fence.token).await
        {
            self.control.end(Err(error));
        }
    }

    /// Joins, and rejoins whenever the presence ends, until the run ends.
    async fn stay_joined(&self, membership: &Membership<'_>, dispatcher: &mut Option<Dispatcher>) {
        let mut previous = None;
        let mut seen_revision = self.revision_on_disk();
        while !self.control.is_ending() {
            let declared = self.declared.borrow().clone();
            let keeps_graph = self.replica.age().is_some();
            let Some(joined) = membership.join(previous.as_ref(), &declared, keeps_graph).await else { continue };
            self.record_join(&joined, seen_revision).await;
            seen_revision = joined.fence.token;
            if previous.is_some() {
                self.control.degrade(Activity::Records, "the declarations are being restored".into());
            }
            self.joined.send_replace(Some(joined.clone()));
            if self.control.is_ending() {
                return;
            }
            self.control.succeed(Activity::Membership);
            let owns_subscriptions = dispatcher.is_some();
            let write = declarations::write(
                &self.control,
                &joined,
                declared,
                &self.declared,
                &self.written,
                owns_subscriptions,
            );
            let consume = async {
                match dispatcher {
                    Some(dispatcher) => dispatcher.consume(&joined.mailbox).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                () = membership.renew(&joined) => {}
                () = write => {}
                _ = consume => {}
                never = graph_revision::report(&self.control, &joined, self.replica.applied()) => match never {},
            }
            self.joined.send_replace(None);
            self.written.send_replace(WrittenVersions::default());
            previous = Some(joined);
            membership.wait_before_rejoin().await;
        }
    }

    /// Withdraws the services and stays present until the handlers have finished and the outbox is sent. Then saves the cache file and
    /// revokes the lease.
    async fn leave(&self, membership: &Membership<'_>, dispatcher: Option<Dispatcher>) {
        let joined = self.joined.borrow().clone();
        let linger = async {
            if let Some(joined) = &joined {
                // If this fails, the services end with the presence.
                let _ = tokio::join!(joined.advertise(&[]), membership.renew(joined));
            }
            pending().await
        };
        let finish = async {
            if let Some(dispatcher) = dispatcher {
                dispatcher.finish().await;
            }
            let is_connected = joined.is_some() && !self.control.is_disconnected();
            if let Some(outbox) = self.outbox.as_ref().filter(|outbox| is_connected && outbox.is_owned()) {
                // What is left waits for the next run.
                let _ = timeout(self.options.run.shutdown_timeout, outbox.drained()).await;
            }
        };
        tokio::select! {
            biased;
            () = finish => {}
            () = linger => {}
        }
        self.replica.save().await;
        if let Some(joined) = self.joined.send_replace(None)
            && !matches!(
                timeout(FINAL_CALL_TIMEOUT, lease::revoke(&self.control.client, joined.lease)).await,
                Ok(Ok(()))
            )
        {
            tracing::warn!("the engine could not leave, so its presence will expire");
        }
    }
}
