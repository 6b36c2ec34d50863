//! `meshstore whoami`: the caller's principal, how it was authenticated, when that expires, and its permissions.

use meshstore_api::model::{
    identity::{Identity, Method, WhoAmI},
    policy::EffectiveRule,
};
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    output::{fields, table, time},
    session::Session,
};

const GROUPS_OMITTED: &str = "omitted by the issuer, so they give no roles: have it send only the groups that are assigned to \
                              this application";

pub(crate) async fn run(session: &Session) -> Result<(), Failure> {
    let caller = session.reader()?.policy().who_am_i().await?;
    session.out.print(&object(&caller), || text(&caller))
}

fn object(WhoAmI { identity, held }: &WhoAmI) -> Value {
    let rule = |EffectiveRule { rule, through, to }: &EffectiveRule| json!({ "rule": rule.to_string(), "through": through, "to": to });
    json!({
        "principal": identity.principal.to_string(),
        "method": identity.method.name(),
        "issuer": identity.issuer,
        "subject": identity.subject,
        "rule": identity.rule,
        "expires_at": identity.expires_at_ms.map(time),
        "groups": identity.groups,
        "groups_omitted": identity.groups_omitted,
        "roles": identity.roles,
        "held": held.iter().map(rule).collect::<Vec<_>>(),
    })
}

fn text(WhoAmI { identity, held }: &WhoAmI) -> String {
    let describe_role = |role: &String| match held.iter().any(|held| held.through == format!("role {role}")) {
        true => role.clone(),
        false => format!("{role} (no such role: see `meshstore policy role list`)"),
    };
    let mut lines = vec![
        ("principal", identity.principal.to_string()),
        ("known by", credential(identity)),
        ("subject", identity.subject.clone()),
        ("rule", identity.rule.clone()),
        ("expires", identity.expires_at_ms.map(time).unwrap_or_default()),
        ("groups", if identity.groups_omitted { GROUPS_OMITTED.into() } else { identity.groups.join(", ") }),
        ("roles", identity.roles.iter().map(describe_role).collect::<Vec<_>>().join(", ")),
    ];
    lines.retain(|(_, value)| !value.is_empty());
    let row = |held: &EffectiveRule| vec![held.rule.to_string(), held.through.clone(), held.to.clone()];
    let rules = match held.is_empty() {
        true => "nothing was granted to it: see `meshstore policy grant --help`".into(),
        false => table(&["may", "through", "granted to"], held.iter().map(row)),
    };
    format!("{}\n\n{rules}", fields(&lines))
}

fn credential(Identity { method, issuer, .. }: &Identity) -> String {
    match method {
        Method::None => "nothing: the node runs without TLS".into(),
        Method::Certificate => "a certificate from the cluster's CA".into(),
        Method::Spiffe => format!("a SPIFFE certificate of the trust domain {issuer}"),
        Method::Token => "a token in tokens.toml".into(),
        Method::Jwt => format!("a token of {issuer}"),
        Method::Password => "a password".into(),
        _ => "a method that this release does not know".into(),
    }
}
