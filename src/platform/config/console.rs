//! The table `[console]`: whether nodes serve their web page, and what it may do.

use serde::Deserialize;
use toml::Spanned;

use super::{Config, Invalid, Node, address::is_host_name, file::Source};

/// What the console may do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Console {
    /// Whether nodes serve it.
    pub on: bool,
    /// Whether they refuse its writes.
    pub read_only: bool,
    /// Host names by which browsers may reach it, beside those in a node's addresses. In lower case.
    pub hosts: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ConsoleTable {
    on: Option<bool>,
    read_only: Option<bool>,
    #[serde(default)]
    hosts: Vec<Spanned<String>>,
}

/// Errors: a host that is no host name.
pub(super) fn read(source: &Source<'_>, table: &ConsoleTable) -> Result<Console, Invalid> {
    let host = |given: &Spanned<String>| {
        let name = given.get_ref();
        let rule = "must be a name like \"mesh.example.com\", without scheme, port or *";
        is_host_name(name).then(|| name.to_ascii_lowercase()).ok_or_else(|| {
            source.invalid(&given.span(), format!("the host {name:?} {rule}; IP addresses need not be listed"))
        })
    };
    Ok(Console {
        on: table.on.unwrap_or(true),
        read_only: table.read_only.unwrap_or(false),
        hosts: table.hosts.iter().map(host).collect::<Result<_, _>>()?,
    })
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

    /// The URL of a node's console, without a last slash; `None` if it serves none.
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

    fn parsed(http: &str, more: &str) -> Result<Config, Invalid> {
        let node = format!("[[node]]\nid = 1\nclient = 'a:1'\npeer = 'a:2'\nhttp = '{http}'\ndata_dir = 'd'");
        let flags = Flags { insecure: true, ..Flags::default() };
        Config::parse(&format!("[cluster]\nname = 'c'\n{node}\n{more}"), Path::new("c.toml"), &flags)
    }

    #[test]
    fn no_console_asks_for_a_token_in_plain_text_over_a_network() {
        let url = |http, more: &str| parsed(http, more).map(|config| config.console_url(&config.node)).unwrap();
        let tls = "[tls]\nca = 'a'\ncert = 'b'\nkey = 'c'\n";
        assert_eq!(url("a:3", "").as_deref(), Some("http://a:3"));
        assert_eq!(url("a:3", "[console]\non = false"), None);
        assert_eq!(url("a:3", tls), None);
        assert_eq!(url("[::1]:3", tls).as_deref(), Some("http://[::1]:3"));
        assert_eq!(url("a:3", &format!("{tls}http = true")).as_deref(), Some("https://a:3"));
    }

    #[test]
    fn hosts_are_names() {
        let hosts = |host: &str| parsed("a:3", &format!("[console]\nhosts = ['{host}']"));
        assert_eq!(hosts("Mesh.example").unwrap().console.hosts, ["mesh.example"]);
        for wrong in ["*", "https://mesh.example", "mesh.example:443", ""] {
            assert_eq!(hosts(wrong).unwrap_err().line(), Some(10), "{wrong}");
        }
    }
}
