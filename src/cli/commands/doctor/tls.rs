//! Judges what a connection with TLS depends on: the certificates of both ends, their authorities, host names and tokens.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use meshstore_api::{
    model::text_file,
    proto::v1::{Credential, TlsReport},
};
use meshstore_platform::security::certificates_in;

use super::{Finding, Level, rules};
use crate::{
    failure::Failure,
    input::options::{Options, file},
};

const REPLACE_AUTHORITY: &str = "replace the authority, and then all certificates: see \"Changing certificates and tokens\" in the \
                                 security manual. If it signs nothing any more, remove it from ca.crt";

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
    /// The doctor itself as a client; `None` without TLS.
    pub(super) fn of_client(options: &Options) -> Result<Option<Self>, Failure> {
        let Some(ca) = &options.tls_ca else { return Ok(None) };
        let chain = options.tls_cert.as_deref().map(|cert| read_certificates("--cert", cert)).transpose()?;
        let mut chain = chain.into_iter().flatten();
        let expires_at_ms = chain.next().and_then(|own| own.expires_at_ms);
        let authorities = read_certificates("--ca", ca)?.into_iter().chain(chain).collect();
        let report = TlsReport { authorities, ..TlsReport::default() };
        Ok(Some(Self { name: "this client".into(), expires_at_ms, report: Some(report) }))
    }

    fn authorities(&self) -> impl Iterator<Item = &Credential> {
        self.report.iter().flat_map(|report| &report.authorities)
    }

    fn certificate(&self, now_ms: u64) -> Option<Finding> {
        let expires_at_ms = self.expires_at_ms?;
        let last_authority_ms = self.authorities().filter_map(|authority| authority.expires_at_ms).max();
        // No certificate is issued for longer than its authority lasts.
        let advice = if last_authority_ms.is_some_and(|last_ms| last_ms <= expires_at_ms) {
            "it ends with its authority, so renewing it does not help: replace the authority first"
        } else {
            "renew it with `meshstore security cert --replace`, and copy it to where it is used; a node needs no restart"
        };
        Some(rules::certificate(&self.name, expires_at_ms.saturating_sub(now_ms), advice))
    }

    /// Host names that its certificate lacks, and files with which it could not start.
    fn misconfigurations(&self) -> Vec<Finding> {
        let Self { name, report: Some(report), .. } = self else { return Vec::new() };
        let mut findings = Vec::new();
        if !report.uncovered_addresses.is_empty() {
            let seen = format!("{name}: its certificate is not valid for {}", report.uncovered_addresses.join(", "));
            findings.push(Finding::ok("certificates", seen).problem(
                "make one for all its hosts with `meshstore security cert --node ID=HOST,... --replace`, and copy it to the node",
            ));
        }
        if !report.files_problem.is_empty() {
            let seen = format!("{name} could not start again: {}", report.files_problem);
            findings.push(
                Finding::ok("certificates", seen).problem("mend the files while it runs, and do not restart it before"),
            );
        }
        findings
    }
}

fn read_certificates(flag: &str, path: &Path) -> Result<Vec<Credential>, Failure> {
    let text = text_file::text(file(flag, path)?).map_err(|why| Failure::usage(format!("{flag}: {why}")))?;
    Ok(certificates_in(text.as_bytes()))
}

/// The findings about the certificates of these ends, and about their authorities.
pub(super) fn certificates(ends: &[&TlsEndpoint], now_ms: u64) -> Vec<Finding> {
    let mut users = BTreeMap::<_, Vec<&str>>::new();
    for end in ends {
        for authority in end.authorities() {
            users.entry((authority.expires_at_ms.unwrap_or(u64::MAX), &authority.name)).or_default().push(&end.name);
        }
    }
    let authorities = users.into_iter().map(|((expires_at_ms, name), users)| {
        let subject = format!("the authority {name}, used by {}", users.join(", "));
        rules::certificate(&subject, expires_at_ms.saturating_sub(now_ms), REPLACE_AUTHORITY)
    });
    let own = ends.iter().flat_map(|end| end.misconfigurations().into_iter().chain(end.certificate(now_ms)));
    authorities.chain(own).collect()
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
            let seen = format!("token {name} {}{more}", rules::expiry(expires_at_ms - now_ms));
            // Only a warning, since many tokens are meant to expire.
            findings.push(
                Finding::ok("tokens", seen)
                    .warning("replace those that are still needed: `meshstore security token add`"),
            );
        }
        Some(_) if findings.is_empty() => {
            findings.push(Finding::ok("tokens", format!("{} valid, and none expires soon", all.len())))
        }
        _ => {}
    }
    findings
}

/// The first tokens by name, and the number of the others.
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
    fn a_certificate_that_ends_with_its_authority_is_not_renewed() {
        let advice = |authority_days: u64| {
            let authority =
                Credential { name: "CN=a".into(), expires_at_ms: Some(authority_days * DAY_MS), renew_by_ms: None };
            let report = TlsReport { authorities: vec![authority], ..TlsReport::default() };
            let end = TlsEndpoint { name: "node 1".into(), expires_at_ms: Some(3 * DAY_MS), report: Some(report) };
            let findings = certificates(&[&end], 0);
            (findings[0].level, findings[1].advice.clone())
        };
        assert!(matches!(advice(3), (Level::Problem, advice) if advice.contains("replace the authority first")));
        assert!(matches!(advice(300), (Level::Ok, advice) if advice.starts_with("renew it")));
    }
}
