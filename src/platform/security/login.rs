//! Login tokens, which users get in exchange for their passwords.
//!
//! The slow hash of a password is the seed of an Ed25519 key, of which the cluster stores only the public half. A login
//! derives the key again, and signs a token with it. So a login writes nothing, every node can verify its token, a new
//! password invalidates all tokens, and read access to a disk or a backup is not enough to forge a token.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use meshstore_api::{Error, Result, model::principal::LOGIN_TOKEN_PREFIX};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};

const SIGNATURE_BYTES: usize = 64;

/// The claims of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// The user who logged in.
    pub user: String,
    /// A node that has applied this revision knows the user.
    pub revision: u64,
    /// When the token was issued, in milliseconds since 1970.
    pub issued_at_ms: u64,
}

impl Claims {
    fn encode(&self) -> Vec<u8> {
        [&self.revision.to_be_bytes()[..], &self.issued_at_ms.to_be_bytes(), self.user.as_bytes()].concat()
    }
}

/// The key pair of a password.
pub struct PasswordKey(Ed25519KeyPair);

impl PasswordKey {
    /// Derives it from the salted hash of the password.
    pub fn new(hash: &[u8; 32]) -> Result<Self> {
        let pair = Ed25519KeyPair::from_seed_unchecked(hash);
        pair.map(Self).map_err(|error| Error::Unexpected(format!("the key of a password cannot be made: {error}")))
    }

    /// The public key, which may be stored.
    pub fn public_key(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }

    /// Makes a token.
    pub fn sign(&self, claims: &Claims) -> String {
        let message = claims.encode();
        format!("{LOGIN_TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode([self.0.sign(&message).as_ref(), &message].concat()))
    }
}

/// A token that is not verified yet.
pub struct LoginToken {
    /// Its claims.
    pub claims: Claims,
    signature: [u8; SIGNATURE_BYTES],
}

impl LoginToken {
    /// Parses a token; `None` if the text is not a login token.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(LOGIN_TOKEN_PREFIX)?).ok()?;
        let (signature, rest) = bytes.split_first_chunk()?;
        let (revision, rest) = rest.split_first_chunk()?;
        let (issued_at_ms, user) = rest.split_first_chunk()?;
        let claims = Claims {
            user: str::from_utf8(user).ok()?.into(),
            revision: u64::from_be_bytes(*revision),
            issued_at_ms: u64::from_be_bytes(*issued_at_ms),
        };
        Some(Self { claims, signature: *signature })
    }

    /// Whether the token was signed with the password that belongs to this public key.
    pub fn is_signed_by(&self, public_key: &[u8]) -> bool {
        UnparsedPublicKey::new(&ED25519, public_key).verify(&self.claims.encode(), &self.signature).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_valid_only_unchanged_and_for_its_password() {
        let [key, other] = [[1; 32], [2; 32]].map(|hash| PasswordKey::new(&hash).unwrap());
        let text = key.sign(&Claims { user: "root".into(), revision: 7, issued_at_ms: 9 });
        let is_valid = |text: &str, key: &PasswordKey| {
            LoginToken::parse(text).is_some_and(|token| token.is_signed_by(key.public_key()))
        };
        assert!(is_valid(&text, &key) && !is_valid(&text, &other));
        for at in 0..text.len() {
            let changed =
                format!("{}{}{}", &text[..at], if &text[at..=at] == "A" { 'B' } else { 'A' }, &text[at + 1..]);
            assert!(!is_valid(&changed, &key) && !is_valid(&text[..at], &key));
        }
    }
}
