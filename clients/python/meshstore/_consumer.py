"""The prefetching consumer. The native module keeps its buffer and timers, so they work while Python code holds the GIL."""

from __future__ import annotations

from typing import TYPE_CHECKING

from . import _native
from ._arguments import FOREVER_MS, Seconds, timeout_ms
from ._link import Handle, Link
from ._modes import M, Scope, Stream, operation
from .errors import Closed, Error, invalid

if TYPE_CHECKING:
    from ._mailbox import Delivery, Mailbox


class Consumer(Handle[M], Scope[M, "Consumer[M]"], Stream[M, "Delivery[M]"]):
    """Hands out the messages of a mailbox one at a time, and receives and acknowledges them in batches.

    Iteration ends when the consumer or the client is closed. Messages that have been buffered for 250 ms are released to other
    consumers. Use it in `with`, or close it: acknowledgements that are still pending when the process exits are lost.
    """

    def __init__(self, link: Link[M], mailbox: Mailbox[M], native: _native.Consumer) -> None:
        super().__init__(link.pin())
        self._mailbox = mailbox
        self._native = native
        self._is_closed = False
        link.resources.consumers.add(native)

    @operation
    async def next(self, timeout: Seconds | None = None) -> Delivery[M] | None:
        """The next message; None if none comes within `timeout`. Raises `Closed` once the consumer is closed."""
        delivery = await self._poll(timeout_ms(timeout))
        if delivery is None and self._has_ended:
            raise Closed(f"the consumer of {self._mailbox.name} is closed; open another")
        return delivery

    def ack(self, delivery: Delivery[M]) -> None:
        """Queues an acknowledgement, sent with the next batch request or within 250 ms. It never blocks, so it is not awaited.

        If the process dies before the acknowledgement is sent, the message is redelivered. To wait until the message is deleted,
        call `delivery.ack()`.
        """
        claim = self._mailbox._claim("delivery", "a Delivery", delivery)
        if delivery.message.receiver != self._mailbox.name:
            raise invalid("delivery", f"must be one of the mailbox {self._mailbox.name}")
        self._native.ack(claim["id"], claim["token"])

    @property
    def lost(self) -> int:
        """How many acknowledgements came after their claims were lost. Those messages are delivered again."""
        return self._native.lost()

    @operation
    async def close(self) -> None:
        """Sends the pending acknowledgements, and releases the prefetched messages. Messages already handed out stay claimed."""
        await self._exit(failed=False)

    def __repr__(self) -> str:
        return f"<Consumer of {self._mailbox.name!r}>"

    async def _enter(self) -> Consumer[M]:
        return self

    async def _exit(self, *, failed: bool) -> None:
        self._is_closed = True
        try:
            await self._mode.finish(self._native.close())
        except Error:
            # Do not mask the exception that is propagating from the block.
            if not failed:
                raise

    async def _next(self) -> Delivery[M] | None:
        while not self._has_ended:
            if received := await self._poll(FOREVER_MS):
                return received
        return None

    @property
    def _has_ended(self) -> bool:
        return self._is_closed or self._link.closed

    async def _poll(self, wait_ms: int) -> Delivery[M] | None:
        if self._has_ended:
            return None
        if prefetched := self._native.try_next():
            return self._mailbox._delivery(prefetched)
        received = (await self._mode.wait(self._native.next(wait_ms))).take()
        return self._mailbox._delivery(received[0]) if received else None
