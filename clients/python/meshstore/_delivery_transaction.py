"""The transaction of a delivery, which acknowledges the message when it commits."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from ._client import Data
from ._link import Fields, Link
from ._mail import Mail, Outgoing, Publication, Relay, Routed, Service, mail_fields
from ._modes import M, Scope
from ._transactions import Attempt
from ._writes import write_operation
from .errors import invalid

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._arguments import Seconds
    from ._mailbox import Delivery
    from ._sender import MailOptions


class DeliveryTransaction(Data[M]):
    """Reads, writes and mail that take effect together with an acknowledgement.

    Its mail is from the owner of the mailbox. Up to 1,000 messages are sent with the commit, which raises their errors.
    """

    revision: int | None = None
    """The revision that contains the writes, once they are committed."""

    def __init__(self, link: Link[M], delivery: Delivery[M]) -> None:
        super().__init__(link)
        self._delivery = delivery
        self._mail: list[Fields] = []
        self._has_answered = False
        self._has_ended = False

    @write_operation
    async def send(
        self, receiver: str | Service, content: bytes | str, *, id: str = "", **options: Unpack[MailOptions]
    ) -> None:
        """Sends a message; see `Mailbox.send`."""
        self._add(Outgoing(receiver, content, id=id, **options))

    @write_operation
    async def route(
        self, destination: str | Service, content: bytes | str, *, id: str = "", **options: Unpack[MailOptions]
    ) -> None:
        """Sends a message hop by hop; see `Mailbox.route`."""
        self._add(Routed(destination, content, id=id, **options))

    @write_operation
    async def publish(self, subject: str, content: bytes | str, **options: Unpack[MailOptions]) -> None:
        """Publishes a message; see `Mailbox.publish`."""
        self._add(Publication(subject, content, **options))

    @write_operation
    async def reply(self, content: bytes | str, *, headers: Mapping[str, str] | None = None) -> None:
        """Replies to the message. A request that gets no reply and is not relayed gets an empty one."""
        self._add(self._delivery._reply(content, headers))

    @write_operation
    async def relay(self, receiver: str, *, headers: Mapping[str, str] | None = None, delay: Seconds = 0) -> None:
        """Passes the message on; see `Delivery.relay`."""
        self._add(Relay(self._delivery, receiver, headers, delay))

    def _add(self, mail: Mail) -> None:
        if self._has_ended:
            raise invalid("transaction", "has ended; send inside the `with` block")
        self._mail.append(mail_fields(self._delivery._mailbox.name, mail))
        is_reply = isinstance(mail, Outgoing) and mail.receiver == self._delivery.envelope.reply_to
        self._has_answered |= is_reply or isinstance(mail, Relay)

    def _acknowledgement(self) -> Fields:
        """The request that acknowledges the message and sends the mail."""
        delivery = self._delivery
        if delivery.is_request and not self._has_answered:
            self._add(delivery._reply(b"", None))
        return {**delivery._mailbox._claims([delivery]), "mail": self._mail, "mesh": delivery._mailbox._mesh}


class DeliveryTransactionRequest(Scope[M, DeliveryTransaction[M]]):
    """A context manager that commits the transaction of a delivery, unless the block raises or one of its writes fails."""

    def __init__(self, link: Link[M], delivery: Delivery[M], timeout: Seconds) -> None:
        self._mode = link.mode
        self._attempt = Attempt(link, "serializable", timeout, despite_failures=False)
        self._delivery = delivery
        self._used = False

    async def _enter(self) -> DeliveryTransaction[M]:
        if self._used:
            raise invalid("transaction", "has been used; call delivery.transaction() for each `with`")
        self._used = True
        self._transaction = DeliveryTransaction(self._attempt.begin(), self._delivery)
        return self._transaction

    async def _exit(self, *, failed: bool) -> None:
        transaction = self._transaction
        try:
            if not failed:
                self._attempt.defer("Mailbox/Commit", transaction._acknowledgement())
                transaction.revision = await self._attempt.commit()
                self._delivery._is_settled = True
        finally:
            transaction._has_ended = True
            if transaction.revision is None:
                await self._attempt.roll_back()
