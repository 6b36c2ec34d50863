//! Messages between mesh nodes.

use meshstore_api::{
    Result,
    proto::{convert, v1},
};

use crate::{Client, Message, MessageFilter, Page, PageRequest, ReadMode, Stored, Written, pages};

/// Messages between mesh nodes; see [`Client::messages`].
#[derive(Clone, Debug)]
pub struct Messages {
    client: Client,
}

impl Messages {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns this handle with another read mode.
    #[must_use]
    pub fn with_read(self, mode: ReadMode) -> Self {
        Self { client: self.client.with_read(mode) }
    }

    /// Stores a message. It overwrites one with the same id, sender and receiver; any other with that id is `AlreadyExists`.
    ///
    /// Errors: `InvalidArgument` if the id, sender or receiver is empty or longer than 255 bytes, or the content larger than 1
    /// MiB; for such content see [`store_large`](Self::store_large).
    pub async fn store(&self, message: Message) -> Result<Written> {
        self.client.write(v1::StoreMessageRequest { attempt: None, message: Some(message.into()) }).await
    }

    /// Reads a message. If its content is larger than 1 MiB it is missing, and [`Message::large`] describes it; read it with
    /// [`get_large`](Self::get_large) or [`read_large`](Self::read_large).
    ///
    /// Errors: `NotFound` if there is none; `TooStale` if no node is as fresh as the read mode demands.
    pub async fn get(&self, id: &str) -> Result<Stored<Message>> {
        self.client.read(v1::GetMessageRequest { read: None, id: id.into() }).await?.try_into()
    }

    /// Says where a message is and why, or why it was discarded. For the id of a publication, it does so for each copy.
    ///
    /// Errors: `InvalidArgument`; `PermissionDenied` if you may read no mailbox.
    pub async fn trace(&self, id: &str) -> Result<crate::mailbox::MessageTrace> {
        Ok(self.client.read(v1::TraceMessageRequest { read: None, id: id.into() }).await?.into())
    }

    /// Deletes a message.
    ///
    /// Errors: `NotFound` if there is none.
    pub async fn delete(&self, id: &str) -> Result<Written> {
        self.client.write(v1::DeleteMessageRequest { attempt: None, id: id.into() }).await
    }

    /// One page of the messages that match the filter, in order of time, then id.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list; `ViewTooOld` if its revision can no longer be read.
    pub async fn list(&self, filter: MessageFilter, page: PageRequest) -> Result<Page<Stored<Message>>> {
        let request = |page| convert::list_messages_request(ReadMode::default(), filter.clone(), page);
        pages::fill(page, async |page| self.client.read(request(page)).await?.try_into()).await
    }

    /// All messages that match the filter, at one revision. They must fit into memory.
    ///
    /// Errors: as for [`list`](Self::list).
    pub async fn list_all(&self, filter: MessageFilter) -> Result<Vec<Stored<Message>>> {
        pages::all(move |page| self.list(filter.clone(), page)).await
    }
}
