//! Conversions of the audit trail.

use super::{expected, query::fields, v1};
use crate::{
    Error, Result,
    model::{
        audit::{AuditFilter, Audited, Entry, Flaw, Outcome, Verified},
        mesh::{Page, PageRequest},
    },
};

impl From<Outcome> for v1::AuditOutcome {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Done => Self::Done,
            Outcome::Denied => Self::Denied,
            Outcome::Failed => Self::Failed,
        }
    }
}

/// The outcome by which a client filters; `None` for any.
fn outcome(sent: i32) -> Result<Option<Outcome>> {
    match v1::AuditOutcome::try_from(sent) {
        Ok(v1::AuditOutcome::Unspecified) => Ok(None),
        Ok(v1::AuditOutcome::Done) => Ok(Some(Outcome::Done)),
        Ok(v1::AuditOutcome::Denied) => Ok(Some(Outcome::Denied)),
        Ok(v1::AuditOutcome::Failed) => Ok(Some(Outcome::Failed)),
        Err(_) => Err(Error::invalid("outcome", sent.to_string(), "must be DONE, DENIED or FAILED, or left out")),
    }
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

    fn try_from(sent: v1::AuditedOperation) -> Result<Self> {
        let v1::AuditedOperation { recorded, ordinal, part, at_ms, service, principal, operation, .. } = sent;
        let v1::AuditedOperation { collection, filter, count, allowed_by, request, revision, .. } = sent;
        let request = u128::from_str_radix(&request, 16).unwrap_or_default();
        let outcome = expected("outcome", outcome(sent.outcome).ok().flatten())?;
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
    pub fn of(filter: AuditFilter, (page, last_first): (PageRequest, bool)) -> Self {
        let AuditFilter { since_ms, until_ms, service, principal, collection, operation, outcome } = filter;
        let outcome = outcome.map_or(0, |outcome| v1::AuditOutcome::from(outcome).into());
        let page = Some(page.into());
        let read = None;
        Self { read, since_ms, until_ms, service, collection, operation, outcome, page, principal, last_first }
    }

    /// The filter of the request. Errors: `InvalidArgument`.
    pub fn filter(self) -> Result<AuditFilter> {
        let Self { since_ms, until_ms, service, principal, collection, operation, outcome: sent, .. } = self;
        Ok(AuditFilter { since_ms, until_ms, service, principal, collection, operation, outcome: outcome(sent)? })
    }
}

impl From<(v1::ReadHeader, Page<Audited>)> for v1::ListAuditResponse {
    fn from((header, page): (v1::ReadHeader, Page<Audited>)) -> Self {
        let Page { items, next_cursor, .. } = page;
        Self { header: Some(header), operations: fields(items), next_cursor }
    }
}

impl TryFrom<v1::ListAuditResponse> for Page<Audited> {
    type Error = Error;

    fn try_from(answer: v1::ListAuditResponse) -> Result<Self> {
        let v1::ListAuditResponse { header, operations, next_cursor } = answer;
        let items = operations.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
        Ok(Self { items, next_cursor, revision: expected("header", header)?.revision })
    }
}

impl From<(v1::ReadHeader, Verified)> for v1::VerifyAuditResponse {
    fn from((header, verified): (v1::ReadHeader, Verified)) -> Self {
        let Verified { seals, operations, dropped, flaws, unsealed, last_seal, known, next_cursor, .. } = verified;
        let flaws = flaws.into_iter().map(|Flaw { record, what }| v1::AuditFlaw { record, what }).collect();
        let header = Some(header);
        Self { header, seals, operations, dropped, flaws, unsealed, last_seal, known, next_cursor }
    }
}

impl TryFrom<v1::VerifyAuditResponse> for Verified {
    type Error = Error;

    fn try_from(answer: v1::VerifyAuditResponse) -> Result<Self> {
        let v1::VerifyAuditResponse { header, seals, operations, dropped, flaws, .. } = answer;
        let v1::VerifyAuditResponse { unsealed, last_seal, known, next_cursor, .. } = answer;
        let flaws = flaws.into_iter().map(|v1::AuditFlaw { record, what }| Flaw { record, what }).collect();
        let revision = expected("header", header)?.revision;
        Ok(Self { seals, operations, dropped, flaws, unsealed, last_seal, known, next_cursor, revision })
    }
}
