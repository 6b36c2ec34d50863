//! Mistakes under `[[auth.spiffe]]` and `[[auth.jwt]]`.

use std::path::Path;

use meshstore_platform::config::Cluster;

use super::assert_outcomes;

const VALID_CONFIG: &str = "cluster.name = 'c'
node = [{ id = 1, client = 'a:1', peer = 'a:2', http = 'a:3' }]
tls = { cert = 'c', key = 'k' }
[[auth.spiffe]]
trust_domain = 'prod'
bundle = 'b'
rules = [{ id = 'spiffe://prod/{sa}', principal = 'service/{sa}', shared = true }]
[[auth.jwt]]
issuer = 'https://login.example'
audience = 'meshstore'
rules = [{ value = '{name}', principal = 'person/{name}' }]
";

#[test]
fn a_config_error_is_reported_with_its_line() {
    let outcome = |text: String| {
        Cluster::parse(&text, Path::new("c")).map_or_else(|error| error.to_string(), |_| "accepted".into())
    };
    let cases = [
        (
            "person/{name}",
            "service/k8s-{name}",
            "c:11: service/k8s-{name} can be the same principal as one of the trust domain prod",
        ),
        ("'person/{name}'", "'service/{name}', shared = true", "accepted"),
        ("person/{name}", "{name}", "c:11: the principal \"{name}\" must begin with service/"),
        ("person/{name}", "node/{name}", "c:11: a token cannot name a node"),
        ("person/{name}", "person/{who}", "c:11: the principal has the placeholder {who}"),
        ("person/{name}", "person/a b", "must be 1 to 128 letters"),
        ("'{name}'", "'{name'", "must be text with placeholders"),
        ("'{name}'", "'{a}{name}'", "needs a separator"),
        ("spiffe://prod/", "spiffe://lab/", "c:7: the id must begin with spiffe://prod/"),
        ("'prod'", "'spiffe://prod'", "c:5: trust_domain must be"),
        ("https:", "http:", "c:9: \"http://login.example\" must be a URL with https://"),
        ("'meshstore'", "[]", "c:10: audience must not be empty"),
        ("audience", "algorithms = ['HS256']\naudience", "c:10: `HS256` is unknown"),
        ("audience", "jwks_file = 'f'\njwks_url = 'u'\naudience", "c:11: choose one of"),
        ("audience", "roles = { dba = 'a,admin' }\naudience", "c:10: \"a,admin\" is not the name of a role"),
        ("audience", "require = { hd = [] }\naudience", "c:10: the required claim \"hd\" needs a value"),
        ("audience", "require = { hd = 1 }\naudience", "c:10: must be a string, a list of strings, true or false"),
        ("audience", "token_type = ''\naudience", "c:10: token_type must not be empty"),
        ("'{name}'", "'{name}@A', lowercase = true", "c:11: with lowercase = true, the value"),
        (
            "[[auth.jwt]]",
            "[[auth.jwt]]\nissuer = 'https://login.example'\naudience = 'a'\nrules = [{ value = 'a', principal = 'person/a' }]\n[[auth.jwt]]",
            "give each an issuer of its own",
        ),
        ("tls =", "# tls =", "c:9: tokens need [tls]"),
    ];
    assert_outcomes(cases.map(|(from, to, expected)| (outcome(VALID_CONFIG.replace(from, to)), expected)));
}
