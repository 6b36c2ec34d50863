//! `meshstore policy`: access control (RBAC) with grants and roles, and quotas, including rate limits.

use std::time::Duration;

use clap::{Args, Subcommand};
use meshstore_api::proto::v1;
use meshstore_client::{
    Client, EffectiveRule, Granted, PolicyExplanation, PolicyGrant, Principal, Quota, QuotaChange, ReadMode, Role,
    RoleChange, Rule,
};
use prost::Message as _;
use serde_json::{Value as Json, json};

use crate::{
    failure::Failure,
    input::{options::duration, paging::Paging},
    output::{self, time},
    session::Session,
};

const RULES: &str = "\
Permissions: read; write, which includes read; admin, which includes both and the right to grant them to others.

Resources: messages, state, node-state, route, config, topology, namespace, collection, registry, lease, lock, log, \
audit, cluster, policy, or * for everything. For state, node-state, route, config, namespace, collection, lock and log \
you can add a name, or the beginning of names with a star: namespace:billing, 'namespace:billing*'.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Grant a permission or a role
    #[command(
        after_help = format!("{RULES}\n\nExamples:\n  meshstore policy grant service/billing write 'namespace:billing*'\n  meshstore policy grant service/billing role writer \\\n    --ttl 8h --reason 'month end'\n  meshstore policy grant 'person/*' read '*'")
    )]
    Grant {
        /// Who gets it: service/NAME, person/NAME, service/*, person/*, or * for every authenticated caller
        to: String,
        #[command(flatten)]
        args: GrantArgs,
        /// Reason for the grant, shown by `policy list`
        #[arg(long, default_value = "", hide_default_value = true)]
        reason: String,
        /// End the grant after this time, such as 8h; 1s to 30d [default: when it is revoked]
        #[arg(long, value_name = "TIME", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// Revoke a grant; watches and transactions that depend on it end
    #[command(after_help = "Examples:\n  meshstore policy revoke service/billing write 'namespace:billing*'")]
    Revoke {
        /// Who has it, written as in the grant
        to: String,
        #[command(flatten)]
        args: GrantArgs,
    },
    /// List grants
    #[command(after_help = "Examples:\n  meshstore policy list --to service/billing")]
    List {
        /// List only grants to exactly this name, such as service/billing
        #[arg(long, default_value = "", hide_default_value = true, value_name = "WHO")]
        to: String,
        #[command(flatten)]
        paging: Paging,
    },
    /// Check whether a service or person may do something, and list all its permissions
    #[command(
        after_help = "If you ask about yourself, the roles of the groups in your token count. The groups of another principal are not known without its token, so the command lists the groups that would allow it.\n\nExamples:\n  meshstore policy why-denied service/billing write namespace:orders"
    )]
    WhyDenied {
        /// Who wants to do it: service/NAME or person/NAME
        #[arg(value_parser = principal)]
        who: Principal,
        /// Permission to check: read, write or admin
        permission: String,
        /// Resource to check, such as namespace:orders
        resource: String,
    },
    /// Manage roles, which are named lists of permissions
    #[command(subcommand)]
    Role(RoleCommand),
    /// Manage quotas, which limit calls, and the documents of services
    #[command(subcommand)]
    Quota(QuotaCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Create a quota, or change only the given limits of an existing one
    #[command(
        after_help = "The defaults are those of a new quota.\n\nExamples:\n  meshstore policy quota put service/billing --calls 500 --documents 1000000\n  meshstore policy quota put 'service/*' --bytes 10000000000"
    )]
    Put {
        /// Whom it limits: service/NAME, person/NAME, or each caller that matches service/*, person/* or *. Only the
        /// most specific quota counts
        of: String,
        /// Calls per second that each node accepts; 0 lifts the limit [default: no limit]
        #[arg(long, value_name = "N")]
        calls: Option<u32>,
        /// Documents in all collections of a service; 0 lifts the limit [default: no limit]
        #[arg(long, value_name = "N")]
        documents: Option<u64>,
        /// Bytes of these documents and their ids, plus 64 for each document; 0 lifts the limit [default: no limit]
        #[arg(long, value_name = "BYTES")]
        bytes: Option<u64>,
    },
    /// Delete a quota
    Delete {
        /// Whom it limits, written as in `quota put`
        of: String,
    },
    /// List all quotas
    List,
}

impl QuotaCommand {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Put { of, calls, documents, bytes } => {
                let policy = session.writer()?.policy();
                let change = match (calls, documents, bytes) {
                    // A change cannot be empty. This keeps an existing quota, or creates one without limits.
                    (None, None, None) => {
                        let existing = policy.quotas().await?.into_iter().find(|quota| quota.of == of);
                        existing.unwrap_or(Quota { of, ..Quota::default() }).into()
                    }
                    _ => QuotaChange { of, calls_per_second: calls, max_documents: documents, max_bytes: bytes },
                };
                out.written(policy.put_quota(change).await?)
            }
            Self::Delete { of } => out.written(session.writer()?.policy().delete_quota(&of).await?),
            Self::List => {
                let quotas = session.reader()?.policy().quotas().await?;
                let object = |quota: &Quota| {
                    let Quota { of, calls_per_second, max_documents, max_bytes } = quota;
                    json!({ "of": of, "calls_per_second": calls_per_second, "max_documents": max_documents, "max_bytes": max_bytes })
                };
                let bound = |max: u64| if max == 0 { String::new() } else { max.to_string() };
                let row = |quota: &Quota| {
                    let Quota { of, calls_per_second, max_documents, max_bytes } = quota;
                    vec![of.clone(), bound((*calls_per_second).into()), bound(*max_documents), bound(*max_bytes)]
                };
                let columns = ["of", "requests per second", "documents", "bytes"];
                out.print(&Json::from(quotas.iter().map(object).collect::<Vec<_>>()), || match quotas.is_empty() {
                    true => "none".into(),
                    false => output::table(&columns, quotas.iter().map(row)),
                })
            }
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// Create a role, or replace its permissions
    #[command(
        after_help = format!("{RULES}\n\nExamples:\n  meshstore policy role put till 'write collection:shop.*' 'read config' \\\n    --description 'sells things'")
    )]
    Put {
        /// Name of the role
        name: String,
        /// Permissions, each with its resource, such as 'write namespace:billing*'
        #[arg(required = true, value_parser = rule)]
        rules: Vec<Rule>,
        /// What the role is for [default: as it is]
        #[arg(long)]
        description: Option<String>,
        /// Remove the permissions that the role has, and that are not given
        #[arg(long)]
        confirm: bool,
    },
    /// Delete a role, and revoke it from everybody
    Delete {
        /// Name of the role
        name: String,
    },
    /// List all roles
    List,
}

/// A permission on a resource, or a role.
#[derive(Args, Debug)]
pub(crate) struct GrantArgs {
    /// read, write or admin; or the word role
    #[arg(value_name = "PERMISSION")]
    how: String,
    /// Resource that it applies to, such as 'namespace:billing*'; after the word role, the name of the role
    #[arg(value_name = "RESOURCE")]
    of: String,
}

fn rule(text: &str) -> Result<Rule, String> {
    text.parse()
}

fn principal(text: &str) -> Result<Principal, String> {
    text.parse()
}

impl GrantArgs {
    fn granted(&self) -> Result<Granted, Failure> {
        format!("{} {}", self.how, self.of).parse().map_err(|reason: String| Failure::usage(reason))
    }
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Grant { to, args, reason, ttl } => {
                out.written(session.writer()?.policy().add_grant(&to, args.granted()?, &reason, ttl).await?)
            }
            Self::Revoke { to, args } => out.written(session.writer()?.policy().revoke(&to, args.granted()?).await?),
            Self::List { to, paging } => {
                let policy = session.reader()?.policy();
                let columns = ["to", "granted", "by", "at", "until", "reason"];
                paging.print(out, &columns, |page| policy.grants(&to, page), object, row).await
            }
            Self::WhyDenied { who: principal, permission, resource } => {
                let needed: Rule =
                    format!("{permission} {resource}").parse().map_err(|message: String| Failure::usage(message))?;
                let explained = explain(&session.reader()?, &principal, &needed).await?;
                out.print(&explanation_json(&explained, &needed), || explanation_text(&explained, &principal, &needed))
            }
            Self::Quota(command) => command.run(session).await,
            Self::Role(RoleCommand::Put { name, rules, description, confirm }) => {
                let client = session.writer()?;
                if !confirm {
                    check_none_omitted(&client, &name, &rules).await?;
                }
                out.written(client.policy().put_role(RoleChange { name, description, rules: Some(rules) }).await?)
            }
            Self::Role(RoleCommand::Delete { name }) => {
                out.written(session.writer()?.policy().delete_role(&name).await?)
            }
            Self::Role(RoleCommand::List) => {
                let roles = session.reader()?.policy().roles().await?;
                let rules = |role: &Role| role.rules.iter().map(Rule::to_string).collect::<Vec<_>>();
                let object = |role: &Role| json!({ "name": role.name, "description": role.description, "rules": rules(role), "system": role.is_system });
                let line = |role: &Role| {
                    let suffix = if role.is_system { " (built in)" } else { "" };
                    format!("{}{suffix}: {}\n    {}", role.name, role.description, rules(role).join("\n    "))
                };
                let text = || roles.iter().map(line).collect::<Vec<_>>().join("\n");
                out.print(&Json::from(roles.iter().map(object).collect::<Vec<_>>()), text)
            }
        }
    }
}

/// Errors: `Unmet` if the role `name` has permissions that `rules` do not cover.
async fn check_none_omitted(client: &Client, name: &str, rules: &[Rule]) -> Result<(), Failure> {
    let roles = client.clone().with_read(ReadMode::Linearizable).policy().roles().await?;
    let held = roles.iter().filter(|role| role.name == name && !role.is_system).flat_map(|role| &role.rules);
    let omitted = held.filter(|held| !rules.iter().any(|rule| rule.covers(held)));
    let omitted: Vec<String> = omitted.map(|rule| format!("'{rule}'")).collect();
    if omitted.is_empty() {
        return Ok(());
    }
    let message = format!("the role {name} would lose {}: give that too, or add --confirm", omitted.join(", "));
    Err(Failure::Unmet(message))
}

/// When a grant expires, if it does.
fn until(grant: &PolicyGrant) -> Option<String> {
    (grant.ttl_ms > 0).then(|| time(grant.granted_at_ms.saturating_add(grant.ttl_ms)))
}

fn object(grant: &PolicyGrant) -> Json {
    let PolicyGrant { to, granted, reason, granted_by, granted_at_ms, .. } = grant;
    json!({
        "to": to, "granted": granted.to_string(), "reason": reason, "granted_by": granted_by,
        "granted_at": time(*granted_at_ms), "until": until(grant),
    })
}

fn row(grant: &PolicyGrant) -> Vec<String> {
    vec![
        grant.to.clone(),
        output::cell(&grant.granted.to_string()),
        grant.granted_by.clone(),
        time(grant.granted_at_ms),
        until(grant).unwrap_or_default(),
        output::cell(&grant.reason),
    ]
}

/// What `why-denied` shows.
struct Explanation {
    allowed: bool,
    held: Vec<EffectiveRule>,
    /// The rules that would allow the request if the principal's token had a certain group.
    by_groups: Vec<v1::HeldRule>,
}

/// Calls `Policy/Explain` directly, because the client method's result has no field for the groups.
async fn explain(client: &Client, principal: &Principal, needed: &Rule) -> Result<Explanation, Failure> {
    let request = v1::ExplainPolicyRequest { read: None, principal: principal.to_string(), needed: needed.to_string() };
    let response = client.call_encoded("/meshstore.v1.Policy/Explain", request.encode_to_vec().into()).await?;
    let mut response = v1::ExplainPolicyResponse::decode(response)
        .map_err(|error| Failure::Failed(format!("the node's response cannot be read: {error}")))?;
    let by_groups = std::mem::take(&mut response.by_groups);
    let PolicyExplanation { allowed, held } = response.try_into()?;
    Ok(Explanation { allowed, held, by_groups })
}

fn explanation_json(Explanation { allowed, held, by_groups }: &Explanation, needed: &Rule) -> Json {
    let by_groups = by_groups.iter().map(|held| json!({ "rule": held.rule, "through": held.through, "to": held.to }));
    let held = held.iter().map(|EffectiveRule { rule, through, to }| {
        json!({ "rule": rule.to_string(), "through": through, "to": to, "enough": rule.covers(needed) })
    });
    json!({ "allowed": allowed, "held": held.collect::<Vec<_>>(), "by_groups": by_groups.collect::<Vec<_>>() })
}

fn explanation_text(
    Explanation { allowed, held, by_groups }: &Explanation,
    principal: &Principal,
    needed: &Rule,
) -> String {
    let mut lines = vec![match allowed {
        true => format!("{principal} has this permission: {needed}"),
        false if !by_groups.is_empty() => {
            format!("{principal} has this permission only as a member of certain groups: {needed}")
        }
        false => format!("{principal} lacks this permission: {needed}"),
    }];
    let mark = |rule: &Rule| if rule.covers(needed) { '+' } else { ' ' };
    lines.extend(
        held.iter().map(|EffectiveRule { rule, through, to }| format!("{} {rule} ({through}, to {to})", mark(rule))),
    );
    if held.is_empty() {
        lines.push("no permission was granted to it, by name or by a wildcard".into());
    }
    if !allowed {
        let by_group =
            |held: &v1::HeldRule| format!("? {} ({}, if its token has the {})", held.rule, held.through, held.to);
        lines.extend(by_groups.iter().map(by_group));
        lines.push(format!(
            "to allow it: meshstore policy grant {} {} {}",
            output::shell_quote(principal.to_string()),
            needed.permission,
            output::shell_quote(needed.resource.to_string())
        ));
    }
    lines.join("\n")
}
