//! `[[auth.spiffe]]` and `[[auth.jwt]]`: the trust domains and token issuers whose identities become principals.

use std::{collections::BTreeMap, ops::Range, path::PathBuf};

use serde::Deserialize;
use toml::Spanned;

use super::{Invalid, Mapping, file::Source, tls::file_path};
use crate::security::jwt::{Algorithm, check_url};

/// The maximum total size of an issuer's role names, in bytes. A forwarded call carries them in a header.
const ROLES_BYTES: usize = 4 << 10;

/// A SPIFFE trust domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustDomain {
    /// Its name, without `spiffe://`.
    pub name: String,
    /// The certificates of its CAs, in PEM or as a SPIFFE bundle in JSON.
    pub bundle: PathBuf,
    /// Whether every CA in the bundle may sign for this domain, even if it also belongs to others.
    pub shared_bundle: bool,
    /// The first rule that matches a SPIFFE ID applies.
    pub rules: Vec<Mapping>,
}

/// An issuer of JSON Web Tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtIssuer {
    /// The claim `iss` of its tokens.
    pub issuer: String,
    /// A token's audience must include one of these.
    pub audiences: Vec<String>,
    /// Where its public keys are.
    pub keys: KeySource,
    /// The CAs of its HTTPS server; `None`: the system's.
    pub ca: Option<PathBuf>,
    /// A bearer token with which to fetch its keys.
    pub token_file: Option<PathBuf>,
    /// The algorithms with which a token may be signed.
    pub algorithms: Vec<Algorithm>,
    /// The accepted values of the header `typ`; if empty, any type except those of refresh tokens.
    pub token_types: Vec<String>,
    /// Whether an email address counts as verified if the token has no `email_verified`.
    pub assume_email_verified: bool,
    /// The first rule that matches a token applies.
    pub rules: Vec<ClaimRule>,
    /// The claim that lists the caller's groups.
    pub groups_claim: String,
    /// The roles of each group.
    pub roles: BTreeMap<String, Vec<String>>,
}

/// Where the key set (JWKS) of an issuer is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// At the URL that OpenID Connect discovery finds.
    Discovery,
    /// At this URL.
    Url(String),
    /// In this file.
    File(PathBuf),
}

/// Maps a claim to a principal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimRule {
    /// The claim's name, or a JSON pointer.
    pub claim: String,
    /// Maps the claim's value to the principal.
    pub mapping: Mapping,
    /// The claims that the issuer's table or the rule itself requires.
    pub required: Vec<RequiredClaim>,
    /// Whether the claim is converted to lower case before it is matched.
    pub lowercase: bool,
}

/// A claim that must have one of some values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequiredClaim {
    /// The claim's name, or a JSON pointer.
    pub claim: String,
    /// The accepted values.
    pub values: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SpiffeTable {
    pub(super) trust_domain: Spanned<String>,
    bundle: Spanned<String>,
    #[serde(default)]
    shared_bundle: bool,
    rules: Vec<IdRuleTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct IdRuleTable {
    id: Spanned<String>,
    principal: Spanned<String>,
    #[serde(default)]
    shared: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JwtTable {
    pub(super) issuer: Spanned<String>,
    audience: Spanned<Names>,
    jwks_file: Option<Spanned<String>>,
    jwks_url: Option<Spanned<String>>,
    ca: Option<Spanned<String>>,
    token_file: Option<Spanned<String>>,
    algorithms: Option<Spanned<Vec<Algorithm>>>,
    token_type: Option<Spanned<Names>>,
    #[serde(default)]
    require: RequireTable,
    #[serde(default)]
    assume_email_verified: bool,
    rules: Vec<ClaimRuleTable>,
    groups_claim: Option<String>,
    #[serde(default)]
    roles: BTreeMap<String, Spanned<Names>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClaimRuleTable {
    claim: Option<String>,
    value: String,
    principal: Spanned<String>,
    #[serde(default)]
    shared: bool,
    #[serde(default)]
    require: RequireTable,
    #[serde(default)]
    lowercase: bool,
}

/// The accepted values, by claim.
type RequireTable = BTreeMap<String, Spanned<RequiredValues>>;

#[derive(Deserialize)]
#[serde(untagged, expecting = "must be a string, a list of strings, true or false")]
enum RequiredValues {
    Flag(bool),
    Texts(Names),
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "must be a string or a list of strings")]
enum Names {
    One(String),
    Many(Vec<String>),
}

impl Names {
    fn to_vec(&self) -> Vec<String> {
        match self {
            Self::One(name) => vec![name.clone()],
            Self::Many(names) => names.clone(),
        }
    }
}

fn token_types(source: &Source<'_>, table: &JwtTable) -> Result<Vec<String>, Invalid> {
    let Some(setting) = &table.token_type else { return Ok(Vec::new()) };
    non_empty(setting.get_ref().to_vec()).ok_or_else(|| source.invalid(&setting.span(), "token_type must not be empty"))
}

fn required(source: &Source<'_>, claim: &str, setting: &Spanned<RequiredValues>) -> Result<RequiredClaim, Invalid> {
    let values = match setting.get_ref() {
        RequiredValues::Flag(flag) => vec![flag.to_string()],
        RequiredValues::Texts(texts) => texts.to_vec(),
    };
    let empty = || source.invalid(&setting.span(), format!("the required claim {claim:?} needs a value"));
    Ok(RequiredClaim { claim: claim.into(), values: non_empty(values).ok_or_else(empty)? })
}

/// `None` if the list or one of its names is empty.
fn non_empty(names: Vec<String>) -> Option<Vec<String>> {
    Some(names).filter(|names| !names.is_empty() && !names.iter().any(String::is_empty))
}

/// Validates the `[[auth.spiffe]]` and `[[auth.jwt]]` tables in order, each against the rules of the earlier ones.
pub(super) struct Reader<'a> {
    source: &'a Source<'a>,
    earlier: Vec<EarlierRule>,
}

struct EarlierRule {
    /// Its trust domain or issuer, as error messages name it.
    owner: String,
    mapping: Mapping,
    is_shared: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(source: &'a Source<'a>) -> Self {
        Self { source, earlier: Vec::new() }
    }

    pub(super) fn trust_domain(&mut self, table: &SpiffeTable) -> Result<TrustDomain, Invalid> {
        let name = table.trust_domain.get_ref();
        let span = table.trust_domain.span();
        if !is_simple_name(name) || *name != name.to_ascii_lowercase() {
            let rule = "trust_domain must be lower-case letters, digits, and . _ -, without spiffe://";
            return Err(self.source.invalid(&span, rule));
        }
        let owner = format!("the trust domain {name}");
        self.check_owner(&owner, &span, table.rules.len(), "put all its rules into one table")?;
        let prefix = format!("spiffe://{name}/");
        let mut rules = Vec::new();
        for IdRuleTable { id, principal, shared } in &table.rules {
            if !id.get_ref().starts_with(&prefix) {
                let rule = format!("the id must begin with {prefix}: a bundle vouches only for its own trust domain");
                return Err(self.source.invalid(&id.span(), rule));
            }
            rules.push(self.mapping(&owner, id.get_ref(), principal, *shared)?);
        }
        let bundle = file_path(self.source, "bundle", &table.bundle)?;
        Ok(TrustDomain { name: name.clone(), bundle, shared_bundle: table.shared_bundle, rules })
    }

    pub(super) fn issuer(&mut self, table: &JwtTable) -> Result<JwtIssuer, Invalid> {
        let source = self.source;
        let issuer = table.issuer.get_ref();
        if issuer.is_empty() {
            return Err(source.invalid(&table.issuer.span(), "issuer must not be empty"));
        }
        let owner = format!("the issuer {issuer}");
        let if_listed_twice = "put all its rules into one table. If these are two installations, give each an issuer of \
                               its own (in Kubernetes: --service-account-issuer); with their keys in one set, each \
                               could sign for the other";
        self.check_owner(&owner, &table.issuer.span(), table.rules.len(), if_listed_twice)?;
        let audiences = non_empty(table.audience.get_ref().to_vec())
            .ok_or_else(|| source.invalid(&table.audience.span(), "audience must not be empty"))?;
        let algorithms = match &table.algorithms {
            Some(setting) if setting.get_ref().is_empty() => {
                return Err(source.invalid(&setting.span(), "algorithms must not be empty"));
            }
            Some(setting) => setting.get_ref().clone(),
            None => Algorithm::ALL.into(),
        };
        let rules = table.rules.iter().map(|rule| self.claim_rule(&owner, table, rule)).collect::<Result<_, _>>()?;
        Ok(JwtIssuer {
            issuer: issuer.clone(),
            audiences,
            keys: key_source(source, table)?,
            ca: table.ca.as_ref().map(|path| file_path(source, "ca", path)).transpose()?,
            token_file: table.token_file.as_ref().map(|path| file_path(source, "token_file", path)).transpose()?,
            algorithms,
            token_types: token_types(source, table)?,
            assume_email_verified: table.assume_email_verified,
            rules,
            groups_claim: table.groups_claim.clone().unwrap_or_else(|| "groups".into()),
            roles: roles(source, table)?,
        })
    }

    fn claim_rule(&mut self, owner: &str, issuer: &JwtTable, table: &ClaimRuleTable) -> Result<ClaimRule, Invalid> {
        let source = self.source;
        let ClaimRuleTable { claim, value, principal, shared, require, lowercase } = table;
        if principal.get_ref().starts_with("node/") {
            return Err(source.invalid(&principal.span(), "a token cannot name a node: nodes have certificates"));
        }
        let mapping = self.mapping(owner, value, principal, *shared)?;
        if *lowercase && *value != value.to_ascii_lowercase() {
            let rule = format!("with lowercase = true, the value {value:?} must be in lower case");
            return Err(source.invalid(&principal.span(), rule));
        }
        let required = issuer.require.iter().chain(require).map(|(claim, setting)| required(source, claim, setting));
        Ok(ClaimRule {
            claim: claim.clone().unwrap_or_else(|| "sub".into()),
            mapping,
            required: required.collect::<Result<_, _>>()?,
            lowercase: *lowercase,
        })
    }

    fn check_owner(
        &self,
        owner: &str,
        span: &Range<usize>,
        rule_count: usize,
        if_listed_twice: &str,
    ) -> Result<(), Invalid> {
        if self.earlier.iter().any(|earlier| earlier.owner == owner) {
            return Err(self.source.invalid(span, format!("{owner} is listed twice: {if_listed_twice}")));
        }
        if rule_count == 0 {
            return Err(self.source.invalid(span, format!("{owner} needs at least one rule")));
        }
        Ok(())
    }

    fn mapping(
        &mut self,
        owner: &str,
        name: &str,
        principal: &Spanned<String>,
        is_shared: bool,
    ) -> Result<Mapping, Invalid> {
        let invalid = |rule: String| self.source.invalid(&principal.span(), rule);
        let mapping = Mapping::new(name, principal.get_ref()).map_err(invalid)?;
        let mut other_rules =
            self.earlier.iter().filter(|other| other.owner != owner && !(other.is_shared && is_shared));
        if let Some(conflicting) = other_rules.find(|conflicting| conflicting.mapping.overlaps(&mapping)) {
            return Err(invalid(format!(
                "{} can be the same principal as one of {} ({}): give each its own prefix, or write shared = true in both rules",
                principal.get_ref(),
                conflicting.owner,
                conflicting.mapping
            )));
        }
        self.earlier.push(EarlierRule { owner: owner.into(), mapping: mapping.clone(), is_shared });
        Ok(mapping)
    }
}

fn key_source(source: &Source<'_>, table: &JwtTable) -> Result<KeySource, Invalid> {
    let check = |url: &Spanned<String>| check_url(url.get_ref()).map_err(|rule| source.invalid(&url.span(), rule));
    match (&table.jwks_file, &table.jwks_url) {
        (Some(_), Some(url)) => Err(source.invalid(&url.span(), "choose one of jwks_file and jwks_url")),
        (Some(path), None) => file_path(source, "jwks_file", path).map(KeySource::File),
        (None, Some(url)) => check(url).map(|_| KeySource::Url(url.get_ref().clone())),
        (None, None) => check(&table.issuer).map(|_| KeySource::Discovery),
    }
}

fn roles(source: &Source<'_>, table: &JwtTable) -> Result<BTreeMap<String, Vec<String>>, Invalid> {
    let mut roles = BTreeMap::new();
    let mut bytes = 0;
    for (group, setting) in &table.roles {
        let names = setting.get_ref().to_vec();
        if let Some(invalid_name) = names.iter().find(|name| !is_simple_name(name)) {
            let rule = format!("{invalid_name:?} is not the name of a role, which has letters, digits, and . _ -");
            return Err(source.invalid(&setting.span(), rule));
        }
        bytes += names.iter().map(String::len).sum::<usize>();
        if bytes > ROLES_BYTES {
            let rule = format!("the names of an issuer's roles must have at most {ROLES_BYTES} bytes together");
            return Err(source.invalid(&setting.span(), rule));
        }
        roles.insert(group.clone(), names);
    }
    Ok(roles)
}

fn is_simple_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}
