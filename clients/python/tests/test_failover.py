import asyncio
from collections import Counter

import pytest

import meshstore
from meshstore.testing import LocalCluster

WRITES = 10_000
WRITERS = 50
KILLS = 3


@pytest.mark.second_tier
async def test_no_write_is_lost_or_doubled_while_leaders_die(tmp_path):
    """Documents get their ids from the cluster, so an insert that is executed twice makes two."""
    with LocalCluster(tmp_path, size=3) as cluster:
        db = await meshstore.aio.connect(cluster.url + "/?deadline=60s", service="test")
        events = db.collection("events")
        numbers = iter(range(WRITES))
        acknowledged = []
        await events.declare()
        changes = await events.watch({})
        killed = []
        all_run = asyncio.Lock()

        async def write():
            for number in numbers:
                acknowledged.append(await events.insert({"number": number}))
                if number % (WRITES // (KILLS + 1)) == 0 and number > 0:
                    await kill_the_leader()

        async def kill_the_leader():
            async with all_run:
                # A write is always answered by the leader; the status may name a former one.
                killed.append((await db.call("Mesh/PutState", {"key": "probe"}))["leader_id"])
                cluster.kill(killed[-1])
                await db.state.put("probe", "answered by the next leader")
                await asyncio.to_thread(cluster.start)

        await asyncio.gather(*(write() for _ in range(WRITERS)))
        stored = await events.find({}).to_list()
        watched = [(await changes.next(timeout=60)).key for _ in range(WRITES)]
        await db.close()

    assert len(killed) == KILLS
    assert Counter(event["number"] for event in stored) == Counter(range(WRITES))
    assert sorted(event["_id"] for event in stored) == sorted(acknowledged) == sorted(watched)


def test_without_a_majority_the_outcome_of_a_write_is_unknown(tmp_path):
    with LocalCluster(tmp_path, size=2, config="[raft]\nelection_min_ms = 900\nelection_max_ms = 1000") as cluster:
        db = cluster.connect()
        leader = db.call("Mesh/PutState", {"key": "a"})["leader_id"]
        cluster.kill(3 - leader)
        with pytest.raises(meshstore.OutcomeUnknown):
            db.with_deadline(0.5).state.put("a", "b")
    with pytest.raises(meshstore.Unavailable):
        db.with_deadline(0.2).state.get("a")
    with pytest.raises(meshstore.Unavailable) as raised:
        meshstore.connect(cluster.url + "/?deadline=200ms")
    assert raised.value.cause == "UNREACHABLE"
