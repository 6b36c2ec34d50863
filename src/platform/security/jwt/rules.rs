//! Applies the rules of an issuer to a verified token, which yields the caller's identity.

use std::collections::BTreeSet;

use meshstore_api::model::{
    Principal,
    identity::{Identity, Method},
};
use serde_json::Value;

use super::token::Jwt;
use crate::{
    config::{ClaimRule, JwtIssuer, RequiredClaim},
    security::quoted,
};

/// The identity of a verified token, by the first rule that matches. Errors: the token has the wrong type, no rule
/// matches, or the matching rule refuses the token.
pub(super) fn identity(token: &Jwt<'_>, config: &JwtIssuer) -> Result<Identity, String> {
    token.check_type(&config.token_types)?;
    let mut mismatches = BTreeSet::new();
    for rule in &config.rules {
        let ClaimRule { claim, mapping, required, .. } = rule;
        let Some(value) = token.text(claim) else {
            mismatches.insert(format!("{claim} is missing"));
            continue;
        };
        let Some(principal) = apply(rule, value).transpose() else {
            let hint = mapping.unmatched_character(value).map(|character| {
                format!(" (no placeholder matches {character:?}: add a rule that has this value in full)")
            });
            mismatches.insert(format!("{claim} is {}{}", quoted(value), hint.unwrap_or_default()));
            continue;
        };
        if let Some(unmet) = required.iter().find_map(|required| check_required(token, required).err()) {
            mismatches.insert(unmet);
            continue;
        }
        let refused = |reason: String| format!("the token's {claim} {} is refused: {reason}", quoted(value));
        let principal = principal.map_err(refused)?;
        if is_email(claim) {
            check_email_verified(token, config).map_err(refused)?;
        }
        let mut identity = Identity::new(principal, Method::Jwt, token.time_ms("exp")?);
        identity.issuer = config.issuer.clone();
        identity.subject = value.into();
        identity.rule = format!("{claim} {mapping}");
        identity.groups = token.texts(&config.groups_claim);
        identity.groups_omitted = identity.groups.is_empty() && omits_groups(token, &config.groups_claim);
        identity.roles =
            identity.groups.iter().filter_map(|group| config.roles.get(group)).flatten().cloned().collect();
        return Ok(identity);
    }
    let mismatches = Vec::from_iter(mismatches).join(" and whose ");
    Err(format!("no rule of {} matches the token, whose {mismatches}", config.issuer))
}

/// The principal for the value of a rule's claim; `None` if it does not match.
fn apply(rule: &ClaimRule, value: &str) -> Result<Option<Principal>, String> {
    if rule.lowercase {
        return rule.mapping.apply(&value.to_ascii_lowercase());
    }
    match (rule.mapping.apply(value)?, value.rsplit_once('@')) {
        // The domain of an email address is case-insensitive, but its local part may be case-sensitive (RFC 5321, 2.4).
        (None, Some((local_part, domain))) if is_email(&rule.claim) => {
            rule.mapping.apply(&format!("{local_part}@{}", domain.to_ascii_lowercase()))
        }
        (principal, _) => Ok(principal),
    }
}

fn is_email(claim: &str) -> bool {
    claim.trim_start_matches('/') == "email"
}

/// Checks that the issuer has verified the email address, since many let users enter any address.
fn check_email_verified(token: &Jwt<'_>, config: &JwtIssuer) -> Result<(), String> {
    match token.claim("email_verified") {
        // Some issuers send the flag as a string.
        Some(flag) if flag == true || flag == "true" => Ok(()),
        Some(_) => Err("the issuer has not verified it (email_verified)".into()),
        None if config.assume_email_verified => Ok(()),
        None => Err("the issuer has not verified it, or does not say so (there is no email_verified). If its users cannot \
                     choose their addresses, write assume_email_verified = true under its [[auth.jwt]]; otherwise match \
                     another claim"
            .into()),
    }
}

/// Checks that a claim has one of the required values; a list must contain one of them. Errors: the mismatch, worded to
/// follow "whose" in the caller's message.
fn check_required(token: &Jwt<'_>, RequiredClaim { claim, values }: &RequiredClaim) -> Result<(), String> {
    let found = match token.claim(claim) {
        Some(scalar @ (Value::Bool(_) | Value::Number(_))) => vec![scalar.to_string()],
        _ => token.texts(claim),
    };
    if found.iter().any(|value| values.contains(value)) {
        return Ok(());
    }
    let found = if found.is_empty() { "missing".into() } else { quoted(&found.join(", ")) };
    Err(format!("{claim} is {found} (required: {})", values.join(" or ")))
}

/// Whether the token has a reference in place of its groups (OpenID Connect Core, 5.6.2), or Entra ID's flag for the same.
fn omits_groups(token: &Jwt<'_>, groups_claim: &str) -> bool {
    let name = groups_claim.trim_start_matches('/');
    let is_distributed = token.claim("_claim_names").is_some_and(|names| names.get(name).is_some());
    is_distributed || (name == "groups" && token.claim("hasgroups").is_some_and(|flag| flag == true || flag == "true"))
}
