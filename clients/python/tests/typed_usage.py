"""Read by mypy, and never run. Each `type: ignore` is a mistake that it must find, since it reports unused ones."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Optional

from typing_extensions import assert_type

import meshstore
import meshstore.registry


@dataclass
class Order:
    number: int


def blocking(db: meshstore.Client) -> None:
    orders: meshstore.Collection[Order] = db.collection(Order, "orders")
    assert_type(orders.get("a"), Optional[Order])
    assert_type(orders.find({}).to_list(), list[Order])
    assert_type(db.collection("orders").find_one({}), Optional[dict[str, Any]])
    assert_type(db.transact(lambda tx: tx.state.get("a")), Optional[bytes])
    for change in orders.watch({}):
        assert_type(change.value, Optional[Order])
    with db.lock("a") as held, held.client.transaction() as tx:
        assert_type(tx.state.put("a", "b", lease=held), int)
    with db.engine("mesh", "a") as engine:
        assert_type(engine.paths().next_hop("b"), Optional[str])
        for delivery in engine:
            assert_type(delivery, meshstore.Delivery)
            assert_type(delivery.content(), bytes)
        engine.paths("hops")  # type: ignore[arg-type]
    running: meshstore.EngineRunner = db.engine("mesh", "a", cache="a.graph", concurrency=8)
    assert_type(running.run(lambda delivery: delivery.reply("text")), meshstore.StopReason)
    assert_type(running.request(meshstore.Service("billing"), "text").content, bytes)
    db.mailbox("a").runner(cache="a.graph")  # type: ignore[call-arg]
    orders.insert({"number": 1})  # type: ignore[arg-type]
    assert_type(orders.bulk_write([meshstore.InsertOne(Order(1)), meshstore.DeleteOne({})]).deleted_count, int)
    assert_type(orders.aggregate([{"$count": "n"}]).to_list(), list[dict[str, Any]])
    orders.bulk_write([meshstore.InsertOne({"number": 1})])  # type: ignore[arg-type]
    orders.find()  # type: ignore[call-arg]
    db.topology.add_region(region_nmae="a")  # type: ignore[call-arg]


async def awaited(url: str) -> None:
    async with meshstore.aio.connect(url) as db:
        orders = db.collection(Order, "orders")
        assert_type(await orders.get("a"), Optional[Order])
        async for order in orders.find({}):
            assert_type(order, Order)
        async with db.transaction() as tx:
            tx.state.put("a", "b")  # type: ignore[unused-coroutine]
        async with db.engine("mesh", "a") as engine:
            assert_type(await (await engine.paths()).changed(), bool)
            assert_type(await engine.mailbox.receive(10), list[meshstore.aio.Delivery])
            async for delivery in engine:
                delivery.ack()  # type: ignore[unused-coroutine]
        assert_type(await db.mailbox("a").run(lambda delivery: delivery.ack()), meshstore.StopReason)
    storage: meshstore.registry.StorageBackend = await meshstore.registry.create_storage(meshstore.registry.Settings())
    assert_type(await storage.contracts.get("a"), Optional[meshstore.Contract])
