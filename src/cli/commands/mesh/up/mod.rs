//! `meshstore mesh up`: maintains a node's presence on behalf of a program that does not use a client library.

mod instances;
mod probe;

use std::time::Duration;

use clap::Args;
use meshstore_api::{Error, model::lease::Fence};
use meshstore_client::{
    presence::{Link, Links},
    run::{EngineOptions, EngineRunner, RunStatus, StopReason},
};
use serde_json::json;

use self::instances::Instances;
use super::address;
use crate::{
    failure::Failure,
    input::{self, options::duration},
    session::Session,
    signals::Signals,
};

/// Timeout of the query for why the presence has ended. It is short, because the cause may be that no node responds.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args, Debug)]
pub(crate) struct UpArgs {
    /// Name of the mesh
    mesh: String,
    /// Name of the node, which must be in the mesh
    node: String,
    /// How long the node stays present if this process is killed; 1s to 30d
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    ttl: Duration,
    /// Node state as JSON, which is stored under the address of the node while it is present; @FILE reads a file, - standard input
    #[arg(long, value_name = "JSON")]
    state: Option<String>,
    /// Report the links to all nodes that routes now connect with this one as up
    #[arg(long)]
    all_links: bool,
    /// Wait out any outage of the store, and join again; the line is printed for each presence
    #[arg(long)]
    stay: bool,
    #[command(flatten)]
    instances: Instances,
}

impl UpArgs {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.stay || !self.instances.is_empty() {
            self.stay_present(session).await
        } else {
            self.join_once(session).await
        }
    }

    async fn stay_present(&self, session: &Session) -> Result<(), Failure> {
        let mut builder = session.writer()?.engine(&self.mesh, &self.node).ttl(self.ttl);
        if let Some(state) = &self.state {
            builder = builder.state_json(input::json(state)?);
        }
        let engine = builder.runner(EngineOptions::default().assume_links(self.all_links))?;
        self.instances.declare(&engine)?;
        let mut signals = Signals::listen()?;
        let stop_on_signal = async {
            signals.next().await;
            engine.stop();
            std::future::pending().await
        };
        let reason = tokio::select! {
            biased;
            reason = engine.stay_present() => reason?,
            Err(failure) = self.print_changes(session, &engine) => return Err(failure),
            Err(failure) = self.instances.monitor(&engine, &session.out) => return Err(failure),
            never = stop_on_signal => never,
        };
        match reason {
            StopReason::Stopped => Ok(()),
            StopReason::Replaced => Err(self.ended("another process has joined under its name")),
            _ => Err(self.ended("it was removed from the mesh, or renamed")),
        }
    }

    /// Prints each new presence to standard output, and each outage to standard error.
    async fn print_changes(&self, session: &Session, engine: &EngineRunner) -> Result<!, Failure> {
        let mut status = engine.watch_status();
        let mut printed = None;
        let mut is_degraded = false;
        while status.changed().await.is_ok() {
            let current = status.borrow_and_update().clone();
            if let RunStatus::Degraded { reason, .. } = &current
                && !std::mem::replace(&mut is_degraded, true)
            {
                session.out.note(&format!("retrying: {reason}"));
            } else if current == RunStatus::Connected
                && let Ok(presence) = engine.presence().await
            {
                is_degraded = false;
                match printed.replace(presence.lease) == Some(presence.lease) {
                    true => session.out.note("connected again"),
                    false => self.print_presence(session, &presence.address, presence.lease, presence.fence)?,
                }
            }
        }
        std::future::pending().await
    }

    fn print_presence(&self, session: &Session, address: &str, lease: u64, fence: Fence) -> Result<(), Failure> {
        let Fence { lock, token } = fence;
        let fence = format!("{lock}:{token}");
        let json = json!({ "node": self.node, "address": address, "token": token, "lease": lease, "fence": fence });
        let node = address::label(&self.node, address);
        session.out.print(&json, || format!("{node} is present (--lease {lease} --fence {fence})"))
    }

    fn ended(&self, reason: &str) -> Failure {
        Failure::Unmet(format!("this process no longer keeps {} present: {reason}", self.node))
    }

    async fn join_once(&self, session: &Session) -> Result<(), Failure> {
        let client = session.writer()?;
        let mut builder = client.presence(&self.mesh, &self.node).ttl(self.ttl).without_handler();
        if let Some(state) = &self.state {
            builder = builder.state_json(input::json(state)?);
        }
        let mut links = Links::new();
        if self.all_links {
            let graph = client.topology().graph(&self.mesh).await?;
            links.extend(graph.neighbours(&self.node).into_iter().map(|peer| (peer.to_owned(), Link::up())));
        }
        // Signals are caught first, so that none ends the process before it has released its presence.
        let mut signals = Signals::listen()?;
        let presence = builder.join().await?;
        let run_presence = async {
            if !links.is_empty() {
                presence.report_links(links).await?;
            }
            self.print_presence(session, presence.address(), presence.lease(), presence.fence())?;
            presence.lost().await;
            let reason = match tokio::time::timeout(EXPLAIN_TIMEOUT, presence.check()).await {
                Ok(Err(Error::Fenced { newest: 0, .. })) => "its lease has ended, or it was removed from the mesh",
                Ok(Err(Error::Fenced { .. })) => "another process has joined under its name",
                _ => "its lease could not be renewed in time",
            };
            Err(self.ended(reason))
        };
        let result = tokio::select! {
            result = run_presence => result,
            _ = signals.next() => Ok(()),
        };
        if presence.is_lost() {
            return result;
        }
        let left = presence.leave().await;
        result.and(left.map_err(Failure::from))
    }
}
