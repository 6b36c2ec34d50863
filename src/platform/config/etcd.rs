//! The table `[etcd]`: settings of etcd's API.

use meshstore_api::{limits, model::service::is_dns_label};
use serde::Deserialize;
use toml::Spanned;

use super::{Invalid, file::Source};

const YEAR_S: u64 = 365 * 86_400;
/// Max length of the DNS zone. It leaves enough of a domain name's length for the labels of mesh, service and node.
const DNS_ZONE_BYTES: usize = 90;

/// Settings of etcd's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Etcd {
    /// The maximum size of a request, in bytes.
    pub request_bytes: usize,
    /// The lifetime of a login token, in milliseconds; if `None`, it is valid until the password changes.
    pub token_ttl_ms: Option<u64>,
}

impl Default for Etcd {
    fn default() -> Self {
        Self { request_bytes: limits::ETCD_REQUEST_BYTES, token_ttl_ms: None }
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EtcdTable {
    request_kib: Option<Spanned<u64>>,
    token_ttl_s: Option<Spanned<u64>>,
    dns_zone: Option<Spanned<String>>,
}

pub(super) fn read(source: &Source<'_>, table: &EtcdTable) -> Result<Etcd, Invalid> {
    let default_kib = limits::ETCD_REQUEST_BYTES as u64 >> 10;
    let max_kib = limits::ETCD_REQUEST_MAX_BYTES as u64 >> 10;
    let request_kib = source.number("request_kib", table.request_kib.as_ref(), default_kib, 1..max_kib + 1)?;
    let token_ttl_s = source.number("token_ttl_s", table.token_ttl_s.as_ref(), 0, 0..YEAR_S + 1)?;
    Ok(Etcd {
        request_bytes: usize::try_from(request_kib << 10).unwrap_or(usize::MAX),
        token_ttl_ms: (token_ttl_s > 0).then_some(token_ttl_s * 1_000),
    })
}

/// The zone in lower case, without a final dot.
pub(super) fn dns_zone(source: &Source<'_>, table: &EtcdTable) -> Result<Option<String>, Invalid> {
    let Some(setting) = &table.dns_zone else { return Ok(None) };
    let zone = setting.get_ref().strip_suffix('.').unwrap_or(setting.get_ref()).to_ascii_lowercase();
    if zone.len() > DNS_ZONE_BYTES || !zone.split('.').all(is_dns_label) {
        let rule =
            format!("dns_zone must be a domain name of at most {DNS_ZONE_BYTES} characters, such as \"mesh.internal\"");
        return Err(source.invalid(&setting.span(), rule));
    }
    Ok(Some(zone))
}
