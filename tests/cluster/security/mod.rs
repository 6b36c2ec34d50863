//! TLS, tokens, identities of other systems, and invalid input from the network.

mod client_rotation;
mod configuration;
mod invalid_input;
mod issuer;
mod jwt;
mod providers;
mod spiffe;
mod svids;
pub mod tls;

/// Checks that each text contains its expected substring, and reports all that do not.
#[track_caller]
fn assert_outcomes(outcomes: impl IntoIterator<Item = (String, &'static str)>) {
    let wrong: Vec<_> = outcomes.into_iter().filter(|(found, expected)| !found.contains(expected)).collect();
    assert!(wrong.is_empty(), "found and expected: {wrong:?}");
}
