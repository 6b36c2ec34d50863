"""The transaction of a delivery, which acknowledges the message when it commits."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from ._client import BaseTransaction
from ._link import Fields, Link
from ._mail import Mail, Outgoing, Publication, Relay, Routed, Service, mail_fields
from ._modes import M
from ._transactions import Attempt
from ._writes import write_operation
from .errors import invalid

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._arguments import Seconds
    from ._mailbox import Delivery
    from ._sender import MailOptions


class DeliveryTransaction(BaseTransaction[M]):
    """Reads, writes and mail that take effect together with an acknowledgement.

    Its mail is from the owner of the mailbox. Up to 1,000 messages are sent with the commit, which raises their errors.
    """

    def __init__(self, link: Link[M], delivery: Delivery[M]) -> None:
        super().__init__(link)
        self._delivery = delivery
        self._mail: list[Fields] = []
        self._has_answered = False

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

    async def _commit(self, attempt: Attempt[M]) -> None:
        delivery = self._delivery
        if delivery.is_request and not self._has_answered:
            self._add(delivery._reply(b"", None))
        mailbox = delivery._mailbox
        attempt.defer("Mailbox/Commit", {**mailbox._claims([delivery]), "mail": self._mail, "mesh": mailbox._mesh})
        await super()._commit(attempt)
        delivery._is_settled = True
