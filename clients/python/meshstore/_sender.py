"""The four ways to send mail, which mailboxes, engines and their runners share."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypedDict

from ._arguments import Seconds, data, milliseconds, text
from ._link import Handle
from ._mail import (
    Envelope,
    Outgoing,
    Publication,
    Reply,
    Routed,
    Sent,
    Service,
    envelope_fields,
    mail_fields,
    receiver_fields,
)
from ._modes import M, operation

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._mailbox import Mailbox


class MailOptions(TypedDict, total=False):
    """The options of a message; see the fields of `Outgoing`."""

    dedup_key: str
    envelope: Envelope | None
    delay: Seconds
    ttl: Seconds | None


class Sender(Handle[M]):
    """Sends mail from the owner of a mailbox."""

    @operation
    async def send(
        self, receiver: str | Service, content: bytes | str, *, id: str = "", **options: Unpack[MailOptions]
    ) -> Sent:
        """Puts a message of up to 64 MiB, or 1 MiB with a `dedup_key`, into a mailbox, or that of a service.

        Raises `QuotaExceeded` if the receiving mailbox is full and refuses senders. An engine with an outbox takes up to 1 MiB,
        returns once that is on its disk, and raises `QuotaExceeded` if the outbox is full.
        """
        return await self._send_one(Outgoing(receiver, content, id=id, **options))

    @operation
    async def route(
        self, destination: str | Service, content: bytes | str, *, id: str = "", **options: Unpack[MailOptions]
    ) -> Sent:
        """Like `send`, from a node of a mesh, but hop by hop. The message waits for a path until `ttl` expires."""
        return await self._send_one(Routed(destination, content, id=id, **options))

    @operation
    async def publish(self, subject: str, content: bytes | str, **options: Unpack[MailOptions]) -> Sent:
        """Sends a message to each mailbox that subscribes to the subject. Nodes of another mesh get only `MESH/subject`."""
        return await self._send_one(Publication(subject, content, **options))

    @operation
    async def request(
        self,
        receiver: str | Service,
        content: bytes | str,
        *,
        timeout: Seconds = 10,
        dedup_key: str = "",
        envelope: Envelope | None = None,
    ) -> Reply:
        """Sends a request, and waits up to `timeout` (at most 5 minutes) for the reply.

        `envelope` may have headers, a correlation id and an ordering key. Raises `NotFound` if nobody serves the receiver,
        `AlreadyExists` for a duplicate, and `Refused` if its handler has failed. After `DeadlineExceeded` the request is deleted,
        and no transaction with a reply to it has succeeded.
        """
        mailbox = await self._outbound()
        request = {
            **receiver_fields(receiver),
            "from": mailbox.name,
            "mesh": mailbox._mesh,
            "content": data("content", content),
            "dedup_key": text("dedup_key", dedup_key),
            "envelope": None if envelope is None else envelope_fields(envelope),
            "timeout_ms": milliseconds("timeout", timeout),
        }
        reply = await self._mode.wait(mailbox._link.connection.request(request, **mailbox._link.trace_headers()))
        return Reply(reply["from"], reply["content"], reply["headers"])

    async def _outbound(self) -> Mailbox[M]:
        """The mailbox from which it sends."""
        raise NotImplementedError

    async def _send_one(self, mail: Outgoing | Publication) -> Sent:
        mailbox = await self._outbound()
        return (await mailbox._commit_request({}, [mail_fields(mailbox.name, mail)])).sent[0]
