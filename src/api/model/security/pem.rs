//! Detects PEM private keys that are encrypted with a passphrase.
//!
//! The parsers skip a key with a passphrase, or fail on its content, and would report that the file has no key.

/// Marks of a key with a passphrase: in PKCS #8, and in OpenSSL's older format.
const ENCRYPTED: [&str; 2] = ["-----BEGIN ENCRYPTED PRIVATE KEY-----", "Proc-Type: 4,ENCRYPTED"];

/// Checks a private key before it is parsed.
///
/// Errors: the key has a passphrase. The text completes a sentence that begins with "the key".
pub fn check_unencrypted(key: &[u8]) -> Result<(), &'static str> {
    let text = String::from_utf8_lossy(key);
    if ENCRYPTED.iter().any(|mark| text.contains(mark)) {
        return Err(
            "is encrypted with a passphrase, which meshstore does not ask for: decrypt it with `openssl pkey -in FILE`",
        );
    }
    Ok(())
}
