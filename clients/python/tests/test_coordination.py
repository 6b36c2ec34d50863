"""Transactions, locks, leases and watches."""

import asyncio
import contextlib
import gc
from concurrent.futures import ThreadPoolExecutor

import pytest

import meshstore


def test_a_transaction_is_all_or_nothing(db, things, values):
    with db.transaction() as tx:
        tx.collection("things").insert({"_id": "a"})
        tx.namespace(values.name).put("a", 1)
        assert (len(tx.collection("things").find({}).to_list()), things.count({})) == (1, 0)
        with pytest.raises(meshstore.DuplicateKey):
            tx.collection("things").insert({"_id": "a"})
    assert things.entry("a").revision == values.entry("a").revision == tx.revision
    with pytest.raises(meshstore.Error):
        tx.namespace(values.name).put("late", 1)

    def fail():
        with db.transaction() as tx:
            tx.collection("things").delete({})
            raise KeyError

    with pytest.raises(KeyError):
        fail()
    assert things.count({}) == 1


def test_the_commit_raises_the_error_of_a_write_that_was_held_back(db, values):
    def transfer(tx):
        assert tx.namespace(values.name).put("debit", 30) == 0
        tx.namespace(values.name).put("", "refused by the node")

    with pytest.raises(meshstore.InvalidArgument, match="key"):
        db.transact(transfer)
    assert not values.has("debit")


@pytest.mark.parametrize(("key", "amount"), [("", 30), ("credit", {"not JSON"})], ids=["by the node", "by the client"])
def test_a_transaction_with_a_failed_write_commits_the_rest_only_on_demand(db, values, key, amount):
    def transfer(tx):
        tx.namespace(values.name).put("debit", 30)
        with pytest.raises(meshstore.InvalidArgument):
            tx.namespace(values.name).increment(key, amount)

    with pytest.raises(meshstore.Refused, match="one of its writes has failed") as raised, db.transaction() as tx:
        transfer(tx)
    assert isinstance(raised.value.__cause__, meshstore.InvalidArgument)
    with pytest.raises(meshstore.Refused):
        db.transact(transfer)
    assert not values.has("debit")
    with db.transaction(despite_failures=True) as tx:
        transfer(tx)
    assert values.has("debit")


async def test_a_transaction_that_times_out_in_its_only_batch_is_not_reported_as_committed(node, adb, name, values):
    committed = []

    async def write(writer):
        for turn in range(60):
            keys = [f"{writer}/{turn}/{number}" for number in range(100)]
            with contextlib.suppress(meshstore.TransactionAborted):
                async with adb.transaction(timeout=0.001) as tx:
                    await tx.namespace(values.name).put_many(dict.fromkeys(keys, 1))
                committed.append(keys[0])

    async def sweep(other):
        # The beginning of a transaction ends those that have expired.
        while not writing.done():
            async with other.transaction() as tx:
                await tx.state.put(name, "")

    writing = asyncio.gather(*map(write, range(8)))
    async with meshstore.aio.connect(node.url) as other:
        await asyncio.gather(writing, *map(sweep, [other] * 8))
    assert [key for key in committed if not values.has(key)] == []


@pytest.mark.parametrize(("cancel", "reason"), [(True, "CancelledError"), (False, "still under way")])
async def test_a_transaction_with_an_unanswered_write_is_not_committed(adb, name, cancel, reason):
    writes = []

    async def transfer(tx):
        await tx.state.put(name, "debit")
        writes.append(asyncio.create_task(tx.state.put(f"{name}/credit", "credit")))
        await asyncio.sleep(0)
        if cancel:
            writes[0].cancel()
            await asyncio.wait(writes)

    with pytest.raises(meshstore.Refused, match=reason):
        await adb.transact(transfer)
    await asyncio.gather(*writes, return_exceptions=True)
    assert await adb.state.keys(name).to_list() == []


async def test_a_conflict_aborts_a_transaction(adb, name):
    async def lose():
        async with adb.transaction() as tx:
            await tx.state.get(name)
            await adb.state.put(name, "theirs")
            await tx.state.put(name, "mine")

    with pytest.raises(meshstore.TransactionAborted):
        await lose()
    assert await adb.state.get(name) == b"theirs"


async def test_transact_repeats_until_it_commits(adb, name):
    async def count(tx):
        number = await tx.config.get(name, 0) + 1
        await tx.config.put(name, number)
        return number

    assert sorted(await asyncio.gather(*(adb.transact(count) for _ in range(10)))) == list(range(1, 11))


def test_threads_that_share_a_lock_take_turns(db, name):
    lock = db.lock(name)

    def count(_):
        with lock as held:
            held.client.config.put(name, db.config.get(name, 0) + 1)
            return held.token

    with ThreadPoolExecutor(4) as threads:
        assert len(set(threads.map(count, range(20)))) == 20
    assert (db.config.get(name), lock.holder()) == (20, None)


def test_a_lock_is_held_until_it_is_released(db, name):
    db.lock(name, value="me").acquire()
    gc.collect()
    assert (db.lock(name).try_acquire(), db.lock(name).holder().value) == (None, b"me")
    for timeout in (0, 0.1):
        with pytest.raises(meshstore.DeadlineExceeded, match=name) as raised:
            db.lock(name, timeout=timeout).acquire()
        assert raised.value.cause == "LOCK_HELD"


def test_a_former_holder_cannot_write(db, name):
    with db.lock(name, ttl=3) as held:
        with held.client.transaction() as tx:
            tx.state.put(name, "first")
        db.call("Lease/Revoke", {"id": held.id})
        with pytest.raises(meshstore.LockLost):
            held.client.state.put(name, "second")
        with pytest.raises(meshstore.LockLost), held.client.transaction() as tx:
            tx.state.put(name, "second")
        assert held.wait_lost(30)
        assert held.lost
    assert db.state.get(name) == b"first"


def test_closing_ends_leases_locks_and_watches(node, db, name):
    other = node.connect()
    other.state.put(name, "here", lease=other.lease(60).acquire())
    other.lock(name).acquire()
    with ThreadPoolExecutor(1) as thread:
        looped = thread.submit(list, other.config.watch(name))
        other.close()
        assert looped.result(30) == []
    assert (db.state.get(name), db.lock(name).holder()) == (None, None)
    with pytest.raises(meshstore.Closed):
        other.state.get(name)
    other.close()


def test_a_watch_shows_the_content_and_then_each_change(values):
    values.put_many({"a": 1, "b": 2})
    with values.watch(current=True) as changes:
        values.put("a", 3)
        values.delete("b")
        values.clear()
        seen = [next(changes) for _ in range(6)]
    assert [(change.kind, change.key, change.value, change.previous) for change in seen] == [
        ("put", "a", 1, None),
        ("put", "b", 2, None),
        ("current", "", None, None),
        ("put", "a", 3, 1),
        ("delete", "b", None, 2),
        ("clear", "", None, None),
    ]


def test_a_watch_can_be_continued_without_a_gap(things):
    with things.watch({"n": {"$gt": 0}}) as changes:
        things.insert_many({"n": n} for n in range(3))
        assert next(changes).value["n"] == 1
    with things.watch({"n": {"$gt": 0}}, after=changes.revision) as again:
        seen = [next(again), next(again)]
        assert [change.value["n"] for change in seen] == [1, 2]
        assert (again.revision, again.next(timeout=0)) == (seen[1].revision, None)


async def test_cancelled_waits_lose_no_change(adb, name):
    values = adb.namespace(name)
    seen = []
    async with values.watch() as changes:
        for n in range(100):
            waiting = asyncio.ensure_future(changes.__anext__())
            await values.put("a", n)
            waiting.cancel()
            seen += [
                one.value for one in await asyncio.gather(waiting, return_exceptions=True) if hasattr(one, "value")
            ]
        while len(seen) < 100:
            seen.append((await changes.next(timeout=30)).value)
    assert seen == list(range(100))


async def test_a_cancelled_task_leaves_the_queue_of_a_lock(adb, name):
    async def until_waiting(count):
        while (await adb.call("Lock/Show", {"name": name}))["waiting"] != count:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    async with adb.lock(name):
        waiter = asyncio.create_task(adb.lock(name, ttl=600).acquire())
        await asyncio.wait_for(until_waiting(1), 30)
        waiter.cancel()
        await asyncio.wait_for(until_waiting(0), 30)
    assert await adb.lock(name).holder() is None


async def test_the_wrong_kind_of_statement_is_explained(db, adb, name):
    with pytest.raises(TypeError, match="write `async with`"), adb.lock(name):
        pass
    with pytest.raises(TypeError, match="write `async for`"):
        list(adb.state.keys())
    with pytest.raises(TypeError, match="write `with`"):
        async with db.transaction():
            pass
    with pytest.raises(meshstore.InvalidArgument, match="async function"):
        await adb.transact(lambda tx: None)


def test_the_revision_of_a_transaction_is_a_plain_attribute(db, values):
    def write(tx):
        tx.revision = 0
        tx.namespace(values.name).put("a", 1)
        return tx

    assert db.transact(write).revision == values.entry("a").revision
