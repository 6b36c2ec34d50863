"""Mesh storage: state, node states, routes, configuration and messages."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Callable, Generic, NamedTuple, TypeVar

from . import _json
from ._arguments import data, text
from ._link import Fields, Handle, Link
from ._locks import Lease, lease_id
from ._mail import Envelope, envelope_fields, envelope_of
from ._message_trace import MessageTrace, trace_of
from ._modes import M, operation
from ._results import Entry, Pages, entry_of
from ._watch import Watch, watch_keys
from ._writes import write_operation
from .errors import NotFound, invalid, wrong_type

T = TypeVar("T")
W = TypeVar("W")
R = TypeVar("R")

SMALL_MESSAGE_BYTES = 1 << 20


class Table(NamedTuple):
    """The method and field names that the protos use for one kind of record, and the codec of its values."""

    noun: str
    put: str
    list: str
    items: str
    watch: str
    key: str
    value: str
    write: Callable[[str, Any], object] = _json.dumps
    read: Callable[[Any], Any] = _json.loads
    has_prefix: bool = True


STATE = Table(
    noun="State", put="PutState", list="ListState", items="values", watch="state", key="key", value="value",
    write=data, read=bytes,
)  # fmt: skip
NODE_STATES = Table(
    noun="NodeState", put="SaveNodeState", list="ListNodeStates", items="node_states", watch="node_states",
    key="node_id", value="state_json", has_prefix=False,
)  # fmt: skip
ROUTES = Table(
    noun="Route", put="SaveRoute", list="ListRoutes", items="routes", watch="routes", key="destination",
    value="route_json",
)  # fmt: skip
CONFIG = Table(
    noun="Config", put="SaveConfig", list="ListConfigKeys", items="keys", watch="config", key="key", value="value_json",
)  # fmt: skip


class Records(Handle[M], Generic[M, T, W]):
    """Values by key, which are read as `T` and written as `W`."""

    def __init__(self, link: Link[M], table: Table) -> None:
        super().__init__(link)
        self._table = table

    @operation
    async def get(self, key: str, default: T | None = None) -> T | None:
        """The value, or `default` if there is none."""
        record = await self._call_for_key("Get", key)
        return default if record is None else self._value(record)

    @operation
    async def entry(self, key: str) -> Entry[T] | None:
        """The value with its revision and timestamps."""
        record = await self._call_for_key("Get", key)
        return None if record is None else self._entry(record)

    @write_operation
    async def put(self, key: str, value: W, *, lease: Lease[M] | int | None = None) -> int:
        """Writes a value, and returns the revision. With `lease` it is deleted when the lease ends."""
        table = self._table
        request = {table.key: key, table.value: table.write("value", value), "lease": lease_id(lease)}
        return await self._link.write(f"Mesh/{table.put}", request)

    @write_operation
    async def delete(self, key: str) -> bool:
        """Deletes a value, and returns whether there was one."""
        return await self._call_for_key("Delete", key) is not None

    def keys(self, prefix: str = "") -> Pages[M, str]:
        """The keys that begin with `prefix`, in order."""
        return self._list(prefix, lambda item: item if isinstance(item, str) else item[self._table.key])

    def watch(
        self, key: str | None = None, *, prefix: str | None = None, after: int | None = None, current: bool = False
    ) -> Watch[M, T]:
        """Watches changes from now on or `after` a revision. With `current`, the current state is delivered first."""
        target = {self._table.watch: watch_keys(key, prefix)}
        return Watch(self._link, target, self._table.read, after=after, current=current)

    async def _call_for_key(self, verb: str, key: str) -> Fields | None:
        return await self._link.call_if_found(f"Mesh/{verb}{self._table.noun}", {self._table.key: key})

    def _list(self, prefix: str, read: Callable[[Any], R]) -> Pages[M, R]:
        if text("prefix", prefix) and not self._table.has_prefix:
            raise invalid("prefix", "must be empty, since node states can only be listed as a whole")
        request = {"prefix": prefix} if self._table.has_prefix else {}
        return Pages(self._link, f"Mesh/{self._table.list}", request, items=self._table.items, read=read)

    def _value(self, record: Fields) -> T:
        value: T = self._table.read(record[self._table.value])
        return value

    def _entry(self, record: Fields) -> Entry[T]:
        return entry_of(record[self._table.key], self._value(record), record["version"])


class ListedRecords(Records[M, T, W]):
    """Records whose values can be listed, too."""

    def entries(self, prefix: str = "") -> Pages[M, Entry[T]]:
        """The entries whose keys begin with `prefix`, in order."""
        return self._list(prefix, self._entry)


@dataclass(frozen=True)
class Message:
    """A message from one node of a mesh to another."""

    id: str
    sender: str
    receiver: str
    content: bytes | None
    """Up to 64 MiB. In lists and watches it is None if it exceeds 1 MiB; `get` returns it."""
    timestamp: int = 0
    """In whatever unit the senders use. Lists are ordered by it."""
    envelope: Envelope = field(default_factory=Envelope)
    """It is empty if the sender gave none."""


class Messages(Handle[M]):
    """Messages by id."""

    @write_operation
    async def put(self, message: Message) -> int:
        """Stores a message, which replaces one with the same id, and returns the revision. Its envelope loses its `subject`."""
        if not isinstance(message, Message):
            raise wrong_type("message", "a Message", message)
        content = data("content", message.content)
        fields = {
            "id": message.id,
            "from": message.sender,
            "to": message.receiver,
            "content": content,
            "timestamp": message.timestamp,
        }
        if message.envelope != Envelope():
            fields["envelope"] = envelope_fields(message.envelope)
        if len(content) > SMALL_MESSAGE_BYTES:
            return await self._mode.wait(self._link.connection.store_large(fields))
        return await self._link.write("Mesh/StoreMessage", {"message": fields})

    @operation
    async def get(self, id: str) -> Message | None:
        """The message, with its content of any size."""
        response = await self._link.call_if_found("Mesh/GetMessage", {"id": text("id", id)})
        if response is None or response["message"]["large"] is None:
            return None if response is None else message_of(response)
        try:
            whole = await self._mode.wait(self._link.connection.get_large(id))
        except NotFound:
            return None
        return message_of(whole)

    @operation
    async def trace(self, id: str) -> MessageTrace:
        """Where a message is and why, or why it was discarded. For the id of a publication, it shows each copy."""
        return trace_of(await self._link.call("Mailbox/Trace", {"id": text("id", id)}))

    @write_operation
    async def delete(self, id: str) -> bool:
        """Deletes a message, and returns whether there was one."""
        return await self._link.call_if_found("Mesh/DeleteMessage", {"id": id}) is not None

    def find(
        self,
        *,
        sender: str | None = None,
        receiver: str | None = None,
        since: int | None = None,
        until: int | None = None,
        limit: int | None = None,
    ) -> Pages[M, Message]:
        """The messages with `since <= timestamp < until`, oldest first."""
        request = {"from": sender, "to": receiver, "since": since, "until": until}
        return Pages(self._link, "Mesh/ListMessages", request, items="messages", read=message_of, limit=limit)

    def watch(
        self,
        id: str | None = None,
        *,
        prefix: str | None = None,
        sender: str | None = None,
        receiver: str | None = None,
        after: int | None = None,
        current: bool = False,
    ) -> Watch[M, Message]:
        """Watches changes from now on or `after` a revision. With `current`, the current state is delivered first.

        Select messages by `id` or a `prefix` of it, or else by `sender`, `receiver` or both.
        Watching does not claim messages.
        """
        if sender is None and receiver is None:
            target = {"messages": watch_keys(id, prefix)}
        elif id is None and prefix is None:
            target = {"mailbox": {"from": sender, "to": receiver}}
        else:
            raise invalid("prefix" if id is None else "id", "cannot be combined with sender or receiver")
        return Watch(self._link, target, message_of, after=after, current=current)


def message_of(stored: Fields) -> Message:
    fields = stored["message"]
    is_whole = fields["large"] is None or fields["content"]
    content = fields["content"] if is_whole else None
    # Deliveries and dead letters have the envelope next to the message.
    envelope = envelope_of(stored.get("envelope") or fields.get("envelope"))
    return Message(fields["id"], fields["from"], fields["to"], content, fields["timestamp"], envelope)
