//! Conversions of the audit trail.

use super::{ReadResponse, expected, list, v1};
use crate::{
    Error, Result,
    model::{
        audit::{AuditFilter, AuditVerification, Audited, Entry, Flaw, Outcome},
        mesh::PageRequest,
    },
};

convert_struct!(Flaw <=> AuditFlaw { record, what });
convert_enum!(Outcome <=> v1::AuditOutcome { Done, Denied, Failed });

/// Decodes the outcome filter of a request; `None` matches any outcome.
fn outcome(wire: i32) -> Result<Option<Outcome>> {
    let unknown = || Error::invalid("outcome", wire.to_string(), "must be DONE, DENIED or FAILED, or left out");
    (wire != 0).then(|| Outcome::from_wire(wire).ok_or_else(unknown)).transpose()
}

impl From<Audited> for v1::AuditedOperation {
    fn from(Audited { recorded, ordinal, part, entry }: Audited) -> Self {
        let request = entry.request_id();
        let Entry { at_ms, service, principal, operation, collection, filter, .. } = entry;
        let Entry { count, allowed_by, revision, outcome, .. } = entry;
        let outcome = v1::AuditOutcome::from(outcome).into();
        Self {
            recorded,
            ordinal,
            part,
            at_ms,
            service,
            principal,
            operation,
            collection,
            filter,
            count,
            allowed_by,
            request,
            revision,
            outcome,
        }
    }
}

impl TryFrom<v1::AuditedOperation> for Audited {
    type Error = Error;

    fn try_from(wire: v1::AuditedOperation) -> Result<Self> {
        let v1::AuditedOperation { recorded, ordinal, part, at_ms, service, principal, operation, .. } = wire;
        let v1::AuditedOperation { collection, filter, count, allowed_by, request, revision, .. } = wire;
        let request = u128::from_str_radix(&request, 16).unwrap_or_default();
        let outcome = expected("outcome", Outcome::from_wire(wire.outcome))?;
        let entry = Entry {
            at_ms,
            service,
            principal,
            operation,
            collection,
            filter,
            count,
            allowed_by,
            request,
            revision,
            outcome,
        };
        Ok(Self { recorded, ordinal, part, entry })
    }
}

impl v1::ListAuditRequest {
    /// Creates the request from a filter.
    pub fn new(filter: AuditFilter, page: PageRequest, last_first: bool) -> Self {
        let AuditFilter { since_ms, until_ms, service, principal, collection, operation, outcome } = filter;
        let outcome = outcome.map_or(0, |outcome| v1::AuditOutcome::from(outcome).into());
        let page = Some(page.into());
        let read = None;
        Self { read, since_ms, until_ms, service, collection, operation, outcome, page, principal, last_first }
    }

    /// The filter of the request. Errors: `InvalidArgument`.
    pub fn filter(self) -> Result<AuditFilter> {
        let Self { since_ms, until_ms, service, principal, collection, operation, outcome: wire, .. } = self;
        Ok(AuditFilter { since_ms, until_ms, service, principal, collection, operation, outcome: outcome(wire)? })
    }
}

convert_page!(ListAuditResponse, operations, Audited, decode_page_items_first);

impl ReadResponse for v1::VerifyAuditResponse {
    type Body = AuditVerification;

    fn with_header(header: v1::ReadHeader, verification: AuditVerification) -> Self {
        let AuditVerification { seals, operations, dropped, flaws, unsealed, last_seal, known, next_cursor, .. } =
            verification;
        let flaws = list::convert(flaws);
        let header = Some(header);
        Self { header, seals, operations, dropped, flaws, unsealed, last_seal, known, next_cursor }
    }
}

impl TryFrom<v1::VerifyAuditResponse> for AuditVerification {
    type Error = Error;

    fn try_from(response: v1::VerifyAuditResponse) -> Result<Self> {
        let v1::VerifyAuditResponse { header, seals, operations, dropped, flaws, .. } = response;
        let v1::VerifyAuditResponse { unsealed, last_seal, known, next_cursor, .. } = response;
        let flaws = list::convert(flaws);
        let revision = expected("header", header)?.revision;
        Ok(Self { seals, operations, dropped, flaws, unsealed, last_seal, known, next_cursor, revision })
    }
}
