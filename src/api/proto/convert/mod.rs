//! Conversions between model values and wire messages: a file for each service, and here the basic types and mesh
//! storage. Plain conversions are lists of fields (`macros.rs`); those with logic are written out.
//!
//! Conversions to the wire cannot fail (`From`). Conversions from the wire can (`TryFrom`): an invalid request yields
//! `InvalidArgument`, which names the field, and an incomplete response yields `Unexpected`.
//!
//! The four keyed surfaces (state, node state, routes, configuration) have messages of the same shape with different names, so a
//! macro generates their conversions. An item is `(key, Stored<value>)`.

#[macro_use]
mod macros;

pub mod audit;
pub mod consensus_log;
pub mod documents;
mod engines;
mod history;
pub mod insight;
pub mod kv;
pub mod large;
pub mod lease;
mod mail;
mod mailbox;
pub mod migrations;
pub mod policy;
pub mod presence;
pub mod query;
pub mod registry;
pub mod topology;
mod transaction;
pub mod watch;

use std::time::Duration;

use bytes::Bytes;

pub use self::macros::list;
use self::macros::{optional, present};
use super::v1;
use crate::{
    Error, Result,
    model::{
        ReadMode, ReadStamp,
        kv::Namespace,
        mesh::{LargeContent, Message, MessageFilter, Page, PageRequest, Retention, Stored},
        session::Attempt,
    },
};

/// The response to a read: a header with the revision that was read, and the result.
pub trait ReadResponse {
    /// The result of the read.
    type Body;

    /// Builds the response.
    fn with_header(header: v1::ReadHeader, body: Self::Body) -> Self;
}

convert_struct!(LargeContent <=> LargeContent { size, chunks, crc32c });

impl From<Message> for v1::Message {
    fn from(Message { id, from, to, content, timestamp, large, envelope }: Message) -> Self {
        let envelope = (!envelope.is_empty()).then(|| Box::new(envelope.into()));
        Self { id, from, to, content, timestamp, large: optional::convert(large), envelope }
    }
}

impl From<v1::Message> for Message {
    fn from(v1::Message { id, from, to, content, timestamp, large, envelope }: v1::Message) -> Self {
        let envelope = envelope.map(|envelope| (*envelope).into()).unwrap_or_default();
        Self { id, from, to, content, timestamp, large: optional::convert(large), envelope }
    }
}

impl From<Attempt> for v1::Attempt {
    fn from(attempt: Attempt) -> Self {
        let Attempt { session, sequence, answered_below, attempt, request: _ } = attempt;
        Self { session, sequence, answered_below, attempt }
    }
}

impl TryFrom<v1::Attempt> for Attempt {
    type Error = Error;

    fn try_from(attempt: v1::Attempt) -> Result<Self> {
        let v1::Attempt { session, sequence, answered_below, attempt } = attempt;
        if session == 0 {
            return Err(Error::invalid("attempt.session", "0", "must be the id of an open session"));
        }
        if sequence == 0 {
            return Err(Error::invalid("attempt.sequence", "0", "must be at least 1"));
        }
        if answered_below > sequence {
            let rule = format!("must not be greater than the sequence, {sequence}");
            return Err(Error::invalid("attempt.answered_below", answered_below.to_string(), rule));
        }
        // A client that does not count its attempts sends 0, which is treated as the first.
        Ok(Self { session, sequence, answered_below, attempt: attempt.max(1), request: None })
    }
}

impl From<ReadMode> for v1::ReadOptions {
    fn from(mode: ReadMode) -> Self {
        use v1::read_options::Mode;
        let mode = match mode {
            ReadMode::Linearizable => Mode::Linearizable(true),
            ReadMode::AtLeast(revision) => Mode::AtLeastRevision(revision),
            ReadMode::Stale(age) => Mode::StaleMaxAgeMs(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        };
        Self { mode: Some(mode), ..Self::default() }
    }
}

impl From<Option<v1::ReadOptions>> for ReadMode {
    fn from(options: Option<v1::ReadOptions>) -> Self {
        use v1::read_options::Mode;
        match options.and_then(|options| options.mode) {
            None | Some(Mode::Linearizable(_)) => Self::Linearizable,
            Some(Mode::AtLeastRevision(revision)) => Self::AtLeast(revision),
            Some(Mode::StaleMaxAgeMs(age_ms)) => Self::Stale(Duration::from_millis(age_ms)),
        }
    }
}

/// The header of a response to a read.
pub fn read_header(stamp: ReadStamp, node_id: u64) -> v1::ReadHeader {
    v1::ReadHeader { revision: stamp.revision, age_ms: stamp.age_ms, node_id, ended_early: false }
}

impl From<v1::ReadHeader> for ReadStamp {
    fn from(header: v1::ReadHeader) -> Self {
        Self { revision: header.revision, age_ms: header.age_ms }
    }
}

/// The timestamps, revisions and version of a stored value.
pub fn version_of<T>(stored: &Stored<T>) -> v1::Version {
    v1::Version {
        created_at_ms: stored.created_at_ms,
        updated_at_ms: stored.updated_at_ms,
        create_revision: stored.create_revision,
        mod_revision: stored.mod_revision,
        version: stored.version,
    }
}

/// Combines a value with its timestamps, revisions and version. Errors: `Unexpected` if the response lacks them.
pub fn stored<T>(value: T, version: Option<v1::Version>) -> Result<Stored<T>> {
    let version = expected("version", version)?;
    Ok(Stored {
        value,
        created_at_ms: version.created_at_ms,
        updated_at_ms: version.updated_at_ms,
        create_revision: version.create_revision,
        mod_revision: version.mod_revision,
        version: version.version,
    })
}

/// A field that every server sends. Errors: `Unexpected` if it is missing.
pub fn expected<T>(field: &str, part: Option<T>) -> Result<T> {
    part.ok_or_else(|| Error::Unexpected(format!("the response has no {field}")))
}

/// A required field of a request. Errors: `InvalidArgument` if it is missing.
pub fn required<T>(field: &str, part: Option<T>) -> Result<T> {
    part.ok_or_else(|| Error::invalid(field, "", "is required"))
}

impl From<PageRequest> for v1::PageRequest {
    fn from(page: PageRequest) -> Self {
        Self { limit: page.limit, cursor: page.cursor }
    }
}

impl From<Option<v1::PageRequest>> for PageRequest {
    fn from(page: Option<v1::PageRequest>) -> Self {
        let v1::PageRequest { limit, cursor } = page.unwrap_or_default();
        Self { limit, cursor }
    }
}

/// The request for one page of messages.
pub fn list_messages_request(mode: ReadMode, filter: MessageFilter, page: PageRequest) -> v1::ListMessagesRequest {
    let MessageFilter { from, to, since, until } = filter;
    v1::ListMessagesRequest { read: Some(mode.into()), from, to, since, until, page: Some(page.into()) }
}

impl From<&v1::ListMessagesRequest> for MessageFilter {
    fn from(request: &v1::ListMessagesRequest) -> Self {
        let v1::ListMessagesRequest { from, to, since, until, .. } = request;
        Self { from: from.clone(), to: to.clone(), since: *since, until: *until }
    }
}

/// Converts a list item, which has no header of its own.
impl From<Stored<Message>> for v1::GetMessageResponse {
    fn from(stored: Stored<Message>) -> Self {
        let version = Some(version_of(&stored));
        Self { header: None, message: Some(stored.value.into()), version }
    }
}

read_response!(GetMessageResponse, Stored<Message>, |stored| Self { ..stored.into() });

impl TryFrom<v1::GetMessageResponse> for Stored<Message> {
    type Error = Error;

    fn try_from(response: v1::GetMessageResponse) -> Result<Self> {
        stored(expected("message", response.message)?.into(), response.version)
    }
}

/// Lets generic code treat a conversion that cannot fail like one that can.
impl From<!> for Error {
    fn from(never: !) -> Self {
        match never {}
    }
}

/// Converts the parts of a list response. A missing header is reported before a malformed item.
fn decode_page<W, T: TryFrom<W, Error: Into<Error>>>(
    header: Option<v1::ReadHeader>,
    items: Vec<W>,
    next_cursor: String,
) -> Result<Page<T>> {
    let revision = expected("header", header)?.revision;
    Ok(Page { items: list::try_convert("items", items)?, next_cursor, revision })
}

/// Converts the parts of a list response. A malformed item is reported before a missing header.
fn decode_page_items_first<W, T: TryFrom<W, Error: Into<Error>>>(
    header: Option<v1::ReadHeader>,
    items: Vec<W>,
    next_cursor: String,
) -> Result<Page<T>> {
    let items = list::try_convert("items", items)?;
    Ok(Page { items, next_cursor, revision: expected("header", header)?.revision })
}

/// A stored value with its key: the result of a get, and the item of a list.
type Keyed<T> = (String, Stored<T>);

/// Conversions between the response to a get and a `Keyed<$type>`.
macro_rules! convert_keyed {
    ($response:ident, $key:ident, $value:ident, $type:ty) => {
        /// Converts a list item, which has no header of its own.
        impl From<Keyed<$type>> for v1::$response {
            fn from(($key, stored): Keyed<$type>) -> Self {
                let version = Some(version_of(&stored));
                Self { header: None, $key, $value: stored.value, version }
            }
        }

        read_response!($response, Keyed<$type>, |item| Self { ..item.into() });

        impl TryFrom<v1::$response> for Keyed<$type> {
            type Error = Error;

            fn try_from(response: v1::$response) -> Result<Self> {
                Ok((response.$key, stored(response.$value, response.version)?))
            }
        }
    };
}

convert_keyed!(GetStateResponse, key, value, Bytes);
convert_keyed!(GetNodeStateResponse, node_id, state_json, String);
convert_keyed!(GetRouteResponse, destination, route_json, String);
convert_keyed!(GetConfigResponse, key, value_json, String);
convert_page!(ListMessagesResponse, messages, Stored<Message>);
convert_page!(ListStateResponse, values, Keyed<Bytes>);
convert_page!(ListNodeStatesResponse, node_states, Keyed<String>);
convert_page!(ListRoutesResponse, routes, Keyed<String>);
convert_page!(ListConfigKeysResponse, keys, String);
convert_page!(ListRetentionResponse, rules, Keyed<Retention>);
convert_page!(StorageListResponse, keys, String);
convert_page!(ListNamespacesResponse, namespaces, Namespace);

convert_struct!(Retention <=> Retention { max_age_ms, max_count });

/// Converts a list item, which has no header of its own.
impl From<Keyed<Retention>> for v1::GetRetentionResponse {
    fn from((mailbox, stored): Keyed<Retention>) -> Self {
        let version = Some(version_of(&stored));
        Self { header: None, mailbox, retention: Some(stored.value.into()), version }
    }
}

read_response!(GetRetentionResponse, Keyed<Retention>, |item| Self { ..item.into() });

impl TryFrom<v1::GetRetentionResponse> for Keyed<Retention> {
    type Error = Error;

    fn try_from(response: v1::GetRetentionResponse) -> Result<Self> {
        Ok((response.mailbox, stored(expected("retention", response.retention)?.into(), response.version)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some<T>(value: T) -> Stored<T> {
        Stored { value, created_at_ms: 1, updated_at_ms: 2, create_revision: 3, mod_revision: 4, version: 5 }
    }

    const HEADER: v1::ReadHeader = v1::ReadHeader { revision: 9, age_ms: 8, node_id: 7, ended_early: false };

    #[test]
    fn responses_round_trip() {
        let message = Message {
            id: "i".into(),
            from: "f".into(),
            to: "t".into(),
            content: "c".into(),
            timestamp: -1,
            ..Message::default()
        };
        let page = Page { items: vec![some(message.clone())], next_cursor: "next".into(), revision: 9 };
        let wire = v1::ListMessagesResponse::with_header(HEADER, page.clone());
        assert_eq!(Page::try_from(wire), Ok(page));
        let wire = v1::GetMessageResponse::with_header(HEADER, some(message.clone()));
        assert_eq!(wire.header, Some(HEADER));
        assert_eq!(Stored::try_from(wire), Ok(some(message)));

        let route = ("here".to_owned(), some("{}".to_owned()));
        let page = Page { items: vec![route.clone()], next_cursor: String::new(), revision: 9 };
        assert_eq!(Page::try_from(v1::ListRoutesResponse::with_header(HEADER, page.clone())), Ok(page));
        assert_eq!(
            <(String, Stored<String>)>::try_from(v1::GetRouteResponse::with_header(HEADER, route.clone())),
            Ok(route)
        );

        let page = Page { items: vec!["a".to_owned()], next_cursor: String::new(), revision: 9 };
        assert_eq!(Page::try_from(v1::ListConfigKeysResponse::with_header(HEADER, page.clone())), Ok(page));
    }

    #[test]
    fn requests_round_trip() {
        let filter = MessageFilter { from: Some("f".into()), to: None, since: Some(-5), until: None };
        let page = PageRequest { limit: 3, cursor: "c".into() };
        let wire = list_messages_request(ReadMode::AtLeast(4), filter.clone(), page.clone());
        assert_eq!(MessageFilter::from(&wire), filter);
        assert_eq!(PageRequest::from(wire.page), page);
        for mode in [ReadMode::Linearizable, ReadMode::AtLeast(4), ReadMode::Stale(Duration::from_millis(250))] {
            assert_eq!(ReadMode::from(Some(v1::ReadOptions::from(mode))), mode);
        }
        assert_eq!(ReadMode::from(None), ReadMode::Linearizable);
        assert_eq!(ReadMode::from(Some(v1::ReadOptions::default())), ReadMode::Linearizable);
    }

    #[test]
    fn an_attempt_needs_a_valid_session_and_sequence() {
        let attempt = Attempt { session: 1, sequence: 2, answered_below: 2, attempt: 3, request: None };
        assert_eq!(Attempt::try_from(v1::Attempt::from(attempt)), Ok(attempt));
        let uncounted = v1::Attempt { attempt: 0, ..attempt.into() };
        assert_eq!(Attempt::try_from(uncounted).map(|attempt| attempt.attempt), Ok(1));
        for (invalid, field) in [
            (v1::Attempt { session: 0, ..attempt.into() }, "attempt.session"),
            (v1::Attempt { sequence: 0, answered_below: 0, ..attempt.into() }, "attempt.sequence"),
            (v1::Attempt { answered_below: 3, ..attempt.into() }, "attempt.answered_below"),
        ] {
            let Err(Error::InvalidArgument { field: reported_field, .. }) = Attempt::try_from(invalid) else {
                panic!("{invalid:?}")
            };
            assert_eq!(reported_field, field);
        }
    }

    #[test]
    fn a_response_with_missing_fields_is_unexpected() {
        let response = Stored::<Message>::try_from(v1::GetMessageResponse::default());
        assert!(matches!(response, Err(Error::Unexpected(_))));
        let response = <(String, Stored<Bytes>)>::try_from(v1::GetStateResponse::default());
        assert!(matches!(response, Err(Error::Unexpected(_))));
        let response = Page::<String>::try_from(v1::ListConfigKeysResponse::default());
        assert!(matches!(response, Err(Error::Unexpected(_))));
    }
}
