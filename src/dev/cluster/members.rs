//! Adds and removes nodes.

use super::{
    NODE_TIMEOUT, Outcome, Supervisor,
    state::{Member, State},
};
use crate::{Error, Result, layout::MAX_ID};

/// The exit code of `meshstore member remove` for a node that is not a member.
const NOT_FOUND: i32 = 3;

impl Supervisor {
    /// Starts a new node on the leader's side of any partition, and waits until it is a voter.
    pub(super) async fn add(&self, id: Option<u64>) -> Result<Outcome> {
        let id = self.register_member(id, self.leader().await?)?;
        if let Err(error) = self.join(id).await {
            let mut state = self.state();
            if !state.is_running(id) && state.members.get(&id).is_some_and(|member| !member.has_joined) {
                state.forget(id, &self.layout);
            }
            return Err(error);
        }
        let description = format!("added node {id}");
        self.state().record(Some(format!("add {id}")), description.clone());
        Ok(Outcome { description, nodes: vec![id] })
    }

    fn register_member(&self, id: Option<u64>, leader: u64) -> Result<u64> {
        let mut state = self.state();
        let is_used = |id: &u64| state.members.contains_key(id) || self.layout.is_removed(*id);
        let id = id.unwrap_or_else(|| (1..=MAX_ID).rfind(is_used).unwrap_or(0) + 1);
        if !(1..=MAX_ID).contains(&id) {
            return Err(Error::Invalid(format!("the id of a new node must be from 1 to {MAX_ID}, not {id}")));
        }
        if is_used(&id) {
            return Err(Error::Invalid(format!(
                "the cluster has or had a node {id}, and no id is used twice; choose another"
            )));
        }
        let addresses = self.layout.add(id, &mut state.claims)?;
        state.members.insert(id, Member::new(addresses));
        state.links.copy_partitions(id, leader);
        state.send_faults();
        Ok(id)
    }

    async fn join(&self, id: u64) -> Result<()> {
        self.issue_certificates(&[id]).await?;
        self.start_nodes(&[id])?;
        let outcome = |state: &State| match state.first_crash(&[id]) {
            Some(crash) => Some(Err(Error::Failed(crash))),
            None => state.quorum()?.reports.get(&id)?.voters.contains(&id).then_some(Ok(())),
        };
        self.wait_for(NODE_TIMEOUT, outcome).await.unwrap_or_else(|| {
            let log = self.layout.log(id);
            Err(Error::Failed(format!("node {id} is not a voter yet, and keeps trying; see {}", log.display())))
        })
    }

    /// Removes a node from the cluster permanently, and ends its process. Its data stays.
    pub(super) async fn remove(&self, node: &str) -> Result<Outcome> {
        let [id] = self.select(node).await?[..] else {
            return Err(Error::Invalid("nodes are removed one at a time; name one".into()));
        };
        self.leader().await?;
        let set_leaving =
            |is_leaving| self.state().members_in_mut(&[id]).for_each(|member| member.is_leaving = is_leaving);
        set_leaving(true);
        let mut command = self.command();
        let is_removed = |state: &State| (!state.members.contains_key(&id)).then_some(());
        let removed = tokio::select! {
            removed = self.run(command.args(["member", "remove", &id.to_string()]), &[NOT_FOUND]) => removed,
            // An injected fault may drop the command's response, so the membership is watched too.
            Some(()) = self.wait_for(NODE_TIMEOUT, is_removed) => Ok(()),
        };
        set_leaving(false);
        removed.map_err(|error| {
            Error::Failed(format!("{error}\nA removal is a call of a client, so faults hit it, too."))
        })?;
        self.state().forget(id, &self.layout);
        Ok(Outcome { description: format!("removed node {id}"), nodes: vec![id] })
    }
}
