"""The transaction of a delivery, deferred writes, and the options that all ways to send share."""

import asyncio
import contextlib

import pytest
from test_run import line, running, until  # noqa: F401 (a fixture)

import meshstore
from meshstore import Envelope, Outgoing, Service, UpdateOne


def test_each_order_is_billed_once_at_any_concurrency(db, name, things, values):
    def bill(delivery):
        with delivery.transaction() as tx:
            tx.collection(things.name).insert({"order": delivery.message.id})
            tx.namespace(values.name).increment("apples", -1)
            tx.publish(f"{name}.billed", delivery.message.id)

    orders, audit = db.mailbox(name), db.mailbox(f"{name}-audit")
    audit.subscribe(f"{name}.billed")
    db.mailbox("shop").send_many([Outgoing(name, "order")] * 60)
    with running(orders.runner(concurrency=8, max_attempts=1), bill):
        until(lambda: orders.status().depth == 0)
    assert (things.count({}), values.get("apples"), audit.status().ready, orders.status().dead_letters) == (
        60,
        -60,
        60,
        0,
    )


async def test_an_async_handler_replies_in_its_transaction(adb, name):
    async def handle(delivery):
        async with delivery.transaction() as tx:
            await tx.state.put(name, delivery.envelope.headers["name"])
            await tx.reply("hello")

    runner = adb.mailbox(name).runner()
    run = asyncio.ensure_future(runner.run(handle))
    await runner.ready(30)
    reply = await adb.mailbox("shop").request(name, "", envelope=Envelope(headers={"name": "Ada"}))
    assert (reply.content, await adb.state.get(name)) == (b"hello", b"Ada")
    runner.stop()
    await run


def test_a_block_that_raises_keeps_the_claim_and_changes_nothing(db, name):
    db.mailbox("shop").send(name, "order")
    delivery = db.mailbox(name).next()
    with contextlib.suppress(ZeroDivisionError), delivery.transaction() as tx:
        tx.state.put(name, "billed")
        tx.send(name, "again")
        raise ZeroDivisionError
    with pytest.raises(meshstore.InvalidArgument, match="has ended"):
        tx.send(name, "late")
    delivery.ack()
    with pytest.raises(meshstore.NotFound), delivery.transaction() as tx:
        tx.state.put(name, "billed")
    assert (db.state.get(name), db.mailbox(name).status().depth) == (None, 0)


def test_a_deferred_write_that_fails_ends_the_transaction(db, values):
    def body(tx):
        tx.namespace(values.name).put("kept", 1)
        tx.namespace(values.name).put("leased", 1, lease=7)
        tx.namespace(values.name).get("other")

    with pytest.raises(meshstore.Refused, match="Storage/Set"):
        db.transact(body)
    assert values.get("kept") is None


def test_a_bulk_write_of_many_updates_is_atomic(things):
    things.insert({"_id": "a", "n": 0})
    assert things.bulk_write([UpdateOne({"_id": "a"}, {"$inc": {"n": 1}})] * 1_100).modified_count == 1_100
    assert things.get("a")["n"] == 1_100


def test_a_runner_routes_to_a_service_with_the_options_of_send(db, name, line):  # noqa: F811
    first, middle, last = (db.engine(name, node) for node in line)
    last.advertise("billing")
    arrived = []
    with running(first, print), running(middle, print), running(last, arrived.append):
        options = {"dedup_key": "once", "envelope": Envelope(headers={"a": "1"}, ordering_key="k")}
        assert [first.route(Service("billing"), "order", **options).duplicate for _ in range(2)] == [False, True]
        assert [first.route(node, "order", **options).duplicate for node in (line[2], line[2])] == [False, True]
        until(lambda: len(arrived) == 2)
    assert [(one.service, one.envelope.hops, one.envelope.headers["a"]) for one in arrived] == [
        ("billing", 0, "1"),
        (None, 2, "1"),
    ]


def test_a_transaction_without_a_delivery_sends_and_routes_with_its_commit(db, name, line):  # noqa: F811
    def order(tx):
        tx.state.put(name, "ordered")
        tx.send("shop", name, "sent")
        tx.route(line[0], line[1], "routed")

    with contextlib.suppress(ZeroDivisionError), db.transaction() as tx:
        order(tx)
        raise ZeroDivisionError
    assert [db.mailbox(each).status().depth for each in (name, line[0])] == [0, 0]
    db.transact(order)
    arrived = []
    with running(db.engine(name, line[0]), print), running(db.engine(name, line[1]), arrived.append):
        until(lambda: arrived)
    assert [arrived[0].message.content, db.mailbox(name).next().message.content] == [b"routed", b"sent"]
