"""What frameworks expect of an asyncio client: coroutine functions, and that a cancelled task leaves nothing behind."""

import asyncio
import inspect
import threading
from contextlib import AsyncExitStack, closing
from unittest.mock import AsyncMock, MagicMock, create_autospec, patch

import anyio
import pytest

from meshstore import aio

# Longer than any wait of these tests, so that nothing ends by itself.
FOREVER = 300


def methods(db):
    things = db.collection("things")
    return [
        *(db.close, db.transact, db.call, things.insert, things.find({}).to_list, db.namespace().get),
        *(db.state.put, db.messages.put, db.topology.apply, db.registry.contracts.get),
        *(db.lock("a").acquire, db.lease(1).acquire),
    ]


async def test_only_the_methods_of_asyncio_are_coroutine_functions(db, adb):
    assert [method for method in methods(adb) if not inspect.iscoroutinefunction(method)] == []
    assert [method for method in methods(db) if inspect.iscoroutinefunction(inspect.unwrap(method))] == []
    assert not inspect.iscoroutinefunction(adb.collection)
    for client in (db, adb):
        assert list(inspect.signature(client.namespace().get).parameters) == ["key", "default"]


def test_a_loop_without_add_reader_gets_its_answers_as_on_windows(node, name):
    class Loop(asyncio.SelectorEventLoop):
        def add_reader(self, *_):
            raise NotImplementedError

    async def write_and_read():
        async with aio.connect(node.url) as client:
            values = client.namespace(name)
            await asyncio.gather(*(values.put(f"relayed/{n}", n) for n in range(50)))
            return [await values.get(f"relayed/{n}") for n in range(50)]

    with closing(Loop()) as loop:
        assert loop.run_until_complete(asyncio.wait_for(write_and_read(), 30)) == list(range(50))
        [relay] = [thread for thread in threading.enumerate() if thread.name == "meshstore-relay"]
    relay.join(30)
    assert not relay.is_alive()


async def test_mocks_know_what_is_awaited(db, adb):
    for mock in (
        AsyncMock(spec=aio.Collection),
        AsyncMock(spec=adb.collection("things")),
        create_autospec(aio.Collection, instance=True),
    ):
        await mock.insert({"n": 1})
        mock.insert.assert_awaited_once_with({"n": 1})
        assert not inspect.isawaitable(mock.find({}))
    assert not inspect.isawaitable(MagicMock(spec=db.collection("things")).insert({}))
    with patch.object(aio.Collection, "count", return_value=7):
        assert await adb.collection("things").count({}) == 7
    assert isinstance(adb, aio.Store)
    assert aio.Collection[dict].__origin__ is aio.Collection


async def until(what, is_so):
    for _ in range(3000):
        if await is_so():
            return
        await asyncio.sleep(0.01)
    pytest.fail(f"gave up waiting until {what}")


async def until_nothing_is_held(db, name):
    async def is_free():
        lock = await db.call("Lock/Show", {"name": name})
        leases = (await db.call("Lease/List"))["leases"]
        return (lock["holder"], lock["waiting"], leases, await db.state.get(name)) == (None, 0, [], None)

    await until("locks and leases have ended", is_free)


async def assert_no_transaction_is_open(db):
    """A principal may have 256. The client repeats a call while there is no room."""
    async with AsyncExitStack() as stack:
        for _ in range(256):
            await stack.enter_async_context(db.transaction(timeout=FOREVER))


@pytest.fixture
async def alone(meshstore_node):
    """A client of a node that no other test uses."""
    async with aio.connect(meshstore_node.url) as db:
        yield db


async def test_blocks_release_what_they_hold_when_every_await_is_cancelled(alone, name):
    with anyio.CancelScope() as scope:
        async with (
            alone.lock(name, ttl=FOREVER),
            alone.lease(FOREVER) as lease,
            alone.transaction(timeout=FOREVER),
            alone.state.watch(name) as watch,
        ):
            await alone.state.put(name, "here", lease=lease)
            scope.cancel()
            await anyio.sleep_forever()
    await until_nothing_is_held(alone, name)
    await assert_no_transaction_is_open(alone)
    assert await watch.next() is None


async def test_a_client_releases_what_it_holds_when_every_await_is_cancelled(alone, meshstore_node, name):
    with anyio.CancelScope() as scope:
        async with aio.connect(meshstore_node.url) as db:
            await db.lock(name, ttl=FOREVER).acquire()
            for _ in range(3):
                await db.state.put(name, "here", lease=await db.lease(FOREVER).acquire())
            scope.cancel()
    await until_nothing_is_held(alone, name)


async def test_a_transaction_that_is_cancelled_at_its_begin_or_commit_does_not_stay_open(alone):
    for _ in range(20):
        with anyio.CancelScope() as scope:
            async with alone.transaction(timeout=FOREVER):
                scope.cancel()
        with anyio.CancelScope() as scope:
            scope.cancel()
            async with alone.transaction(timeout=FOREVER):
                await anyio.sleep_forever()
    await assert_no_transaction_is_open(alone)


async def test_a_lease_that_is_cancelled_at_its_grant_is_revoked(alone, name):
    before = await alone.state.put("mark", "before")
    with anyio.CancelScope() as scope:
        scope.cancel()
        await alone.lease(FOREVER).acquire()

    async def was_granted():
        return (await alone.status())["revision"] > before

    await until("the lease was granted", was_granted)
    await until_nothing_is_held(alone, name)


async def test_a_lock_that_arrives_together_with_the_cancellation_is_released(alone, name):
    loop = asyncio.get_running_loop()

    class CancellingFuture(asyncio.Future):
        def set_result(self, result):
            super().set_result(result)
            task.cancel()

    with patch.object(loop, "create_future", CancellingFuture):
        task = asyncio.create_task(alone.lock(name, ttl=FOREVER).acquire())
        await asyncio.sleep(0)
    with pytest.raises(asyncio.CancelledError) as kept_with_its_traceback:
        await task
    await until_nothing_is_held(alone, name)
    assert kept_with_its_traceback.traceback
