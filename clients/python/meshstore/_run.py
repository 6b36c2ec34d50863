"""Runs a handler on the messages of a mailbox or an engine.

The Rust runner claims, extends, retries and rejoins in the background. It passes a message here as a job, which a thread or an
asyncio task handles. Finishing a job settles the message by the result, and returns the next prefetched one.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import logging
import queue
import random
import threading
import time
from collections.abc import Coroutine, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from traceback import format_exception_only
from typing import TYPE_CHECKING, Any, Callable, Literal, TypedDict, TypeVar, cast

from . import _native
from ._arguments import Seconds, data, milliseconds, non_negative, positive_milliseconds, timeout_ms
from ._link import Fields, Handle, Link
from ._modes import Asyncio, M, operation
from ._results import datetime_from_ms
from .errors import Conflict, DeadlineExceeded, invalid, wrong_type

if TYPE_CHECKING:
    from ._mailbox import Delivery, Mailbox

T = TypeVar("T")
_Handler = Callable[["Delivery[Any]"], object]
_ReadJob = Callable[[_native.Job], "Delivery[Any]"]

_log = logging.getLogger("meshstore")

_MAX_COUNT = 2**32 - 1
# A handler is repeated at once after this many conflicts, and after a random pause from then on.
_IMMEDIATE_REPEATS = 2
_MAX_CONFLICT_PAUSE_S = 0.1

StopReason = Literal["stopped", "replaced", "evicted"]
"""Why a run has ended: the program stopped it, another process joined as the node, or the node was removed or renamed."""


@dataclass(frozen=True)
class RunStatus:
    """The state of a runner."""

    state: Literal["starting", "connected", "degraded", "stopped", "replaced", "evicted"]
    """A degraded runner keeps retrying an operation that is failing."""
    since: datetime | None = None
    """When it became degraded."""
    reason: str = ""
    """Why it is degraded."""


@dataclass(frozen=True)
class Undeliverable:
    """The notice that a routed message will not reach its destination."""

    message_id: str
    destination: str
    correlation_id: str
    reason: str
    """`expired`, `no-such-node`, `hop-limit` or `dead-letter`."""
    node: str
    """The address of the last node that had the message. Unless it expired, the message is a dead letter there."""


class RunOptions(TypedDict, total=False):
    """How a runner handles messages. The callbacks are plain functions that `run` calls, so they must not block."""

    concurrency: int
    """How many messages are handled at once, from 1 to 1,000. Default: 1."""
    max_attempts: int
    """A message becomes a dead letter if the handler fails on this delivery or a later one. Default: 5."""
    retry_delay: Seconds
    """The delay before the first retry. It doubles with each further one, up to a minute. Default: 1 second."""
    handler_timeout: Seconds
    """The time limit of a handler, after which it counts as failed. Its claim is extended until then. Default: 10 minutes."""
    shutdown_timeout: Seconds
    """How long a stopping runner waits for its handlers before it releases their messages. Default: 10 seconds."""
    on_status: Callable[[RunStatus], object]
    """Called on each status change."""
    on_undeliverable: Callable[[Undeliverable], object]
    """Called instead of the handler for each notice about undeliverable routed mail. Default: log a warning."""


def run_settings(options: Mapping[str, Any], known: type = RunOptions) -> Fields:
    """Checks the types of `RunOptions`, and converts them for the native module, which checks their ranges."""
    for name in options.keys() - known.__annotations__.keys():
        raise invalid(name, f"is not an option; the options are {', '.join(known.__annotations__)}")
    for name in options.keys() & {"on_status", "on_undeliverable", "on_refused", "on_restored"}:
        if not callable(options[name]) or inspect.iscoroutinefunction(options[name]):
            raise invalid(name, "must be a function that is not async")

    def count(name: str) -> int | None:
        return min(non_negative(name, options[name]), _MAX_COUNT) if name in options else None

    def duration(name: str, convert: Callable[[str, Seconds], int] = milliseconds) -> int | None:
        return convert(name, options[name]) if name in options else None

    return {
        "concurrency": count("concurrency"),
        "max_attempts": count("max_attempts"),
        "retry_delay_ms": duration("retry_delay"),
        "handler_timeout_ms": duration("handler_timeout", positive_milliseconds),
        "shutdown_timeout_ms": duration("shutdown_timeout"),
    }


class Runner(Handle[M]):
    """The base class of mailbox and engine runners."""

    def __init__(self, link: Link[M], options: RunOptions) -> None:
        super().__init__(link)
        self._options = options

    @operation
    async def run(self, handler: Callable[[Delivery[M]], object]) -> StopReason:
        """Hands each message to `handler`, through any outage of the store. Returns only when the run ends, and says why.

        If the handler returns, its message is acknowledged. If it raises, the message is retried, and finally becomes a dead
        letter. The handler runs in a thread; with `meshstore.aio` it runs in a task, and is awaited if it is async.

        After a conflict of its transaction or its commit, the handler is repeated at once, which is no new attempt.

        What it returns for a request that it has not settled is the reply, and must be bytes, a str or None.

        Ctrl-C or cancellation stops the run, and is raised once the handlers have ended. Other errors come only at the start,
        or when the lease or the fence of a plain mailbox has ended.
        """
        if not callable(handler):
            raise wrong_type("handler", "a function", handler)
        is_asyncio = isinstance(self._mode, Asyncio)
        if inspect.iscoroutinefunction(handler) and not is_asyncio:
            raise invalid("handler", "is an async function, so connect with meshstore.aio")
        self._link.connection  # noqa: B018 (raises if the client is closed)
        self._native_runner.start()
        self._link.resources.runners.add(self._native_runner)
        if is_asyncio:
            # A separate task survives repeated cancellation, such as anyio's.
            dispatching = _spawn(self._dispatch(_Tasks(self._delivery, handler)))
            try:
                return await asyncio.shield(dispatching)
            except asyncio.CancelledError:
                self.stop()
                await asyncio.wait([dispatching])
                raise
        threads = _Threads(self._delivery, handler, self._options.get("concurrency", 1))
        try:
            return await self._dispatch(threads)
        except BaseException:
            self.stop()
            if not threads.is_closed:
                with suppress(Exception):
                    await self._dispatch(threads)
            raise

    def stop(self) -> None:
        """Makes `run` take no more messages, wait for its handlers, and return. It is safe in any thread or signal handler."""
        self._native_runner.stop()

    @property
    def status(self) -> RunStatus:
        """The current status."""
        return _status(self._native_runner.status())

    @operation
    async def ready(self, timeout: Seconds | None = None) -> None:
        """Waits until the runner is connected, and all declarations are stored. Raises the error that ended the run, if any."""
        if not await self._mode.wait(self._native_runner.ready(timeout_ms(timeout))):
            status = self.status
            raise DeadlineExceeded(f"the runner was not ready in time: it is {status.state}. {status.reason}".strip())

    @property
    def _native_runner(self) -> _native.Runner:
        raise NotImplementedError

    def _delivery(self, job: _native.Job) -> Delivery[M]:
        raise NotImplementedError

    def _on_event(self, kind: str, content: Any) -> None:
        """Called for the events that only engines have."""

    def _end(self) -> None:
        """Called when the run has ended."""

    async def _dispatch(self, workers: _Threads | _Tasks) -> StopReason:
        """Acts on the events of the run until it has ended."""
        while True:
            await self._mode.wait(self._native_runner.wait())
            while event := self._native_runner.take():
                kind, content = event
                if kind == "job":
                    workers.start(content)
                elif kind == "cancelled":
                    workers.cancel(content)
                elif kind == "status":
                    notify(self._options.get("on_status"), _status(content))
                elif kind == "undeliverable":
                    notify(self._options.get("on_undeliverable", _warn_undeliverable), Undeliverable(**content))
                elif kind == "warning":
                    _log.warning("%s", content)
                elif kind not in ("ended", "failed"):
                    self._on_event(kind, content)
                else:
                    workers.close()
                    self._end()
                    if kind == "failed":
                        raise content
                    return cast("StopReason", content)


class MailboxRunner(Runner[M]):
    """Hands the messages of a mailbox to a handler."""

    def __init__(self, link: Link[M], mailbox: Mailbox[M], options: RunOptions) -> None:
        super().__init__(link.pin(), options)
        self._mailbox = mailbox
        self._runner = link.connection.mailbox_runner(mailbox._receive_request(1), run_settings(options))

    def __repr__(self) -> str:
        return f"<MailboxRunner of {self._mailbox.name!r}>"

    @property
    def _native_runner(self) -> _native.Runner:
        return self._runner

    def _delivery(self, job: _native.Job) -> Delivery[M]:
        return self._mailbox._delivery(job.delivery())


class _Threads:
    """Runs a blocking handler. The threads are daemons, so that a handler that hangs does not keep the process from exiting."""

    def __init__(self, read: _ReadJob, handler: _Handler, limit: int) -> None:
        self._read = read
        self._handler = handler
        self._limit = limit
        self._context = contextvars.copy_context()
        self._jobs: queue.Queue[_native.Job | None] = queue.Queue()
        self._count = 0
        self.is_closed = False

    def start(self, job: _native.Job) -> None:
        self._jobs.put(job)
        if self._count < min(self._jobs.unfinished_tasks, self._limit):
            self._count += 1
            threading.Thread(target=self._work, name=f"meshstore handler {self._count}", daemon=True).start()

    def cancel(self, id: int) -> None:
        """A thread cannot be interrupted. Its job counts against the concurrency until the handler returns."""

    def close(self) -> None:
        self.is_closed = True
        for _ in range(self._count):
            self._jobs.put(None)

    def _work(self) -> None:
        while job := self._jobs.get():
            while job:
                attempt = _Attempt(job)
                while attempt.is_due():
                    with attempt:
                        self._handle(attempt.read(self._read))
                    if attempt.pause_s:
                        time.sleep(attempt.pause_s)
                job = attempt.finish()
            self._jobs.task_done()

    def _handle(self, delivery: Delivery[Any]) -> None:
        result = self._context.copy().run(self._handler, delivery)
        if inspect.iscoroutine(result):
            result.close()
            raise invalid("handler", "has returned a coroutine, so connect with meshstore.aio")
        if reply := _reply_of(delivery, result):
            delivery.reply(reply)


class _Tasks:
    """Runs an async handler."""

    def __init__(self, read: _ReadJob, handler: _Handler) -> None:
        self._read = read
        self._handler = handler
        self._context = contextvars.copy_context()
        self._by_job: dict[int, asyncio.Task[None]] = {}

    def start(self, job: _native.Job) -> None:
        self._by_job[job.id] = task = self._context.run(_spawn, self._handle(job))
        task.add_done_callback(lambda _: self._by_job.pop(job.id))

    def cancel(self, id: int) -> None:
        if task := self._by_job.get(id):
            task.cancel()

    def close(self) -> None:
        for task in self._by_job.values():
            task.cancel()

    async def _handle(self, job: _native.Job) -> None:
        attempt = _Attempt(job)
        while attempt.is_due():
            with attempt:
                if attempt.pause_s:
                    await asyncio.sleep(attempt.pause_s)
                delivery = attempt.read(self._read)
                result = self._handler(delivery)
                if inspect.isawaitable(result):
                    result = await result
                if reply := _reply_of(delivery, result):
                    await delivery.reply(reply)
        if next_job := attempt.finish():
            self.start(next_job)


class _Attempt:
    """The handling of one job. Each `with` block calls the handler once, and its exceptions are not propagated."""

    def __init__(self, job: _native.Job) -> None:
        self._job = job
        self._delivery: Delivery[Any] | None = None
        self._failure: str | None = None
        self._is_due = True
        self._conflicts = 0
        self.pause_s = 0.0
        """How long to wait before the handler is called again."""

    def is_due(self) -> bool:
        """Whether the handler is to be called: at first, and after a conflict."""
        return self._is_due and not self._job.is_cancelled()

    def read(self, read: _ReadJob) -> Delivery[Any]:
        self._delivery = self._delivery or read(self._job)
        self._delivery._has_conflict = False
        return self._delivery

    def __enter__(self) -> None:
        self._is_due = False

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> Literal[True]:
        self._failure = None if error is None else _describe(error)
        self.pause_s = 0
        if error is None or self._job.is_cancelled():
            return True
        delivery = self._delivery
        if delivery and not delivery._is_settled and isinstance(error, Exception) and _is_conflict(delivery, error):
            self._is_due = True
            self._conflicts += 1
            if (doublings := self._conflicts - _IMMEDIATE_REPEATS) > 0:
                self.pause_s = random.uniform(0.5, 1) * min(2 ** min(doublings, 10) / 1000, _MAX_CONFLICT_PAUSE_S)
        else:
            _log.warning("the handler of %r has raised an exception", delivery, exc_info=error)
        return True

    def finish(self) -> _native.Job | None:
        """Has the message settled, and returns the next job, if a message is prefetched."""
        return self._job.finish(self._failure, self._delivery is not None and self._delivery._is_settled)


def _is_conflict(delivery: Delivery[Any], error: BaseException) -> bool:
    return delivery._has_conflict or isinstance(error, Conflict) or isinstance(error.__cause__, Conflict)


# An event loop keeps only weak references to its tasks.
_running_tasks: set[asyncio.Task[Any]] = set()


def _spawn(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    task = asyncio.get_running_loop().create_task(work)
    _running_tasks.add(task)
    task.add_done_callback(_running_tasks.discard)
    return task


def _reply_of(delivery: Delivery[Any], result: Any) -> bytes:
    """The reply that a handler has returned for a request. If it is empty, the runner settles the message as usual."""
    if result is None or not delivery.is_request or delivery._is_settled:
        return b""
    return data("the handler's result", result)


def _describe(error: BaseException) -> str:
    """The type and the text of an exception, as valid Unicode."""
    return "".join(format_exception_only(type(error), error)).strip().encode(errors="replace").decode()


def _status(fields: Fields) -> RunStatus:
    since_ms = fields.pop("since_ms")
    return RunStatus(since=None if since_ms is None else datetime_from_ms(since_ms), **fields)


def notify(callback: Callable[[T], object] | None, news: T) -> None:
    try:
        if callback is not None:
            callback(news)
    except Exception:
        _log.exception("a callback of a runner has raised an exception")


def _warn_undeliverable(notice: Undeliverable) -> None:
    _log.warning("the message %r for %r was not delivered: %s", notice.message_id, notice.destination, notice.reason)
