//! The certificate authority behind `meshstore security`, which issues the certificates of nodes and clients.
//!
//! Keys are ECDSA on P-256. A certificate names one principal as a URI: `meshstore://node/1`, `meshstore://service/billing` or
//! `meshstore://person/ada`. The kinds are separate because services own collections and persons approve requests, and neither
//! may impersonate a node. Certificates of nodes are valid for their hosts, too, and for both ends of a connection. Those of clients
//! are valid for the client's end only, so no client can act as a node. The CA cannot sign other CAs.

use std::{net::IpAddr, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use meshstore_api::model::{Principal, pem::check_unencrypted};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use time::OffsetDateTime;
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use super::credentials::{SCHEME, certified};

/// Lifetime of a CA: ten years.
const CA_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);
/// Certificates are valid from this long before they are issued, for machines whose clocks are behind.
const BACKDATE: Duration = Duration::from_secs(60 * 60);

/// A certificate and its private key, in PEM.
pub struct Issued {
    /// The certificate.
    pub cert: String,
    /// The private key, which must be kept secret.
    pub key: String,
}

/// A certificate authority.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    der: CertificateDer<'static>,
    /// All CA certificates in the file that this CA was read from.
    trusted: Vec<CertificateDer<'static>>,
    until_ms: u64,
}

fn failed(error: &rcgen::Error) -> String {
    format!("the certificate cannot be created: {error}")
}

/// Not rcgen's default, P-384, which makes every handshake several times as expensive.
fn new_key() -> Result<KeyPair, String> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| failed(&error))
}

impl Authority {
    /// Creates a CA that is valid from now on. `name` is only shown to people. Also returns its certificate and its key,
    /// which must be kept safe: it can grant access to everything.
    pub fn found(name: &str, now_ms: u64) -> Result<(Self, Issued), String> {
        let mut params = params(&format!("meshstore authority of {name}"), now_ms, CA_LIFETIME, u64::MAX)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key()?;
        let cert = params.self_signed(&key).map_err(|error| failed(&error))?;
        let issued = Issued { cert: cert.pem(), key: key.serialize_pem() };
        let until_ms = certified(cert.der()).until_ms;
        Ok((
            Self {
                issuer: Issuer::new(params, key),
                der: cert.der().clone(),
                trusted: vec![cert.der().clone()],
                until_ms,
            },
            issued,
        ))
    }

    /// Opens the CA among those in `cert` that has this key. Errors: the files are not a certificate and key of a CA.
    pub fn open(cert: &str, key: &str) -> Result<Self, String> {
        check_unencrypted(key.as_bytes()).map_err(|rule| format!("the CA key {rule}"))?;
        let key = KeyPair::from_pem(key).map_err(|error| format!("the CA key cannot be used: {error}"))?;
        let trusted = CertificateDer::pem_slice_iter(cert.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| format!("the CA certificate is not PEM: {error}"))?;
        let public_key = key.subject_public_key_info();
        let matches_key = |der: &&CertificateDer<'_>| {
            parse_x509_certificate(der)
                .is_ok_and(|(_, parsed)| parsed.is_ca() && parsed.public_key().raw == public_key.as_slice())
        };
        let Some(der) = trusted.iter().find(matches_key).cloned() else {
            return Err("this is not a CA certificate, or the key does not belong to it".into());
        };
        let until_ms = certified(&der).until_ms;
        let issuer = Issuer::from_ca_cert_der(&der, key).map_err(|error| failed(&error))?;
        Ok(Self { issuer, der, trusted, until_ms })
    }

    /// Issues a certificate for a node that is reached at these hosts (names or IP addresses).
    pub fn node(&self, id: u64, hosts: &[String], now_ms: u64, lifetime: Duration) -> Result<Issued, String> {
        if hosts.is_empty() {
            return Err(format!("node {id} needs at least one host name or IP address"));
        }
        let mut params = self.params(&Principal::Node(id), now_ms, lifetime)?;
        for host in hosts {
            let name = match host.parse() {
                Ok(ip) => SanType::IpAddress(ip),
                Err(_) => SanType::DnsName(
                    host.as_str().try_into().map_err(|_| format!("\"{}\" is not a host", host.escape_debug()))?,
                ),
            };
            params.subject_alt_names.push(name);
        }
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(&params)
    }

    /// Issues a certificate for a service or a person.
    pub fn client(&self, principal: &Principal, now_ms: u64, lifetime: Duration) -> Result<Issued, String> {
        if !matches!(principal, Principal::Service(_) | Principal::Person(_)) {
            return Err(format!("{principal} is not a client"));
        }
        let mut params = self.params(principal, now_ms, lifetime)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(&params)
    }

    /// Issues a certificate for the principal and the hosts of an earlier one, which may have expired. Errors: no CA in
    /// this CA's file has signed the earlier certificate.
    pub fn renew(&self, cert: &str, now_ms: u64, lifetime: Duration) -> Result<Issued, String> {
        let der = CertificateDer::from_pem_slice(cert.as_bytes()).map_err(|_| "it is not a certificate in PEM")?;
        if !self.trusted.iter().any(|ca| is_signed_by(&der, ca)) {
            return Err("no trusted CA has signed it".into());
        }
        match certified(&der).name.parse().map_err(|_| "it names no principal")? {
            Principal::Node(id) => self.node(id, &hosts_of(&der), now_ms, lifetime),
            client => self.client(&client, now_ms, lifetime),
        }
    }

    /// Whether this CA has signed a certificate, which may have expired.
    pub fn has_signed(&self, cert: &str) -> bool {
        CertificateDer::from_pem_slice(cert.as_bytes()).is_ok_and(|der| is_signed_by(&der, &self.der))
    }

    /// This CA's own certificate, in PEM.
    pub fn certificate(&self) -> String {
        let lines: String = self.der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
        format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
    }

    fn params(&self, principal: &Principal, now_ms: u64, lifetime: Duration) -> Result<CertificateParams, String> {
        if self.until_ms <= now_ms {
            return Err("the CA has expired: create a new one".into());
        }
        let mut params = params(&principal.to_string(), now_ms, lifetime, self.until_ms)?;
        let name = format!("{SCHEME}{principal}");
        let name = name.try_into().map_err(|error: rcgen::Error| failed(&error))?;
        params.subject_alt_names = vec![SanType::URI(name)];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }

    fn sign(&self, params: &CertificateParams) -> Result<Issued, String> {
        let key = new_key()?;
        let cert = params.signed_by(&key, &self.issuer).map_err(|error| failed(&error))?;
        Ok(Issued { cert: cert.pem(), key: key.serialize_pem() })
    }
}

/// Whether a PEM file begins with a CA certificate.
pub fn is_authority(cert: &str) -> bool {
    let der = CertificateDer::from_pem_slice(cert.as_bytes());
    der.is_ok_and(|der| parse_x509_certificate(&der).is_ok_and(|(_, parsed)| parsed.is_ca()))
}

fn is_signed_by(cert: &[u8], ca: &[u8]) -> bool {
    let Ok((_, cert)) = parse_x509_certificate(cert) else { return false };
    let Ok((_, ca)) = parse_x509_certificate(ca) else { return false };
    let key = &ca.public_key().subject_public_key.data;
    let mut algorithms = meshstore_api::tls::provider().signature_verification_algorithms.all.iter();
    algorithms.any(|algorithm| {
        algorithm.verify_signature(key, cert.tbs_certificate.as_ref(), &cert.signature_value.data).is_ok()
    })
}

fn hosts_of(cert: &[u8]) -> Vec<String> {
    let Ok((_, parsed)) = parse_x509_certificate(cert) else { return Vec::new() };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return Vec::new() };
    let host = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(host) => Some(host.to_owned()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    };
    names.value.general_names.iter().filter_map(host).collect()
}

fn params(name: &str, now_ms: u64, lifetime: Duration, latest_ms: u64) -> Result<CertificateParams, String> {
    let to_date_time = |ms: u64| {
        let seconds = i64::try_from(ms / 1_000).ok();
        seconds
            .and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok())
            .ok_or_else(|| "the certificate would have an impossible date: check this machine's clock, and how long the certificate is to be valid".to_owned())
    };
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let mut params = CertificateParams::default();
    params.not_before = to_date_time(now_ms.saturating_sub(ms(BACKDATE)))?;
    params.not_after = to_date_time(now_ms.saturating_add(ms(lifetime)).min(latest_ms))?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_795_000_000_000;
    const DAY: Duration = Duration::from_secs(86_400);

    fn certified_of(issued: &Issued) -> crate::net::Certified {
        certified(&CertificateDer::from_pem_slice(issued.cert.as_bytes()).unwrap())
    }

    #[test]
    fn a_certificate_names_its_principal_and_does_not_outlive_its_ca() {
        let (_, files) = Authority::found("test", NOW).unwrap();
        let ca = Authority::open(&files.cert, &files.key).unwrap();
        let node = ca.node(7, &["node-7.example".into(), "10.0.0.7".into(), "::1".into()], NOW, DAY).unwrap();
        let certified = certified_of(&node);
        assert_eq!((certified.name.as_str(), certified.until_ms), ("node/7", NOW + 86_400_000));
        let ada = ca.client(&Principal::Person("ada".into()), NOW, 100 * 365 * DAY).unwrap();
        assert_eq!(certified_of(&ada).name, "person/ada");
        assert_eq!(certified_of(&ada).until_ms, certified_of(&files).until_ms, "not longer than the authority");
        assert_eq!(certified_of(&files).name, "");
    }

    #[test]
    fn keys_are_on_p256() {
        let (ca, files) = Authority::found("test", NOW).unwrap();
        let ada = ca.client(&Principal::Person("ada".into()), NOW, DAY).unwrap();
        for issued in [files, ada] {
            assert_eq!(KeyPair::from_pem(&issued.key).unwrap().algorithm(), &PKCS_ECDSA_P256_SHA256);
        }
    }

    #[test]
    fn invalid_certificate_requests_and_ca_files_are_refused() {
        let (ca, files) = Authority::found("test", NOW).unwrap();
        assert!(ca.node(1, &[], NOW, DAY).is_err());
        assert!(ca.node(1, &["ä".into()], NOW, DAY).is_err());
        assert!(ca.client(&Principal::Node(1), NOW, DAY).is_err());
        assert!(ca.client(&Principal::Anonymous, NOW, DAY).is_err());
        assert!(ca.client(&Principal::Person("ada".into()), NOW + 11 * 365 * 86_400_000, DAY).is_err());
        let ada = ca.client(&Principal::Person("ada".into()), NOW, DAY).unwrap();
        assert!(Authority::open(&files.cert, &ada.key).is_err(), "a key of another");
        assert!(Authority::open(&ada.cert, &ada.key).is_err(), "no authority");
        assert!(Authority::open("", &files.key).is_err() && Authority::open(&files.cert, "").is_err());
    }
}
