//! Checks the quorum: reports the members that are down, and postpones advice that cannot work without them.

use std::collections::BTreeSet;

use meshstore_api::{Error, proto::status::is_endpoint_error};
use meshstore_client::Member;

use super::{Finding, Level, rules};

/// Which members are running, as far as the doctor can tell.
pub(super) struct Quorum {
    pub(super) voters: BTreeSet<u64>,
    /// The members that respond to this command or to another node.
    pub(super) running: BTreeSet<u64>,
    /// Whether any node is ready, which requires a leader that a majority follows.
    pub(super) has_ready_node: bool,
}

impl Quorum {
    fn down(&self) -> Vec<String> {
        self.voters.difference(&self.running).map(ToString::to_string).collect()
    }

    fn running_voters(&self) -> usize {
        self.voters.intersection(&self.running).count()
    }

    fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    pub(super) fn is_lost(&self) -> bool {
        self.running_voters() < self.majority()
    }

    /// The state of the cluster as a whole.
    pub(super) fn finding(&self) -> Finding {
        let running = self.running_voters();
        let needed = self.majority();
        let voters = self.voters.len();
        let down = self.down().join(", ");
        if self.is_lost() {
            let observation =
                format!("the quorum is lost: {running} of {voters} voters can be reached, and writes need {needed}");
            return Finding::ok("members", observation).problem(format!(
                "start node {down}, or repair the network. Only if these are gone for good: stop the other nodes, and run \
                 `meshstore recover plan`"
            ));
        }
        if !self.has_ready_node {
            let observation =
                format!("no node is ready, although {running} of {voters} voters run: they may not form a quorum");
            return Finding::ok("members", observation)
                .problem("fix the problems below; during an election, run doctor again");
        }
        let margin = match running - needed {
            _ if running == voters => return rules::voters(voters),
            0 => "one more failure loses the quorum".to_owned(),
            spare => format!("{spare} more may fail"),
        };
        Finding::ok("members", format!("voters: {voters}, of which {running} can be reached: {margin}"))
            .problem(format!("bring back node {down} before you stop another"))
    }

    /// The finding for a member that does not respond to the doctor, with the error of that call.
    pub(super) fn unreachable_member(&self, member: &Member, error: Option<&Error>) -> Finding {
        let Member { node_id, client_address, .. } = member;
        let cause = error.map(|error| format!(": {}", reason(error))).unwrap_or_default();
        if let Some(Error::Unauthenticated(_)) = error {
            return Finding::ok(
                "certificates",
                format!("node {node_id} refuses this client, which others accept{cause}"),
            )
            .problem("copy the current ca.crt and tokens.toml to all nodes, which need no restart");
        }
        let finding =
            Finding::ok("ports", format!("node {node_id} does not respond to clients at {client_address}{cause}"));
        finding.problem(if error.is_some_and(is_endpoint_error) {
            "check its certificate and its addresses with `meshstore doctor machine` on its machine".into()
        } else if self.running.contains(node_id) {
            "other nodes reach it, so it runs: open this port for clients, or renew its certificate if that has expired"
                .into()
        } else if self.has_ready_node && !self.is_lost() {
            format!("start it, or open its ports; if it is gone for good, run `meshstore member remove {node_id}`")
        } else {
            "start it, or open its ports".into()
        })
    }

    /// Replaces advice that cannot be followed while a voter is down with a note to wait.
    pub(super) fn postpone(&self, findings: &mut [Finding]) {
        if self.has_ready_node && self.down().is_empty() {
            return;
        }
        for finding in findings.iter_mut().filter(|finding| finding.needs_all_voters && finding.level > Level::Ok) {
            finding.advice = "leave this until all voters are ready; then ask the doctor again".into();
        }
    }
}

/// Why a call failed, without the part of the message that says whether a write may have been applied.
pub(super) fn reason(error: &Error) -> String {
    match error {
        Error::Unavailable { reason, .. } | Error::Unknown(reason) | Error::Unauthenticated(reason) => reason.clone(),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_that_are_down_reduce_the_failure_tolerance() {
        let observation = |running: &[u64], has_ready_node| {
            Quorum { voters: (1..=5).collect(), running: running.iter().copied().collect(), has_ready_node }
                .finding()
                .observation
        };
        assert_eq!(observation(&[1, 2, 3, 4, 5], true), "voters: 5, of which 2 may fail");
        assert_eq!(observation(&[1, 2, 3, 4], true), "voters: 5, of which 4 can be reached: 1 more may fail");
        assert!(observation(&[1, 2, 3], true).ends_with("one more failure loses the quorum"));
        assert!(observation(&[1, 2, 3], false).starts_with("no node is ready"));
        // Node 6 is a learner.
        assert!(observation(&[1, 2, 6], true).starts_with("the quorum is lost: 2 of 5"));
    }
}
