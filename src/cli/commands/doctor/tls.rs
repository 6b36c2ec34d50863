//! Checks what a TLS connection depends on: the certificates of both ends, their CAs, host names, tokens and
//! their issuers.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use meshstore_api::{
    model::text_file,
    proto::v1::{Credential, IssuerReport, TlsReport},
};
use meshstore_platform::security::{certificates_in, newest_authority};

use super::{Finding, Level, rules};
use crate::{
    failure::Failure,
    input::options::{Options, file},
};

const REPLACE_CA_ADVICE: &str = "replace the CA, and then all certificates: begin with `meshstore security ca add`. If it \
                                 signs nothing any more: `meshstore security ca retire`";

const THIS_CLIENT: &str = "this client";
/// The subject prefix of the CAs that `meshstore security` creates.
const OWN_CA_SUBJECT: &str = "CN=meshstore authority";

/// The TLS credentials of a node or of this client.
pub(super) struct TlsEndpoint {
    /// Such as `node 2`.
    pub(super) name: String,
    /// When its certificate expires, in milliseconds since 1970; `None` if it has none.
    pub(super) expires_at_ms: Option<u64>,
    /// `None` for a node that is too old to send one.
    pub(super) report: Option<TlsReport>,
}

impl TlsEndpoint {
    /// The credentials with which this command connects; `None` without TLS.
    pub(super) fn of_client(options: &Options) -> Result<Option<Self>, Failure> {
        let Some(ca) = &options.tls_ca else { return Ok(None) };
        let chain = options.tls_cert.as_deref().map(|cert| read_pem("--cert", cert)).transpose()?;
        let mut chain = certificates_in(&chain.unwrap_or_default()).into_iter();
        let Credential { expires_at_ms, renew_by_ms, .. } = chain.next().unwrap_or_default();
        let ca = read_pem("--ca", ca)?;
        let mut authorities = certificates_in(&ca);
        if authorities.iter().all(|authority| authority.renew_by_ms.is_some()) {
            authorities = Vec::from_iter(newest_authority(&ca));
        }
        authorities.extend(chain.filter(|_| renew_by_ms.is_none()));
        let report = TlsReport { authorities, renew_by_ms, ..TlsReport::default() };
        Ok(Some(Self { name: THIS_CLIENT.into(), expires_at_ms, report: Some(report) }))
    }

    fn authorities(&self) -> impl Iterator<Item = &Credential> {
        self.report.iter().flat_map(|report| &report.authorities)
    }

    fn certificate(&self, now_ms: u64) -> Option<Finding> {
        let expires_at_ms = self.expires_at_ms?;
        if let Some(renew_by_ms) = self.report.as_ref().and_then(|report| report.renew_by_ms) {
            return Some(automatic_renewal(&self.name, expires_at_ms, renew_by_ms, now_ms));
        }
        let last_ca_expiry_ms = self.authorities().filter_map(|ca| ca.expires_at_ms).max();
        // A certificate's lifetime is capped at that of its CA.
        let advice = if last_ca_expiry_ms.is_some_and(|last_ms| last_ms <= expires_at_ms) {
            "it expires with its CA, so renewing it does not help: replace the CA first"
        } else {
            "renew it with `meshstore security cert --replace`, and copy it to where it is used; a node needs no restart"
        };
        Some(rules::certificate(&self.name, expires_at_ms.saturating_sub(now_ms), advice))
    }

    /// Reports addresses that the certificate does not cover, and TLS files that would prevent a restart.
    fn misconfigurations(&self) -> Vec<Finding> {
        let Self { name, report: Some(report), .. } = self else { return Vec::new() };
        let mut findings = Vec::new();
        if !report.uncovered_addresses.is_empty() {
            let observation =
                format!("{name}: its certificate is not valid for {}", report.uncovered_addresses.join(", "));
            findings.push(Finding::ok("certificates", observation).problem(
                "make one for all its hosts with `meshstore security cert --node ID=HOST,... --replace`, and copy it to the node",
            ));
        }
        if !report.files_problem.is_empty() {
            let observation = format!("{name} could not start again: {}", report.files_problem);
            findings.push(
                Finding::ok("certificates", observation)
                    .problem("fix the files while it runs, and do not restart it before"),
            );
        }
        findings
    }
}

fn read_pem(flag: &str, path: &Path) -> Result<Vec<u8>, Failure> {
    let text = text_file::text(file(flag, path)?).map_err(|reason| Failure::usage(format!("{flag}: {reason}")))?;
    Ok(text.into_bytes())
}

/// Checks a certificate that an agent renews, and that may live for only an hour.
fn automatic_renewal(subject: &str, expires_at_ms: u64, renew_by_ms: u64, now_ms: u64) -> Finding {
    let finding =
        Finding::ok("certificates", format!("{subject}: {}", rules::expiry(expires_at_ms.saturating_sub(now_ms))));
    match now_ms < renew_by_ms {
        true => finding,
        false => finding.problem("it should have been renewed by now: check the agent that writes its file"),
    }
}

/// The findings about the certificates of these endpoints, and about their CAs.
pub(super) fn certificates(endpoints: &[&TlsEndpoint], now_ms: u64) -> Vec<Finding> {
    let mut users = BTreeMap::<_, Vec<&str>>::new();
    for endpoint in endpoints {
        for ca in endpoint.authorities() {
            let key = (ca.expires_at_ms.unwrap_or(u64::MAX), &ca.name, ca.renew_by_ms);
            users.entry(key).or_default().push(&endpoint.name);
        }
    }
    let authorities = users.into_iter().map(|((expires_at_ms, name, renew_by_ms), users)| {
        let subject = format!("the CA {name}, used by {}", users.join(", "));
        match renew_by_ms {
            Some(renew_by_ms) => automatic_renewal(&subject, expires_at_ms, renew_by_ms, now_ms),
            None => rules::certificate(&subject, expires_at_ms.saturating_sub(now_ms), REPLACE_CA_ADVICE),
        }
    });
    let own = endpoints
        .iter()
        .flat_map(|endpoint| endpoint.misconfigurations().into_iter().chain(endpoint.certificate(now_ms)));
    authorities.chain(nodes_missing_new_ca(endpoints)).chain(own).collect()
}

/// Warns of nodes that do not trust the newest CA yet. Renewed certificates would cut them off.
fn nodes_missing_new_ca(endpoints: &[&TlsEndpoint]) -> Option<Finding> {
    let all =
        endpoints.iter().flat_map(|endpoint| endpoint.authorities()).filter(|ca| ca.name.starts_with(OWN_CA_SUBJECT));
    let newest = all.max_by_key(|ca| (ca.expires_at_ms, &ca.name))?;
    let nodes = endpoints.iter().filter(|endpoint| endpoint.name != THIS_CLIENT && endpoint.report.is_some());
    let missed = nodes.filter(|node| !node.authorities().any(|ca| ca.name == newest.name));
    let missed: Vec<&str> = missed.map(|node| node.name.as_str()).collect();
    (!missed.is_empty()).then(|| {
        Finding::ok("certificates", format!("the newest CA is not trusted by {}", missed.join(", ")))
            .warning("copy ca.crt to all nodes before you renew any certificate")
    })
}

/// The findings about the tokens of these nodes. Tokens that have expired do not count.
pub(super) fn tokens(nodes: &[TlsEndpoint], now_ms: u64) -> Vec<Finding> {
    let mut tokens_by_node = BTreeMap::new();
    for TlsEndpoint { name, report, .. } in nodes {
        let Some(report) = report else { continue };
        let all = report.tokens.iter().map(|token| (token.expires_at_ms.unwrap_or(u64::MAX), token.name.as_str()));
        tokens_by_node.insert(name, all.filter(|(expires_at_ms, _)| *expires_at_ms > now_ms).collect::<BTreeSet<_>>());
    }
    let all: BTreeSet<_> = tokens_by_node.values().flatten().copied().collect();
    let mut findings = Vec::new();
    for (node, own) in &tokens_by_node {
        let missing: Vec<_> = all.difference(own).map(|(_, name)| *name).collect();
        if !missing.is_empty() {
            findings.push(Finding::ok("tokens", format!("{node} does not know {}, which others accept", token_list(&missing))).problem(
                "copy the current tokens.toml to all nodes: until then a new token fails on some, and a revoked one still works",
            ));
        }
    }
    let expiring = all.iter().filter(|(expires_at_ms, _)| rules::urgency(expires_at_ms - now_ms) > Level::Ok).count();
    match all.first() {
        Some((expires_at_ms, name)) if expiring > 0 => {
            let more = if expiring > 1 { format!(", and {} more soon after", expiring - 1) } else { String::new() };
            let observation = format!("token {name} {}{more}", rules::expiry(expires_at_ms - now_ms));
            // Only a warning, since many tokens are meant to expire.
            findings.push(
                Finding::ok("tokens", observation)
                    .warning("replace those that are still needed: `meshstore security token create`"),
            );
        }
        Some(_) if findings.is_empty() => {
            findings.push(Finding::ok("tokens", format!("{} valid, and none expires soon", all.len())))
        }
        _ => {}
    }
    findings
}

/// The findings about the issuers whose tokens these nodes accept.
pub(super) fn issuers(nodes: &[TlsEndpoint]) -> Vec<Finding> {
    let reports = nodes.iter().flat_map(|node| &node.report).flat_map(|report| &report.issuers);
    let all: BTreeSet<_> = reports.map(|report| &report.issuer).collect();
    all.into_iter().flat_map(|name| nodes.iter().map(|node| issuer(node, name))).collect()
}

fn issuer(node: &TlsEndpoint, name: &str) -> Finding {
    let finding = |detail: &str| Finding::ok("issuers", format!("{}: {name} {detail}", node.name));
    let mut reports = node.report.iter().flat_map(|report| &report.issuers);
    let Some(IssuerReport { keys, problem, .. }) = reports.find(|report| report.issuer == name) else {
        return finding("is not configured, but other nodes accept its tokens")
            .problem("give all nodes the same [[auth.jwt]]");
    };
    let failure = finding(&format!("cannot be asked for its keys: {problem}"));
    match (keys, problem.is_empty()) {
        (0, true) => {
            finding("has no usable key").problem("have it sign with RSA of 2048 bits or more, P-256, P-384 or Ed25519")
        }
        (0, false) => failure.problem("none of its tokens works: check the issuer, and its table in cluster.toml"),
        (_, false) => failure.warning("the known keys still work, but a new one would not: check the issuer"),
        (1, true) => finding("has 1 key"),
        (_, true) => finding(&format!("has {keys} keys")),
    }
}

/// Formats a list of tokens: the first three names, and a count of the rest.
fn token_list(tokens: &[&str]) -> String {
    match tokens.split_at_checked(3) {
        Some((first, others)) if !others.is_empty() => format!("token {} and {} more", first.join(", "), others.len()),
        _ => format!("token {}", tokens.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn a_certificate_that_expires_with_its_ca_needs_a_new_ca_first() {
        let advice = |ca_days: u64| {
            let ca = Credential { name: "CN=a".into(), expires_at_ms: Some(ca_days * DAY_MS), renew_by_ms: None };
            let report = TlsReport { authorities: vec![ca], ..TlsReport::default() };
            let endpoint = TlsEndpoint { name: "node 1".into(), expires_at_ms: Some(3 * DAY_MS), report: Some(report) };
            let findings = certificates(&[&endpoint], 0);
            (findings[0].level, findings[1].advice.clone())
        };
        assert!(matches!(advice(3), (Level::Problem, advice) if advice.contains("replace the CA first")));
        assert!(matches!(advice(300), (Level::Ok, advice) if advice.starts_with("renew it")));
    }

    #[test]
    fn a_node_without_the_new_ca_is_reported() {
        let node = |name: &str, ca_days: &[u64]| {
            let ca = |days: &u64| Credential {
                name: format!("{OWN_CA_SUBJECT} {days}"),
                expires_at_ms: Some(days * DAY_MS),
                renew_by_ms: None,
            };
            let report = TlsReport { authorities: ca_days.iter().map(ca).collect(), ..TlsReport::default() };
            TlsEndpoint { name: name.into(), expires_at_ms: None, report: Some(report) }
        };
        let both = node("node 1", &[100, 200]);
        let finding = nodes_missing_new_ca(&[&both, &node("node 2", &[100])]).unwrap();
        assert_eq!(finding.observation, "the newest CA is not trusted by node 2");
        assert!(nodes_missing_new_ca(&[&both, &node("node 2", &[200]), &node(THIS_CLIENT, &[100])]).is_none());
    }
}
