//! Bearer tokens, which authenticate clients without certificates.
//!
//! A token is `mst_ID_SECRET`. The file `tokens.toml` has the id, the principal, the expiry and the SHA-256 of the
//! whole token, but never the token itself. It is a file and not stored in the cluster, because tokens must be known
//! before there is a cluster, and on a node that has lost contact with its cluster.
//!
//! A plain hash is sufficient, and argon2 is not needed: the secret is 256 random bits and not chosen by a person, so it cannot
//! be guessed however fast the hash is. It must also be computed for each call. Looking up a hash does not need constant time,
//! since what a caller might learn about the hash does not help to find the token.

use std::{collections::BTreeMap, path::Path};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use meshstore_api::model::Principal;
use ring::{
    digest::{SHA256, digest},
    rand::{SecureRandom, SystemRandom},
};
use serde::Deserialize;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use toml::Spanned;

use crate::config::syntax;

/// Prefix of all tokens, by which scanners can find leaked ones.
const PREFIX: &str = "mst_";
/// Largest file of tokens, in bytes.
pub(super) const FILE_BYTES: u64 = 4 << 20;
const HEADER: &str = "\
# Who may call with a token. Here are hashes only: a token is shown once, when it is made.
# Written by `meshstore security token`; copy it to all nodes, which read it again when it changes.
";

pub(super) type Hash = [u8; 32];

/// One token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// Its name in lists and messages.
    pub id: String,
    /// The principal that it authenticates.
    pub principal: Principal,
    /// When it was issued, in milliseconds since 1970.
    pub created_ms: u64,
    /// When it expires, in milliseconds since 1970; `None` if it is valid until it is revoked.
    pub expires_ms: Option<u64>,
    hash: Hash,
}

/// The tokens of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tokens(BTreeMap<Hash, Token>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    token: Vec<TokenTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenTable {
    id: Spanned<String>,
    principal: Spanned<String>,
    sha256: Spanned<String>,
    created: Spanned<String>,
    expires: Option<Spanned<String>>,
}

impl Tokens {
    /// Parses the content of a file. Errors: what is wrong, with file and line.
    pub fn parse(text: &str, path: &Path) -> Result<Self, String> {
        let line = |offset: usize| text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
        let error_at =
            |span: std::ops::Range<usize>, rule: &str| format!("{}:{}: {rule}", path.display(), line(span.start));
        let file: File = toml::from_str(text).map_err(|error| match error.span() {
            Some(span) => error_at(span, &syntax::describe_error(text, &error)),
            None => format!("{}: {}", path.display(), syntax::describe_error(text, &error)),
        })?;
        let mut tokens = Self::default();
        for table in file.token {
            let principal =
                table.principal.get_ref().parse().map_err(|rule: String| error_at(table.principal.span(), &rule));
            let principal = principal?;
            if !matches!(principal, Principal::Service(_) | Principal::Person(_)) {
                return Err(error_at(table.principal.span(), "a token must belong to a service or a person"));
            }
            let hash = from_hex(table.sha256.get_ref())
                .ok_or_else(|| error_at(table.sha256.span(), "sha256 must be 64 hexadecimal digits"))?;
            let parse_time = |text: &Spanned<String>| {
                parse_date_ms(text.get_ref())
                    .ok_or_else(|| error_at(text.span(), "a date must be like 2027-01-31T12:00:00Z, and after 1970"))
            };
            let created_ms = parse_time(&table.created)?;
            let expires_ms = table.expires.as_ref().map(parse_time).transpose()?;
            let id = table.id.get_ref().clone();
            if id.is_empty() || id.len() > 64 || tokens.0.values().any(|token| token.id == id) {
                return Err(error_at(table.id.span(), "an id must have 1 to 64 bytes, and be used only once"));
            }
            if tokens.0.insert(hash, Token { id, principal, created_ms, expires_ms, hash }).is_some() {
                return Err(error_at(table.sha256.span(), "this sha256 is used twice"));
            }
        }
        Ok(tokens)
    }

    /// The content of the file.
    pub fn text(&self) -> String {
        let mut text = HEADER.to_owned();
        let mut tokens: Vec<&Token> = self.0.values().collect();
        tokens.sort_by(|left, right| (left.created_ms, &left.id).cmp(&(right.created_ms, &right.id)));
        for Token { id, principal, created_ms, expires_ms, hash } in tokens {
            let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
            // An id that was written by hand may need escaping.
            let id = toml::Value::from(id.as_str());
            text += &format!(
                "\n[[token]]\nid = {id}\nprincipal = \"{principal}\"\nsha256 = \"{hash}\"\ncreated = \"{}\"\n",
                date(*created_ms)
            );
            if let Some(expires_ms) = expires_ms {
                text += &format!("expires = \"{}\"\n", date(*expires_ms));
            }
        }
        text
    }

    /// Issues a token. Returns its full text, which is stored nowhere. Errors: the machine provides no random bytes.
    pub fn add(&mut self, principal: Principal, now_ms: u64, expires_ms: Option<u64>) -> Result<String, String> {
        let mut random = [0; 36];
        SystemRandom::new().fill(&mut random).map_err(|_| "the system provides no random bytes")?;
        let (name, secret) = random.split_at(4);
        let id: String = name.iter().map(|byte| format!("{byte:02x}")).collect();
        let text = format!("{PREFIX}{id}_{}", BASE64_URL_SAFE_NO_PAD.encode(secret));
        let hash = hash_of(&text);
        // Dates in the file have a precision of one second.
        let created_ms = now_ms / 1_000 * 1_000;
        let expires_ms = expires_ms.map(|ms| ms / 1_000 * 1_000);
        self.0.insert(hash, Token { id, principal, created_ms, expires_ms, hash });
        Ok(text)
    }

    /// Removes a token; `None` if there is none with this id.
    pub fn revoke(&mut self, id: &str) -> Option<Token> {
        let hash = self.0.values().find(|token| token.id == id)?.hash;
        self.0.remove(&hash)
    }

    /// All tokens.
    pub fn iter(&self) -> impl Iterator<Item = &Token> {
        self.0.values()
    }

    /// Finds a token by its text, even if it has expired.
    pub(super) fn find(&self, text: &str) -> Option<&Token> {
        self.0.get(&hash_of(text))
    }
}

impl Token {
    /// Whether it has expired.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}

pub(super) fn hash_of(text: &str) -> Hash {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, text.as_bytes()).as_ref());
    hash
}

fn from_hex(text: &str) -> Option<Hash> {
    let mut hash = [0; 32];
    if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    for (index, byte) in hash.iter_mut().enumerate() {
        *byte = u8::from_str_radix(text.get(2 * index..2 * index + 2)?, 16).ok()?;
    }
    Some(hash)
}

fn parse_date_ms(text: &str) -> Option<u64> {
    let seconds = OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp();
    u64::try_from(seconds).ok()?.checked_mul(1_000)
}

/// Formats milliseconds since 1970 as a date in UTC.
pub fn date(ms: u64) -> String {
    let date = i64::try_from(ms / 1_000).ok().and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    date.and_then(|date| date.format(&Rfc3339).ok()).unwrap_or_else(|| "9999-12-31T23:59:59Z".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_795_000_000_000;

    #[test]
    fn an_id_with_quotes_survives_a_rewrite() {
        let path = Path::new("tokens.toml");
        let hash = "0".repeat(64);
        let text = format!(
            "[[token]]\nid = 'a\"b\\'\nprincipal = 'person/ada'\nsha256 = '{hash}'\ncreated = '2026-01-01T00:00:00Z'\n"
        );
        let tokens = Tokens::parse(&text, path).unwrap();
        assert_eq!(Tokens::parse(&tokens.text(), path).unwrap(), tokens);
    }

    #[test]
    fn a_token_file_round_trips() {
        let mut tokens = Tokens::default();
        let admin = tokens.add(Principal::Person("admin".into()), NOW + 7, None).unwrap();
        let billing = tokens.add(Principal::Service("billing".into()), NOW, Some(NOW + 60_999)).unwrap();
        assert!(admin.starts_with(PREFIX) && admin.len() == 56, "{admin}");
        let text = tokens.text();
        for secret in [&admin, &billing] {
            assert!(!text.contains(secret.splitn(3, '_').nth(2).unwrap()));
        }
        let mut read = Tokens::parse(&text, Path::new("tokens.toml")).unwrap();
        assert_eq!(read, tokens);
        let found = read.find(&billing).unwrap().clone();
        assert_eq!((found.principal.to_string().as_str(), found.expires_ms), ("service/billing", Some(NOW + 60_000)));
        assert!(!found.has_expired(NOW + 59_999) && found.has_expired(NOW + 60_000));
        assert_eq!(read.find(&billing[1..]), None);
        assert_eq!(read.revoke(&found.id).as_ref(), Some(&found));
        assert_eq!((read.revoke(&found.id), read.find(&billing)), (None, None));
        assert!(read.find(&admin).is_some());
    }

    #[test]
    fn the_file_format_matches_earlier_releases() {
        let text = "\n[[token]]\nid = \"3fa94c10\"\nprincipal = \"service/billing\"\n\
                    sha256 = \"fb0ec24ef25ec61c0adc18d30cd21a9eeae92c48a95f5a6aea1e2f6e5b7e3d0a\"\n\
                    created = \"2026-11-18T11:06:40Z\"\nexpires = \"2027-11-18T11:06:40Z\"\n";
        let tokens = Tokens::parse(text, Path::new("tokens.toml")).unwrap();
        let token = tokens.iter().next().unwrap();
        assert_eq!((token.created_ms, token.expires_ms), (NOW, Some(NOW + 365 * 86_400_000)));
        assert_eq!(tokens.text(), format!("{HEADER}{text}"));
    }

    #[test]
    fn an_invalid_token_file_is_refused_with_its_line_number() {
        let right = format!(
            "[[token]]\nid = \"a\"\nprincipal = \"service/a\"\nsha256 = \"{}\"\ncreated = \"2026-01-01T00:00:00Z\"\n",
            "0".repeat(64)
        );
        assert!(Tokens::parse(&right, Path::new("t")).is_ok());
        assert_eq!(Tokens::parse("", Path::new("t")), Ok(Tokens::default()));
        for (from, to, expected) in [
            ("service/a", "node/1", "t:3: a token must belong to a service or a person"),
            ("service/a", "anonymous", "t:3: a token must belong to a service or a person"),
            ("service/a", "a", "t:3: \"a\" is not a principal"),
            ("0000", "zz00", "t:4: sha256 must be 64 hexadecimal digits"),
            ("0000", "", "t:4: sha256 must be 64 hexadecimal digits"),
            ("2026-01-01T00:00:00Z", "yesterday", "t:5: a date must be like"),
            ("created", "made", "t:5: unknown field `made`"),
            ("[[token]]", "[[token]", "t:1: "),
            ("id = \"a\"", "id = \"\"", "t:2: an id must have"),
        ] {
            let error = Tokens::parse(&right.replacen(from, to, 1), Path::new("t")).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
        let error = Tokens::parse(&format!("{right}{right}"), Path::new("t")).unwrap_err();
        assert!(error.starts_with("t:7: an id must"), "{error}");
        let error = Tokens::parse(&format!("{right}{}", right.replace("\"a\"", "\"b\"")), Path::new("t")).unwrap_err();
        assert!(error.starts_with("t:9: this sha256 is used twice"), "{error}");
    }

    #[test]
    fn the_hash_is_sha_256() {
        let hash: String = hash_of("abc").iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hash, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(from_hex(&hash), Some(hash_of("abc")));
    }
}
