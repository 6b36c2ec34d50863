//! Replaces the names of mesh nodes in a request with their addresses, before its permissions are checked. So a grant always means
//! the same mailbox, whatever the nodes are called.
//!
//! The receivers of sent mail are not resolved here, but in the transaction that sends it: they need no permission, and they depend
//! on the sender's mesh.

use meshstore_api::{
    Error, Result,
    error::Cause,
    model::ReadMode,
    proto::v1::{self, change::Change, watch_request::What},
};
use meshstore_core::View;
use meshstore_domain::topology::owners;
use meshstore_node::Node;
use tokio::time::Instant;

/// A text in a request that may name a node.
pub(crate) enum Name<'r> {
    Node(&'r mut String),
    /// If a plain mailbox with exactly this name has messages, the text means that one, which could not be emptied otherwise.
    Mailbox(&'r mut String),
}

/// A request with names.
pub(crate) trait Addressed {
    fn names(&mut self) -> Vec<Name<'_>>;
}

/// What the names of mailboxes in a read have been resolved to, as pairs of text and address.
#[derive(Default)]
pub(crate) struct Resolved(Vec<(String, Option<String>)>);

fn mailbox_for(view: &View, text: &str) -> Result<Option<String>> {
    match owners::address_for(view, text)? {
        Some(_) if view.queue_lengths(text.as_bytes())?.total() > 0 => Ok(None),
        address => Ok(address),
    }
}

/// Resolves names on the local state. For a write, that has every change that was acknowledged before.
pub(crate) async fn resolve(node: &Node, names: Vec<Name<'_>>, is_write: bool, deadline: Instant) -> Result<Resolved> {
    let mut resolved = Resolved::default();
    if names.is_empty() {
        return Ok(resolved);
    }
    let view = match is_write && !node.is_current() {
        true => Box::pin(node.read(ReadMode::Linearizable, None, deadline)).await?.0,
        false => node.local_view_until(deadline)?,
    };
    for name in names {
        let (address, text) = match name {
            Name::Node(text) => (owners::address_for(&view, text)?, text),
            Name::Mailbox(text) => {
                let address = mailbox_for(&view, text)?;
                resolved.0.extend((!is_write).then(|| (text.clone(), address.clone())));
                (address, text)
            }
        };
        if let Some(address) = address {
            *text = address;
        }
    }
    Ok(resolved)
}

impl Resolved {
    /// Checks that the names mean the same in the view that is read, which may be newer. Errors: `Unavailable`, so that the client
    /// repeats the call.
    pub(crate) fn check(&self, view: &View) -> Result<()> {
        for (text, address) in &self.0 {
            if mailbox_for(view, text)? != *address {
                return Err(Error::unavailable(Cause::Other, "a node has just been renamed; try again"));
            }
        }
        Ok(())
    }
}

macro_rules! addressed {
    (|$request:ident| $names:expr; $($name:ident)*) => {$(
        impl Addressed for v1::$name {
            fn names(&mut self) -> Vec<Name<'_>> {
                let $request = self;
                $names.into_iter().collect()
            }
        }
    )*};
}

fn origin(envelope: Option<&mut v1::Envelope>) -> Option<Name<'_>> {
    envelope.map(|envelope| Name::Node(&mut envelope.origin))
}

/// The names in a message that is sent.
pub(crate) fn sent(message: &mut v1::Message) -> impl Iterator<Item = Name<'_>> {
    [Name::Node(&mut message.from)].into_iter().chain(origin(message.envelope.as_deref_mut()))
}

/// The names in a message that is stored as it is.
pub(crate) fn stored(message: &mut v1::Message) -> impl Iterator<Item = Name<'_>> {
    let parties = [Name::Node(&mut message.from), Name::Node(&mut message.to)];
    parties.into_iter().chain(origin(message.envelope.as_deref_mut()))
}

fn outgoing(messages: &mut [v1::OutgoingMessage]) -> impl Iterator<Item = Name<'_>> {
    messages.iter_mut().filter_map(|outgoing| outgoing.message.as_mut()).flat_map(sent)
}

fn changed(changes: &mut [v1::Change]) -> impl Iterator<Item = Name<'_>> {
    let messages = changes.iter_mut().filter_map(|change| match &mut change.change {
        Some(Change::StoreMessage(message)) => Some(message),
        _ => None,
    });
    messages.flat_map(stored)
}

fn mail(mail: &mut v1::Mail) -> impl Iterator<Item = Name<'_>> {
    mail.message.iter_mut().flat_map(sent).chain(origin(mail.envelope.as_mut()))
}

addressed! {
    |request| [Name::Mailbox(&mut request.mailbox)];
    ReceiveRequest ConsumeRequest ReleaseClaimsRequest NackRequest ExtendRequest PurgeMailboxRequest UnsubscribeRequest
    ListSubscriptionsRequest ListDeadLettersRequest RedriveRequest RedriveToRequest ConfigureMailboxRequest ShowMailboxRequest
    SetRetentionRequest GetRetentionRequest DeleteRetentionRequest
}
addressed! {
    |request| [Name::Node(&mut request.node)];
    JoinPresenceRequest StartEngineRequest AdvertiseRequest ReportLinksRequest ReportRevisionRequest ShowPresenceRequest
    ReportGraphRevisionRequest
}
addressed!(|request| [Name::Node(&mut request.mailbox)]; RouteMailRequest);
addressed!(|request| [Name::Node(&mut request.from)]; RequestReplyRequest PathsRequest);
addressed!(|request| request.subscription.as_mut().map(|one| Name::Node(&mut one.mailbox)); SubscribeRequest);
addressed!(|request| request.message.iter_mut().flat_map(stored); StoreMessageRequest);
addressed!(|request| changed(&mut request.changes); TransactRequest);
addressed!(|request| request.to.iter_mut().chain(&mut request.from).map(Name::Mailbox); ListMessagesRequest);
addressed!(|request| outgoing(&mut request.messages); SendRequest);
addressed! {
    |request| outgoing(&mut request.send).chain(changed(&mut request.changes)).chain([Name::Mailbox(&mut request.mailbox)]);
    AckRequest
}
addressed! {
    |request| {
        let mail = request.mail.iter_mut().flat_map(mail);
        mail.chain(changed(&mut request.changes)).chain([Name::Mailbox(&mut request.mailbox)])
    };
    CommitMailRequest
}
addressed! {
    |request| request.mail.iter_mut().flat_map(mail).chain([Name::Node(&mut request.sender)]);
    SendFromOutboxRequest
}
addressed! {
    |request| match &mut request.what {
        Some(What::Mailbox(watched)) => watched.to.iter_mut().chain(&mut watched.from).map(Name::Mailbox).collect(),
        _ => Vec::new(),
    };
    WatchRequest
}
