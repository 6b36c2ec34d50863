//! The CA of a SPIFFE trust domain, for tests.

use std::{
    fs,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, SanType,
};

pub const HOUR: Duration = Duration::from_secs(3_600);

pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, in PEM.
pub struct Svid {
    pub cert: String,
    pub key: String,
}

pub fn uri(text: &str) -> SanType {
    SanType::URI(text.try_into().unwrap())
}

fn valid_for(lifetime: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = (UNIX_EPOCH + UNIX_EPOCH.elapsed().unwrap()).into();
    params.not_after = params.not_before + lifetime;
    params
}

impl Authority {
    /// A CA without a SPIFFE ID, like an upstream CA.
    pub fn new(name: &str) -> Self {
        Self::with(name, |_| {})
    }

    /// A CA whose SPIFFE ID names its trust domain.
    pub fn of_domain(name: &str) -> Self {
        Self::with(name, |params| params.subject_alt_names = vec![uri(&format!("spiffe://{name}"))])
    }

    pub fn with(name: &str, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = valid_for(24 * HOUR);
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        change(&mut params);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub fn bundle(&self) -> String {
        self.0.pem()
    }

    /// An SVID that is valid for an hour, without a host name.
    pub fn svid(&self, id: &str) -> Svid {
        self.svid_with(id, |_| {})
    }

    pub fn svid_with(&self, id: &str, change: impl FnOnce(&mut CertificateParams)) -> Svid {
        let mut params = valid_for(HOUR);
        params.subject_alt_names = vec![uri(id)];
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        Svid { cert: params.signed_by(&key, &self.0).unwrap().pem(), key: key.serialize_pem() }
    }
}

impl Svid {
    /// Writes `NAME.crt`, and then `NAME.key`.
    pub fn write(&self, directory: &Path, name: &str) {
        fs::write(directory.join(format!("{name}.crt")), &self.cert).unwrap();
        fs::write(directory.join(format!("{name}.key")), &self.key).unwrap();
    }
}
