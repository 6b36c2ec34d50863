//! The table `[console]`: whether nodes serve their web page, what it may do, and where its users log in.

use std::path::PathBuf;

use serde::Deserialize;
use toml::Spanned;

use super::{Config, Invalid, Node, Tls, address::is_host_name, file::Source, tls::file_path};
use crate::security::jwt::check_url;

/// The scope that turns an OAuth request into an OpenID Connect request.
const OPENID_SCOPE: &str = "openid";
const DEFAULT_SCOPES: [&str; 2] = ["email", "profile"];

/// What the console may do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Console {
    /// Whether nodes serve the console.
    pub on: bool,
    /// Whether nodes refuse writes from the console.
    pub read_only: bool,
    /// Host names by which browsers may reach it, besides those in a node's addresses. In lower case.
    pub hosts: Vec<String>,
    /// The identity provider at which users log in; without one they paste a token.
    pub oidc: Option<Oidc>,
}

/// `[console.oidc]`: the console as a client of an OpenID Connect provider.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Oidc {
    /// The provider: one of the issuers in `[[auth.jwt]]`.
    pub issuer: String,
    /// The console's client id at the provider, and so the audience of its ID tokens.
    pub client_id: String,
    /// The file with the client's secret; without one the console is a public client.
    pub client_secret_file: Option<PathBuf>,
    /// The scopes to request. `openid` is among them.
    pub scopes: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ConsoleTable {
    on: Option<bool>,
    read_only: Option<bool>,
    #[serde(default)]
    hosts: Vec<Spanned<String>>,
    oidc: Option<OidcTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OidcTable {
    issuer: Spanned<String>,
    client_id: Spanned<String>,
    client_secret_file: Option<Spanned<String>>,
    scopes: Option<Vec<Spanned<String>>>,
}

/// Errors: an invalid host name; a provider whose tokens the nodes would refuse.
pub(super) fn read(source: &Source<'_>, table: &ConsoleTable, tls: Option<&Tls>) -> Result<Console, Invalid> {
    let host = |setting: &Spanned<String>| {
        let name = setting.get_ref();
        let rule = "must be a name like \"mesh.example.com\", without scheme, port or *";
        is_host_name(name).then(|| name.to_ascii_lowercase()).ok_or_else(|| {
            source.invalid(&setting.span(), format!("the host {name:?} {rule}; IP addresses need not be listed"))
        })
    };
    Ok(Console {
        on: table.on.unwrap_or(true),
        read_only: table.read_only.unwrap_or(false),
        hosts: table.hosts.iter().map(host).collect::<Result<_, _>>()?,
        oidc: table.oidc.as_ref().map(|oidc| read_oidc(source, oidc, tls)).transpose()?,
    })
}

fn read_oidc(source: &Source<'_>, table: &OidcTable, tls: Option<&Tls>) -> Result<Oidc, Invalid> {
    let issuer = table.issuer.get_ref();
    let Some(trusted) = tls.iter().flat_map(|tls| &tls.jwt).find(|trusted| trusted.issuer == *issuer) else {
        let rule = format!("no [[auth.jwt]] has the issuer {issuer:?}; add one, with the rules that name its users");
        return Err(source.invalid(&table.issuer.span(), rule));
    };
    if let Err(rule) = check_url(issuer) {
        return Err(source.invalid(&table.issuer.span(), rule));
    }
    let client_id = table.client_id.get_ref();
    if !trusted.audiences.contains(client_id) {
        let rule =
            format!("the console's tokens are for {client_id:?}; add that to `audience` of this issuer's [[auth.jwt]]");
        return Err(source.invalid(&table.client_id.span(), rule));
    }
    let secret_file = table.client_secret_file.as_ref().map(|file| file_path(source, "client_secret_file", file));
    Ok(Oidc {
        issuer: issuer.clone(),
        client_id: client_id.clone(),
        client_secret_file: secret_file.transpose()?,
        scopes: read_scopes(source, table.scopes.as_deref())?,
    })
}

fn read_scopes(source: &Source<'_>, setting: Option<&[Spanned<String>]>) -> Result<Vec<String>, Invalid> {
    let mut scopes = vec![OPENID_SCOPE.to_owned()];
    let Some(setting) = setting else {
        scopes.extend(DEFAULT_SCOPES.map(String::from));
        return Ok(scopes);
    };
    for scope in setting {
        let name = scope.get_ref();
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            let rule = format!("the scope {name:?} must be one word; list several like [\"email\", \"groups\"]");
            return Err(source.invalid(&scope.span(), rule));
        }
        if !scopes.contains(name) {
            scopes.push(name.clone());
        }
    }
    Ok(scopes)
}

impl Config {
    /// Why a node of this cluster serves no console; `None` if it serves one.
    pub fn console_is_off(&self, node: &Node) -> Option<&'static str> {
        if !self.console.on {
            return Some("cluster.toml has on = false under [console]");
        }
        let exposes_tokens = self.tls.as_ref().is_some_and(|tls| !tls.http) && !node.http.is_loopback();
        exposes_tokens.then_some("tokens would cross the network in plain text; write http = true under [tls]")
    }

    /// The URL of a node's console, without a trailing slash; `None` if it serves none.
    pub fn console_url(&self, node: &Node) -> Option<String> {
        let scheme = if self.tls.as_ref().is_some_and(|tls| tls.http) { "https" } else { "http" };
        self.console_is_off(node).is_none().then(|| format!("{scheme}://{}", node.http))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::Flags;

    fn parsed(http: &str, extra_toml: &str) -> Result<Config, Invalid> {
        let node = format!("[[node]]\nid = 1\nclient = 'a:1'\npeer = 'a:2'\nhttp = '{http}'\ndata_dir = 'd'");
        let flags = Flags { insecure: true, ..Flags::default() };
        Config::parse(&format!("[cluster]\nname = 'c'\n{node}\n{extra_toml}"), Path::new("c.toml"), &flags)
    }

    #[test]
    fn no_console_asks_for_a_token_in_plain_text_over_a_network() {
        let url =
            |http, extra_toml: &str| parsed(http, extra_toml).map(|config| config.console_url(&config.node)).unwrap();
        let tls = "[tls]\nca = 'a'\ncert = 'b'\nkey = 'c'\n";
        assert_eq!(url("a:3", "").as_deref(), Some("http://a:3"));
        assert_eq!(url("a:3", "[console]\non = false"), None);
        assert_eq!(url("a:3", tls), None);
        assert_eq!(url("[::1]:3", tls).as_deref(), Some("http://[::1]:3"));
        assert_eq!(url("a:3", &format!("{tls}http = true")).as_deref(), Some("https://a:3"));
    }

    #[test]
    fn the_provider_is_an_issuer_whose_tokens_are_accepted() {
        let oidc = |trusted: &str, table: &str| {
            let tls = "[tls]\nca = 'a'\ncert = 'b'\nkey = 'c'";
            let rules = "rules = [{ value = 'a', principal = 'person/a' }]";
            let jwt = format!("[[auth.jwt]]\nissuer = '{trusted}'\naudience = 'mesh'\njwks_file = 'k'\n{rules}");
            parsed("a:3", &format!("{tls}\n{jwt}\n[console.oidc]\n{table}")).map(|config| config.console.oidc.unwrap())
        };
        let valid = "issuer = 'https://a'\nclient_id = 'mesh'\n";
        let scopes = |line: &str| oidc("https://a", &format!("{valid}{line}")).unwrap().scopes;
        assert_eq!(scopes(""), ["openid", "email", "profile"]);
        assert_eq!(scopes("scopes = ['groups', 'openid']"), ["openid", "groups"]);
        for (trusted, table, reason) in [
            ("https://b", valid, "no [[auth.jwt]] has the issuer"),
            ("http://a", &valid.replace("https", "http"), "must be a URL with https://"),
            ("https://a", &valid.replace("mesh", "wiki"), "add that to `audience`"),
            ("https://a", &format!("{valid}scopes = ['email groups']"), "must be one word"),
            ("https://a", &format!("{valid}client_secret_file = ''"), "must not be empty"),
        ] {
            let error = oidc(trusted, table).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn hosts_are_names() {
        let hosts = |host: &str| parsed("a:3", &format!("[console]\nhosts = ['{host}']"));
        assert_eq!(hosts("Mesh.example").unwrap().console.hosts, ["mesh.example"]);
        for invalid in ["*", "https://mesh.example", "mesh.example:443", ""] {
            assert_eq!(hosts(invalid).unwrap_err().line(), Some(10), "{invalid}");
        }
    }
}
