//! The released paths of `meshstore_platform::security`. They are internal, so this list does not grow.

pub use meshstore_platform::security::{
    Access, Callers, Denied, Identity, Reloaded, Security, bearer_token, caller_kind::decide, certificates_in,
    newest_authority,
};

pub use crate::security::caller_kind as decide;

pub mod caller_kind {
    pub use meshstore_platform::security::caller_kind::{Access, Denied, decide};
}

pub mod issue {
    pub use meshstore_platform::security::issue::{Authority, Issued, is_authority};
}

pub mod jwt {
    pub use meshstore_platform::security::jwt::{Algorithm, Discovery, Issuer, TOKEN_BYTES, is_jwt};
}

pub mod login {
    pub use meshstore_platform::security::login::{Claims, LoginToken, PasswordKey};
}

pub mod oidc {
    pub use meshstore_platform::security::oidc::{AuthorizationRequest, AuthorizationResponse, RelyingParty};
}

pub mod tokens {
    pub use meshstore_platform::security::tokens::{Token, Tokens, date};
}

pub mod matrix {
    pub use meshstore_server::compat::client_paths as paths;
    pub use meshstore_server::protocol::methods::access;
}
