//! Conversions of leases, locks and fences.

use prost::Message;
use tonic::metadata::{BinaryMetadataValue, MetadataMap, MetadataValue};

use super::{
    expected, list, stored,
    v1::{self, attached_key},
    version_of,
};
use crate::{
    Error, Result, limits,
    model::{
        lease::{AttachedKey, Fence, Holder, Lease, Renewals},
        mesh::Stored,
    },
};

/// The metadata key of a fence. It does not begin with `x-meshstore-`, because such headers are removed when a call is forwarded.
pub const FENCE: &str = "meshstore-fence-bin";

/// Encodes a fence as metadata.
pub fn fence_header(fence: &Fence) -> BinaryMetadataValue {
    let Fence { lock, token } = fence.clone();
    MetadataValue::from_bytes(&v1::Fence { lock, token }.encode_to_vec())
}

/// The fence of a call, if it has one. Errors: `InvalidArgument` if it is malformed.
pub fn fence(metadata: &MetadataMap) -> Result<Option<Fence>> {
    let mut headers = metadata.get_all_bin(FENCE).iter();
    let Some(header) = headers.next() else { return Ok(None) };
    if headers.next().is_some() {
        return Err(Error::invalid("fence", "", "must be given only once: a call can depend on only one lock"));
    }
    let malformed = || Error::invalid("fence", "", "must be a message of meshstore.v1.Fence");
    let bytes = header.to_bytes().map_err(|_| malformed())?;
    let v1::Fence { lock, token } = v1::Fence::decode(bytes).map_err(|_| malformed())?;
    if lock.is_empty() || lock.len() > limits::ID_BYTES {
        let rule = format!("must be the name of a lock, from 1 to {} bytes long", limits::ID_BYTES);
        return Err(Error::invalid("fence.lock", lock, rule));
    }
    if token == 0 {
        return Err(Error::invalid("fence.token", "0", "must be the fencing token with which the lock was taken"));
    }
    Ok(Some(Fence { lock, token }))
}

impl From<Lease> for v1::LeaseInfo {
    fn from(lease: Lease) -> Self {
        let Lease { id, ttl_ms, remaining_ms, principal, create_revision, mod_revision, version, .. } = lease;
        let created_at_ms = lease.granted_at_ms;
        let updated_at_ms = lease.kept_at_ms;
        let version =
            version_of(&Stored { value: (), created_at_ms, updated_at_ms, create_revision, mod_revision, version });
        Self { id, ttl_ms, remaining_ms, principal, version: Some(version) }
    }
}

impl TryFrom<v1::LeaseInfo> for Lease {
    type Error = Error;

    fn try_from(wire: v1::LeaseInfo) -> Result<Self> {
        let v1::LeaseInfo { id, ttl_ms, remaining_ms, principal, version } = wire;
        let Stored { created_at_ms, updated_at_ms, create_revision, mod_revision, version, .. } = stored((), version)?;
        Ok(Self {
            id,
            ttl_ms,
            remaining_ms,
            principal,
            granted_at_ms: created_at_ms,
            kept_at_ms: updated_at_ms,
            create_revision,
            mod_revision,
            version,
        })
    }
}

impl From<AttachedKey> for v1::AttachedKey {
    fn from(key: AttachedKey) -> Self {
        use attached_key::Key as Wire;
        let key = match key {
            AttachedKey::Record(record) => Wire::Record(record.into()),
            AttachedKey::Value { namespace, key } => Wire::Value(v1::NamespacedKey { namespace, key }),
            AttachedKey::Lock(name) => Wire::Lock(name),
            AttachedKey::WaitsFor(name) => Wire::WaitsFor(name),
        };
        Self { key: Some(key) }
    }
}

impl TryFrom<v1::AttachedKey> for AttachedKey {
    type Error = Error;

    fn try_from(wire: v1::AttachedKey) -> Result<Self> {
        use attached_key::Key as Wire;
        Ok(match expected("key", wire.key)? {
            Wire::Record(record) => {
                let unknown = |_| Error::Unexpected("a record has a kind that this client does not know".into());
                Self::Record(super::transaction::record("record".into(), Some(record)).map_err(unknown)?)
            }
            Wire::Value(v1::NamespacedKey { namespace, key }) => Self::Value { namespace, key },
            Wire::Lock(name) => Self::Lock(name),
            Wire::WaitsFor(name) => Self::WaitsFor(name),
        })
    }
}

read_response!(ShowLeaseResponse, (Lease, Vec<AttachedKey>), |(lease, keys)| Self {
    lease: Some(lease.into()),
    keys: list::convert(keys)
});

impl TryFrom<v1::ShowLeaseResponse> for (Lease, Vec<AttachedKey>) {
    type Error = Error;

    fn try_from(response: v1::ShowLeaseResponse) -> Result<Self> {
        let keys = response.keys.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        Ok((expected("lease", response.lease)?.try_into()?, keys))
    }
}

convert_page!(ListLeasesResponse, leases, Lease);

impl From<Renewals> for v1::KeepAliveResponse {
    fn from(Renewals { kept, missing }: Renewals) -> Self {
        let kept = kept.into_iter().map(|(id, ttl_ms)| v1::KeptLease { id, ttl_ms }).collect();
        Self { kept, missing, ..Self::default() }
    }
}

impl From<v1::KeepAliveResponse> for Renewals {
    fn from(response: v1::KeepAliveResponse) -> Self {
        let v1::KeepAliveResponse { kept, missing, .. } = response;
        Self { kept: kept.into_iter().map(|v1::KeptLease { id, ttl_ms }| (id, ttl_ms)).collect(), missing }
    }
}

convert_struct!(Holder <=> LockHolder { token, lease, principal, value, since_ms });
read_response!(ShowLockResponse, (Option<Holder>, u64), |(holder, waiting)| Self {
    holder: holder.map(Into::into),
    waiting
});

impl From<v1::ShowLockResponse> for (Option<Holder>, u64) {
    fn from(response: v1::ShowLockResponse) -> Self {
        let v1::ShowLockResponse { header: _, holder, waiting } = response;
        (holder.map(Into::into), waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(fence: v1::Fence) -> Result<Option<Fence>> {
        let mut metadata = MetadataMap::new();
        metadata.insert_bin(FENCE, MetadataValue::from_bytes(&fence.encode_to_vec()));
        super::fence(&metadata)
    }

    #[test]
    fn a_fence_round_trips_or_is_refused() {
        let fence = Fence { lock: "a:b é".into(), token: u64::MAX };
        let mut metadata = MetadataMap::new();
        assert_eq!(super::fence(&metadata), Ok(None));
        metadata.insert_bin(FENCE, fence_header(&fence));
        assert_eq!(super::fence(&metadata), Ok(Some(fence)));
        let field = |result| match result {
            Err(Error::InvalidArgument { field, .. }) => field,
            other => panic!("{other:?}"),
        };
        assert_eq!(field(round_trip(v1::Fence { lock: String::new(), token: 1 })), "fence.lock");
        assert_eq!(field(round_trip(v1::Fence { lock: "n".repeat(256), token: 1 })), "fence.lock");
        assert_eq!(field(round_trip(v1::Fence { lock: "n".into(), token: 0 })), "fence.token");
        metadata.insert_bin(FENCE, MetadataValue::from_bytes(&[0xFF; 5]));
        assert_eq!(field(super::fence(&metadata)), "fence");
    }
}
