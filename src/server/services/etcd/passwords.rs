//! Sets passwords, and exchanges them for [tokens](meshstore_platform::security::login).

use argon2::{Algorithm, Argon2, Params, Version};
use meshstore_api::{Error, Result, model::ReadMode};
use meshstore_domain::policy::users::{self, PasswordVerifier};
use meshstore_etcd::{
    errors::{AUTH_FAILED, AUTH_NOT_ENABLED},
    wire::AuthenticateRequest,
};
use meshstore_node::Node;
use meshstore_platform::security::login::{Claims, PasswordKey};
use tokio::time::Instant;

use super::EtcdState;

// Frozen: stored passwords depend on both.
const MEMORY_KIB: u32 = 19 << 10;
const PASSES: u32 = 2;

fn derive_key(password: &str, salt: u128) -> Result<PasswordKey> {
    let failed = |error| Error::Unexpected(format!("the password cannot be hashed: {error}"));
    let argon2 =
        Argon2::new(Algorithm::Argon2id, Version::V0x13, Params::new(MEMORY_KIB, PASSES, 1, None).map_err(failed)?);
    let mut hash = [0; 32];
    argon2.hash_password_into(password.as_bytes(), &salt.to_be_bytes(), &mut hash).map_err(failed)?;
    PasswordKey::new(&hash)
}

impl EtcdState {
    /// The verifier that is stored for a new password.
    pub(super) async fn verifier(&self, node: &Node, password: String, deadline: Instant) -> Result<PasswordVerifier> {
        let (_, salt) = node.id_parts();
        let key = self.slow_hashes.run(node, deadline, move || derive_key(&password, salt)).await??;
        Ok(PasswordVerifier { salt, public_key: key.public_key().into() })
    }

    /// Returns a token. Errors: [`AUTH_NOT_ENABLED`], [`AUTH_FAILED`]; those of a read.
    pub(crate) async fn log_in(&self, node: &Node, request: AuthenticateRequest, deadline: Instant) -> Result<String> {
        let AuthenticateRequest { name, password } = request;
        let (view, _) = node.read(ReadMode::Linearizable, None, deadline).await?;
        if !self.has_tls && !users::is_login_required(&view)? {
            return Err(AUTH_NOT_ENABLED.into());
        }
        let stored = users::find(&view, &name)?.and_then(|user| user.password);
        let PasswordVerifier { salt, public_key } = stored.ok_or(AUTH_FAILED)?;
        drop(view);
        let key = self.slow_hashes.run(node, deadline, move || derive_key(&password, salt)).await??;
        if key.public_key() != public_key {
            return Err(AUTH_FAILED.into());
        }
        Ok(key.sign(&Claims { user: name, revision: node.security_revision(), issued_at_ms: node.wall_ms() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_key_derivation_is_stable() {
        assert_eq!(derive_key("secret", 7).unwrap().public_key()[..8], [75, 28, 167, 233, 253, 234, 145, 37]);
    }
}
