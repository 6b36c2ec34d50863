//! The table `[cors]`: the origins of web pages that may call the nodes.

use serde::Deserialize;
use toml::Spanned;

use super::{Invalid, file::Source};

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CorsTable {
    #[serde(default)]
    origins: Vec<Spanned<String>>,
}

/// The origins, as browsers send them. Errors: an origin that no browser would send.
pub(super) fn read(source: &Source<'_>, table: &CorsTable) -> Result<Vec<String>, Invalid> {
    let read = |setting: &Spanned<String>| {
        normalize_origin(setting.get_ref()).ok_or_else(|| {
            let rule = "must be a scheme and a host, like \"https://app.example.com\" or \"http://localhost:5173\"";
            source.invalid(&setting.span(), format!("the origin {:?} {rule}, without a path or *", setting.get_ref()))
        })
    };
    table.origins.iter().map(read).collect()
}

/// An origin in lower case, without a trailing slash or the scheme's default port; `None` if the text is not an origin.
fn normalize_origin(input: &str) -> Option<String> {
    let input = input.strip_suffix('/').unwrap_or(input).to_ascii_lowercase();
    let (scheme, host) = input.split_once("://")?;
    let consists_of = |text: &str, punctuation: &str| {
        !text.is_empty()
            && text.chars().all(|character| character.is_ascii_alphanumeric() || punctuation.contains(character))
    };
    let without_default_port = match scheme {
        "http" => host.strip_suffix(":80"),
        "https" => host.strip_suffix(":443"),
        _ => None,
    };
    let host = without_default_port.unwrap_or(host);
    (consists_of(scheme, "+-.") && consists_of(host, "-._:[]")).then(|| format!("{scheme}://{host}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_may_be_copied_from_the_address_bar() {
        for (input, expected) in [
            ("https://App.Example.com/", "https://app.example.com"),
            ("https://app.example.com:443", "https://app.example.com"),
            ("http://localhost:8080", "http://localhost:8080"),
            ("http://[::1]:80", "http://[::1]"),
        ] {
            assert_eq!(normalize_origin(input).as_deref(), Some(expected));
        }
        for input in ["*", "null", "", "example.com", "https://*.example.com", "https://example.com/app", "https://"] {
            assert_eq!(normalize_origin(input), None, "{input}");
        }
    }
}
