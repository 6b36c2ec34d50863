//! Bearer tokens, which are sent with each call.

use meshstore_api::{
    Error, Result,
    model::{principal::LOGIN_TOKEN_PREFIX, text_file},
};
use tonic::metadata::AsciiMetadataValue;

/// The `authorization` header for a token. Errors: `InvalidArgument`, which never contains the token.
pub(super) fn bearer(token: &str, has_tls: bool) -> Result<AsciiMetadataValue> {
    if !has_tls && !token.starts_with(LOGIN_TOKEN_PREFIX) {
        return Err(Error::invalid("token", "", "needs TLS, because it would be sent in plain text otherwise"));
    }
    let invalid = || Error::invalid("token", "", "must be as it was given: printable characters without spaces");
    let token = token.trim_matches(|char: char| char.is_whitespace() || char == text_file::MARK);
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid());
    }
    let mut value: AsciiMetadataValue = format!("Bearer {token}").parse().map_err(|_| invalid())?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_token_is_refused_and_never_printed() {
        for invalid in ["", " ", "a b", "a\nb", "ä"] {
            let error = bearer(invalid, true).unwrap_err();
            assert!(
                matches!(&error, Error::InvalidArgument { field, value, .. } if field == "token" && value.is_empty())
            );
        }
        let value = bearer("\u{feff} mst_1 \r\n", true).unwrap();
        assert_eq!(value.to_str().unwrap(), "Bearer mst_1");
        assert!(!format!("{value:?}").contains("mst_1"));
    }
}
