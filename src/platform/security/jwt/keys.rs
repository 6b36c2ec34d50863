//! Key sets (JWKS, RFC 7517) and the signatures that they verify (RFC 7518, RFC 8037).
//!
//! Only asymmetric algorithms are supported. So no token can cause a public key to be used as an HMAC secret.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::Value;

/// The maximum number of keys in a set. A token without a key id is tried with all of them.
const MAX_KEYS: usize = 100;

/// A signature algorithm, by its name in tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the names are those of the standards")]
pub enum Algorithm {
    RS256,
    RS384,
    RS512,
    PS256,
    PS384,
    PS512,
    ES256,
    ES384,
    #[serde(alias = "Ed25519")]
    EdDSA,
}

impl Algorithm {
    pub(crate) const ALL: &[Self] = &[
        Self::RS256,
        Self::RS384,
        Self::RS512,
        Self::PS256,
        Self::PS384,
        Self::PS512,
        Self::ES256,
        Self::ES384,
        Self::EdDSA,
    ];
}

/// The public keys of an issuer.
#[derive(Default, PartialEq, Eq)]
pub(super) struct KeySet(pub(super) Vec<Key>);

#[derive(PartialEq, Eq)]
pub(super) struct Key {
    pub(super) id: Option<String>,
    /// The only algorithm for which it may be used, if the issuer names one.
    algorithm: Option<Algorithm>,
    material: Material,
}

#[derive(PartialEq, Eq)]
enum Material {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl KeySet {
    /// Parses a key set. Skips keys of other types and purposes, as the standard recommends. Errors: a description of
    /// the problem, worded to follow the name of the source.
    pub(super) fn parse(json: &[u8]) -> Result<Self, String> {
        let set: Value = serde_json::from_slice(json).unwrap_or_default();
        let keys = set
            .get("keys")
            .and_then(Value::as_array)
            .ok_or("is not a key set, which is JSON like {\"keys\": [...]}")?;
        if keys.len() > MAX_KEYS {
            return Err(format!("has more than {MAX_KEYS} keys"));
        }
        Ok(Self(keys.iter().filter_map(Key::parse).collect()))
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        let text = |name: &str| key.get(name)?.as_str();
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
        // Some issuers write a leading zero, which ring refuses.
        let number = |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
        let uncompressed_point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let operations = key.get("key_ops").and_then(Value::as_array);
        // A SPIFFE bundle marks its keys for tokens as `jwt-svid`.
        if text("use").is_some_and(|purpose| !["sig", "jwt-svid"].contains(&purpose))
            || operations.is_some_and(|all| !all.contains(&"verify".into()))
        {
            return None;
        }
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                Material::Rsa { modulus: number("n").filter(|n| n.len() * 8 >= 2_048)?, exponent: number("e")? }
            }
            ("EC", Some("P-256")) => Material::P256(uncompressed_point()?),
            ("EC", Some("P-384")) => Material::P384(uncompressed_point()?),
            ("OKP", Some("Ed25519")) => Material::Ed25519(bytes("x")?),
            _ => return None,
        };
        let algorithm = key.get("alg").map(Algorithm::deserialize).transpose().ok()?;
        Some(Self { id: text("kid").map(Into::into), algorithm, material })
    }

    pub(super) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        if self.algorithm.is_some_and(|required| required != algorithm) {
            return false;
        }
        let key = match (&self.material, algorithm) {
            (Material::Rsa { modulus, exponent }, _) => {
                let key = RsaPublicKeyComponents { n: modulus, e: exponent };
                return rsa_parameters(algorithm)
                    .is_some_and(|parameters| key.verify(parameters, message, signature).is_ok());
            }
            (Material::P256(point), Algorithm::ES256) => {
                UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point)
            }
            (Material::P384(point), Algorithm::ES384) => {
                UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point)
            }
            (Material::Ed25519(point), Algorithm::EdDSA) => UnparsedPublicKey::new(&signature::ED25519, point),
            _ => return false,
        };
        key.verify(message, signature).is_ok()
    }
}

fn rsa_parameters(algorithm: Algorithm) -> Option<&'static signature::RsaParameters> {
    match algorithm {
        Algorithm::RS256 => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => Some(&signature::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => Some(&signature::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => Some(&signature::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => Some(&signature::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => Some(&signature::RSA_PSS_2048_8192_SHA512),
        Algorithm::ES256 | Algorithm::ES384 | Algorithm::EdDSA => None,
    }
}
