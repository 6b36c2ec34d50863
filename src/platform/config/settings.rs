//! [`Settings`], the successor of [`Config`]: it also holds the settings that the released types have no field for.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::{Config, Flags, Invalid, file, memory::MemorySettings, read_text};

/// The whole configuration of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The settings that the released types hold.
    pub config: Config,
    pub(crate) auth: AuthSettings,
    pub(super) memory: MemorySettings,
    dns_zone: Option<String>,
}

/// The settings of `[auth]` that [`Tls`](super::Tls) does not hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AuthSettings {
    /// Whether a certificate that names hosts is identified by its common name.
    pub(crate) common_names: bool,
    /// The trust domains for which every CA in their bundle may sign, even if it also belongs to other domains.
    pub(crate) shared_bundles: BTreeSet<String>,
    /// Keyed by the claim `iss`.
    pub(crate) issuers: BTreeMap<String, IssuerSettings>,
}

/// The settings of an `[[auth.jwt]]` that [`JwtIssuer`](super::JwtIssuer) does not hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IssuerSettings {
    /// The accepted values of the header `typ`; if empty, any type except those of refresh tokens.
    pub(crate) token_types: Vec<String>,
    /// Whether an email address counts as verified if the token has no `email_verified`.
    pub(crate) assume_email_verified: bool,
    /// In the order of the issuer's rules.
    pub(crate) rules: Vec<RuleSettings>,
}

/// The settings of a rule that [`ClaimRule`](super::ClaimRule) does not hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RuleSettings {
    /// The claims that the issuer's table or the rule itself requires.
    pub(crate) required: Vec<RequiredClaim>,
    /// Whether the claim is converted to lower case before it is matched.
    pub(crate) lowercase: bool,
}

/// A claim that must have one of these values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequiredClaim {
    pub(crate) claim: String,
    pub(crate) values: Vec<String>,
}

impl Settings {
    /// Reads the file and merges it with the flags. Errors: the first rule that is broken, with file and line.
    pub fn load(path: &Path, flags: &Flags) -> Result<Self, Invalid> {
        Self::parse(&read_text(path)?, path, flags)
    }

    /// Merges the text of a file with the flags. `path` and the errors are as for [`Config::parse`].
    pub fn parse(text: &str, path: &Path, flags: &Flags) -> Result<Self, Invalid> {
        let file = file::read(text, path)?;
        let auth = file.auth.clone();
        let memory = file.memory;
        let dns_zone = file.dns_zone.clone();
        Ok(Self { config: Config::from_file(file, text, path, flags)?, auth, memory, dns_zone })
    }

    /// The DNS zone in which the services of meshes are published, if they are.
    #[doc(hidden)]
    pub fn dns_zone(&self) -> Option<&str> {
        self.dns_zone.as_deref()
    }

    /// The name of a setting that is in use but that [`Config`] has no field for, if there is one.
    pub(super) fn unsupported_by_config(&self) -> Option<&'static str> {
        let AuthSettings { common_names, shared_bundles, issuers } = &self.auth;
        let mut rules = issuers.values().flat_map(|issuer| &issuer.rules);
        let in_use = [
            ("node_memory_mib", self.memory.limit.is_some()),
            ("dns_zone", self.dns_zone.is_some()),
            ("common_names", *common_names),
            ("shared_bundle", !shared_bundles.is_empty()),
            ("token_type", issuers.values().any(|issuer| !issuer.token_types.is_empty())),
            ("assume_email_verified", issuers.values().any(|issuer| issuer.assume_email_verified)),
            ("require", rules.clone().any(|rule| !rule.required.is_empty())),
            ("lowercase", rules.any(|rule| rule.lowercase)),
        ];
        in_use.into_iter().find_map(|(name, is_used)| is_used.then_some(name))
    }
}

impl From<Config> for Settings {
    fn from(config: Config) -> Self {
        Self { config, auth: AuthSettings::default(), memory: MemorySettings::default(), dns_zone: None }
    }
}
