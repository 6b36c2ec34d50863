import asyncio
import contextlib
import itertools
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

import meshstore
from meshstore import LinkReport, Path
from meshstore.testing import LocalCluster


def spec(mesh, nodes, routes):
    """`routes` are the fields of each route by its two ends."""
    return {
        "mesh": {"mesh_name": mesh, "allow_join": "CLOSED"},
        "nodes": [{"fields": {"node_name": node, "ip_address": f"10.0.0.{n + 1}"}} for n, node in enumerate(nodes)],
        "routes": [{"source": a, "target": b, "fields": fields} for (a, b), fields in routes.items()],
    }


def square(mesh, cost=1):
    """From a to d over b or c."""
    a, b, c, d = nodes = [f"{letter}.{mesh}" for letter in "abcd"]
    return spec(mesh, nodes, {ends: {"bidirectional": True, "cost": cost} for ends in [(a, b), (a, c), (b, d), (c, d)]})


@pytest.fixture
def nodes(db, name):
    db.topology.apply(square(name))
    return [f"{letter}.{name}" for letter in "abcd"]


def until(paths, condition):
    while not condition():
        assert paths.changed(timeout=30)


def test_a_node_is_present_with_its_state_until_it_leaves(db, name, nodes):
    a, b, *_ = nodes
    with db.engine(name, a, ttl=2, state={"load": 1}) as engine:
        assert db.node_states.get(a) == {"load": 1}
        engine.set_state({"load": 2})
        db.state.put(name, "mine", lease=engine)
        reported = engine.report_links({b: LinkReport(latency=0.007, loss=0.25), "gone": LinkReport(up=False)})
        assert reported.unknown_peers == ["gone"]
        assert not engine.wait_lost(timeout=3)
        shown = db.topology.presence(a)
        assert shown["presence"]["token"] == engine.token
        assert shown["links"] == [{"peer": b, "up": True, "latency_us": 7000, "loss": 0.25}]
        assert db.node_states.get(a) == {"load": 2}
        paths = engine.paths()
    assert (db.topology.presence(a)["presence"], db.node_states.get(a), db.state.get(name)) == (None, None, None)
    assert engine.lost
    assert engine.receive() is None
    for call in (paths.changed, engine.paths):
        with pytest.raises(meshstore.Closed, match="has left"):
            call()


def test_a_replaced_engine_is_fenced_and_told(db, name, nodes):
    a, b, *_ = nodes
    first = db.engine(name, a, ttl=60, claim_time=600).join()
    first.send(a, "work")
    claimed = first.receive()
    assert claimed.claim_time == 600
    assert (first.receive(timeout=0), first.lost) == (None, False)
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(first.receive)
        second = db.engine(name, a).join()
        with pytest.raises(meshstore.LockLost, match="another process"):
            waiting.result(30)
    assert first.lost
    writes = [claimed.ack, lambda: first.send(b, "x"), lambda: first.report_link(b), lambda: first.report_applied(1)]
    for write in [*writes, lambda: first.set_state(1), lambda: first.client.state.put(name, "x")]:
        with pytest.raises(meshstore.LockLost):
            write()
    first.leave()
    assert second.receive(timeout=30).delivery_count == 2
    assert db.topology.presence(a)["presence"]["token"] == second.token > first.token


def test_eviction_ends_the_loop_and_the_paths(db, name, nodes):
    a, b, *_ = nodes
    with db.engine(name, a, ttl=60) as engine, db.engine(name, b), ThreadPoolExecutor() as threads:
        engine.report_link(b)
        paths = engine.paths()
        assert paths.next_hop(b) == b
        loop = threads.submit(list, engine)
        node = db.topology.node(name=a)
        db.topology.evict_node(node["mesh_id"], node["node_id"], reason="test")
        assert loop.result(30) == []
        assert engine.lost
        until(paths, lambda: paths.next_hop(b) is None)


def test_a_failure_holds_up_the_confirmation(db, name, nodes):
    with db.engine(name, nodes[0]) as engine:
        mesh = db.topology.mesh(name=name)["mesh_id"]

        def failed_change(cost):
            revision = db.topology.apply(square(name, cost), confirm_within=600)["revision"]
            engine.report_failure(revision, "no such interface")
            with pytest.raises(meshstore.Refused, match="no such interface"):
                db.topology.confirm(revision)
            return revision

        def costs():
            return {route["cost"] for route in db.topology.show(mesh)["routes"]}

        assert len(db.topology.reject(failed_change(2))["edits"]) == 4
        assert costs() == {1}
        revision = failed_change(3)
        db.topology.confirm(revision, despite_failures=True)
        assert costs() == {3}
        with pytest.raises(meshstore.Refused):
            db.topology.reject(revision)
        engine.report_applied(revision)
        [applied] = [node for node in db.topology.applied(mesh)["nodes"] if node["revision"]]
        assert (applied["revision"], applied["failure"]) == (revision, None)


def test_the_store_answers_what_a_failure_would_cut_off(db, name, nodes):
    a, b, c, d = nodes
    assert db.topology.paths(a).unreachable == [b, c, d]
    assert db.topology.paths(a, to=[d], assume_up=True).paths == {d: Path(2, (b, c), (a, b, d))}
    found = db.topology.paths(a, to=[c, d], assume_up=True, without_nodes=[b], without_routes=[(d, c)])
    assert (list(found.paths), found.unreachable) == ([c], [d])


async def test_engines_forward_along_paths_that_follow_changes(adb, name, nodes):
    a, b, c, d = nodes
    async with contextlib.AsyncExitStack() as stack:
        engines = {node: await stack.enter_async_context(adb.engine(name, node)) for node in nodes}
        await engines[b].report_links({a: LinkReport(latency=0.009), d: LinkReport(latency=0.009)})
        await engines[c].report_links({a: LinkReport(latency=0.001), d: LinkReport(latency=0.001)})
        by_cost, by_latency = await asyncio.gather(engines[a].paths(), engines[a].paths("latency"))
        assert (by_cost.next_hop(d), by_cost.next_hop(a), by_cost.next_hop("nobody")) == (b, None, None)
        assert by_latency.path(d) == Path(2000, (c,), (a, c, d))
        assert by_cost.node(b)["ip_address"] == "10.0.0.2"

        await adb.topology.apply(square(f"other-{name}"))
        assert not await by_cost.changed(timeout=0.2)
        for waiting in (by_cost.changed(), engines[a].receive()):
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(waiting, 0.05)

        changed = asyncio.create_task(by_cost.changed(timeout=30))
        await engines[b].leave()
        assert await changed
        await engines[a].send(by_cost.next_hop(d), "hello")
        async for delivery in engines[c]:
            await delivery.forward((await engines[c].paths()).next_hop(d), await delivery.content())
            break
        arrived = (await engines[d].receive(timeout=30)).message
        assert (arrived.sender, arrived.content) == (c, b"hello")


@pytest.mark.parametrize("seed", range(12))
def test_local_paths_are_those_of_the_store(db, name, seed):
    dice = random.Random(seed)
    # In UTF-16 the last two would be in the other order.
    nodes = [f"{letter}.{name}" for letter in ["a", "B", "c", "d", "e", "f", "é", "\uff41", "\U0001d41a"]]

    def status():
        return dice.choices(["STATUS_ACTIVE", "STATUS_STOPPING"], [7, 1])[0]

    def change_topology():
        # Few different weights, so that many paths are equally short.
        routes = {
            ends: {
                "bidirectional": dice.random() < 0.6,
                "cost": dice.choice([0, 1, 1, 2, 3]),
                "latency": dice.choice([0, 0.0015, 0.0025, 1, 1, 2, 5e6]),
                "status": status(),
            }
            for ends in itertools.permutations(nodes, 2)
            if dice.random() < 0.25
        }
        # A bidirectional route leaves no room for another between its nodes.
        for a, b in list(routes):
            if (a, b) in routes and (b, a) in routes:
                routes[a, b]["bidirectional"] = routes[b, a]["bidirectional"] = False
        wanted = spec(name, nodes, routes)
        for node in wanted["nodes"]:
            node["fields"]["status"] = status()
        db.topology.apply(wanted)

    def report(node):
        peers = dice.sample([peer for peer in nodes if peer != node], 6)
        latencies = [None, None, 0, 0.001, 0.002]
        engines[node].report_links({peer: LinkReport(dice.random() < 0.9, dice.choice(latencies)) for peer in peers})

    change_topology()
    engines = {node: db.engine(name, node, ttl=60).join() for node in nodes}
    followed = {(node, metric): engines[node].paths(metric) for node in nodes[:3] for metric in ("cost", "latency")}
    for node in nodes:
        report(node)
    longest = 0
    for _ in range(8):
        report(dice.choice(nodes[:3]))
        if dice.random() < 0.5:
            change_topology()
        # A join always changes the graph, so its token is the revision to wait for.
        leaving, joining = dice.sample(nodes[3:], 2)
        engines[leaving].leave()
        engines[joining] = db.engine(name, joining, ttl=60).join()
        for (node, metric), paths in followed.items():
            until(paths, lambda paths=paths, revision=engines[joining].token: paths.revision >= revision)
            local, stored = paths.snapshot(), db.topology.paths(node, metric=metric)
            assert (local.paths, local.unreachable) == (stored.paths, stored.unreachable)
            longest = max([longest, *(len(path.nodes) for path in local.paths.values())])
        report(joining)
    assert longest >= 3


@pytest.mark.second_tier
def test_an_engine_outlives_the_leader_but_not_the_cluster(tmp_path):
    with LocalCluster(tmp_path, size=3) as cluster, ThreadPoolExecutor() as threads, cluster.connect() as db:
        db.topology.apply(square("m"))
        a, b = (db.engine("m", node, ttl=15).join() for node in ("a.m", "b.m"))
        paths = a.paths()
        waiting = threads.submit(a.receive, 60)
        cluster.kill(db.call("Mesh/PutState", {"key": "probe"})["leader_id"])
        b.send("a.m", "after the election")
        b.report_link("a.m")
        assert waiting.result().content() == b"after the election"
        until(paths, lambda: paths.next_hop("b.m") == "b.m")

        brief = db.with_deadline(2).engine("m", "c.m", ttl=2).join()
        cluster.stop()
        with pytest.raises(meshstore.Unavailable, match="could not be renewed"):
            brief.receive()
        assert brief.lost
        assert paths.next_hop("b.m") == "b.m"
        cluster.start()


def test_bad_input_is_refused_and_replaces_nobody(db, name, nodes):
    a, b, *_ = nodes
    with db.engine(name, a) as engine:
        calls = [
            ("node", lambda: db.engine(name, None)),
            ("ttl", lambda: db.engine(name, a, ttl=0)),
            ("ttl_ms", lambda: db.engine(name, a, ttl=0.5).join()),
            ("state", lambda: db.engine(name, a, state={1})),
            ("claim_time", lambda: db.engine(name, a, claim_time=-1)),
            ("latency", lambda: engine.report_link(b, latency=-1)),
            ("latency", lambda: engine.report_link(b, latency=5000)),
            ("loss", lambda: engine.report_link(b, loss=2)),
            ("up", lambda: engine.report_link(b, up=None)),
            ("links", lambda: engine.report_links({b: True})),
            ("reason", lambda: engine.report_failure(1, None)),
            ("revision", lambda: engine.report_applied(2**60)),
            ("metric", lambda: engine.paths("hops")),
            ("to", lambda: db.topology.paths(a, to=b)),
            ("without_routes", lambda: db.topology.paths(a, without_routes=[a, b])),
        ]
        for field, call in calls:
            with pytest.raises(meshstore.InvalidArgument, match=field):
                call()
        for call in (db.engine(name, "nobody").join, lambda: engine.report_link("nobody")):
            with pytest.raises(meshstore.NotFound, match="nobody"):
                call()
        assert db.topology.presence(a)["presence"]["token"] == engine.token
