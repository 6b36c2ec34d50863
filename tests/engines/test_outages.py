"""Faults of the store. Each scenario has an engine in every language, on a node that is named after it."""

import shutil
import time
from itertools import count, permutations, product

import pytest
from meshstore.testing import Cluster

from processes import TTL
from waiting import until, until_equal

OUTAGE = 3 * TTL
"""For how many seconds a fault lasts. That also exceeds the deadline of a client's call."""
SCHEDULE = 30
"""In how many seconds a schedule covers all types of faults."""

STORE_FAULTS = {
    "down": lambda cluster: cluster.kill("all"),
    "frozen": lambda cluster: cluster.pause("all"),
    "without-quorum": lambda cluster: cluster.kill("followers"),
}


@pytest.fixture
def cluster():
    with Cluster(3) as cluster:
        yield cluster
        print(cluster.timeline())


@pytest.fixture
def mesh(new_mesh, programs):
    """A star around the node `hub`, which also has a route from each language to the absent node `spare`."""
    routes = {f"{language}-{peer}": 1 for language, peer in product(programs, ["hub", "spare"])}
    mesh = new_mesh([*programs, "hub", "spare"], routes)
    mesh.start(programs["rust"], "hub").declare("advertise gateway ready")
    return mesh


@pytest.fixture
def engines(mesh, programs):
    """Engines that have made one declaration of each kind, and follow the graph."""
    engines = {language: mesh.launch(program, language) for language, program in programs.items()}
    for engine in engines.values():
        engine.declare("link spare down", "state busy", "subscribe news", "advertise billing ready")
        until_equal(lambda engine=engine: engine.resolve("gateway"), ["hub"])
    return engines


def sit_out_the_fault(engines):
    """Waits out a fault, while the engines serve from their local graphs and accept a new declaration."""
    for engine in engines.values():
        engine.wait_for_status("degraded")
    time.sleep(OUTAGE)
    for engine in engines.values():
        engine.wait_for_status("degraded")
        assert engine.resolve("gateway") == ["hub"]
        assert engine.do("hop hub") == "hub"
        engine.do("advertise shop ready")


def assert_all_is_restored(mesh, engines):
    for node, engine in engines.items():
        engine.wait_for_status("connected")
        engine.do("ready")
        assert mesh.links(node) == {"hub": True, "spare": False}
        assert mesh.db.node_states.get(node) == "busy"
        assert mesh.services(node) == ["billing", "shop"]
    mesh.db.mailbox("suite").publish("news", "headline")
    for engine in engines.values():
        engine.wait_for("done headline")
        until_equal(lambda engine=engine: sorted(engine.resolve("shop")), sorted(engines))
        for node in engines:
            assert engine.do(f"request {node} echo:back 50000") == f"{node} back"


@pytest.mark.parametrize("fault", STORE_FAULTS)
def test_engines_outlast_the_store(cluster, mesh, engines, fault):
    tokens = {node: mesh.token(node) for node in engines}
    for node in engines:
        mesh.send(node, "sleep:3000")
    for engine in engines.values():
        engine.wait_for("got sleep:3000")

    STORE_FAULTS[fault](cluster)
    sit_out_the_fault(engines)
    cluster.heal()

    assert_all_is_restored(mesh, engines)
    mesh.wait_until_empty(*engines)
    assert {node: mesh.token(node) for node in engines} == tokens
    assert {node: len(engine.events("got sleep:3000")) for node, engine in engines.items()} == dict.fromkeys(engines, 1)


def test_engines_that_were_cut_off_rejoin(cluster, mesh, engines):
    tokens = {node: mesh.token(node) for node in engines}
    cluster.partition("clients", "all")
    sit_out_the_fault(engines)
    cluster.heal()

    assert_all_is_restored(mesh, engines)
    for node, token in tokens.items():
        assert mesh.token(node) > token


def test_engines_that_were_replaced_while_cut_off_end(cluster, mesh, engines, programs):
    cluster.partition("clients", "all")
    # A partition affects all clients alike, so the old engines are frozen until their successors have joined.
    for engine in engines.values():
        engine.wait_for_status("degraded")
        engine.freeze()
    cluster.heal()
    successors = [mesh.start(programs["rust"], node) for node in engines]
    tokens = {node: mesh.token(node) for node in engines}

    for engine in engines.values():
        engine.thaw()
    assert {node: engine.outcome() for node, engine in engines.items()} == dict.fromkeys(engines, "ended replaced")
    assert {node: mesh.token(node) for node in engines} == tokens
    for successor in successors:
        successor.stop()


def test_of_two_engines_that_start_during_an_outage_the_later_one_stays(cluster, mesh, programs):
    def launch_all():
        engines = {language: mesh.launch(program, language) for language, program in programs.items()}
        for engine in engines.values():
            engine.wait_for_status("degraded")
        return engines

    cluster.kill("all")
    earlier = launch_all()
    # The store cannot order processes that start within 2 s of each other.
    time.sleep(3)
    later = launch_all()
    for engine in earlier.values():
        engine.freeze()
    cluster.heal()
    for engine in later.values():
        engine.do("ready")
    tokens = {node: mesh.token(node) for node in programs}

    for engine in earlier.values():
        engine.thaw()
    until(lambda: all(earlier[node].events("ended") or later[node].events("ended") for node in programs))
    assert {node: earlier[node].events("ended") for node in programs} == {node: ["ended replaced"] for node in programs}
    assert {node: mesh.token(node) for node in programs} == tokens


def test_engines_stop_while_the_store_is_away(cluster, mesh, engines):
    for node, engine in engines.items():
        mesh.send(node, "sleep:600000")
        engine.wait_for("got")
    cluster.pause("all")
    for engine in engines.values():
        engine.begin_stop()
    assert {node: engine.outcome() for node, engine in engines.items()} == dict.fromkeys(engines, "ended stopped")


@pytest.mark.parametrize("fault", ["kill", "partition"])
def test_requests_survive_a_change_of_the_leader(cluster, mesh, engines, fault):
    callers = list(engines)
    callees = dict(zip(callers, callers[1:] + callers[:1], strict=True))
    for caller, callee in callees.items():
        engines[caller].begin(f"request {callee} sleep:3000 50000")
    for engine in engines.values():
        engine.wait_for("got sleep:3000")

    cluster.run(fault, "leader")

    for caller, callee in callees.items():
        assert engines[caller].result() == f"ok {callee}"
    mesh.wait_until_empty(*engines)
    # A claim of 2 s may expire during the election, which causes a second attempt. A duplicate request would appear as
    # another first attempt.
    for engine in engines.values():
        assert len(engine.events("got sleep:3000 attempt=1")) == 1


def test_no_mail_is_lost_under_a_schedule_of_faults(cluster, mesh, engines):
    sent = {node: set() for node in engines}
    numbers = count()
    with cluster.chaos(seed=7):
        end = time.monotonic() + SCHEDULE
        while time.monotonic() < end:
            for sender, destination in permutations(engines, 2):
                content = f"letter-{next(numbers)}"
                # A message whose sender gets an error may or may not arrive.
                if engines[sender].attempt(f"route {destination} {content} 600000").startswith("ok"):
                    sent[destination].add(f"done {content}")
            time.sleep(0.1)

    for node, engine in engines.items():
        until_equal(lambda node=node, engine=engine: sent[node] - set(engine.events("done")), set())
        engine.wait_for_status("connected")
        assert engine.events("undeliverable") == []
        assert sent[node]
    mesh.wait_until_empty("hub", *engines)


def test_engines_start_from_the_cache_file_of_any_language(cluster, mesh, programs, tmp_path):
    for writer, program in programs.items():
        file = tmp_path / writer
        engine = mesh.start(program, writer, file)
        until(lambda file=file: file.exists() and b"gateway" in file.read_bytes())
        engine.kill()
    cluster.kill("all")
    outage_began = time.time()

    for writer, reader in product(programs, programs):
        file = shutil.copy(tmp_path / writer, tmp_path / f"{writer}-for-{reader}")
        least_age_ms = int((time.time() - outage_began) * 1000)
        engine = mesh.launch(programs[reader], writer, file)
        assert engine.do("resolve gateway") == f"hub={mesh.hosts['hub']}:8443/v2"
        assert engine.do("hop hub") == "hub"
        assert int(engine.do("age")) >= least_age_ms
        engine.kill()

    engines = {language: mesh.launch(program, language, tmp_path / language) for language, program in programs.items()}
    for engine in engines.values():
        engine.do("advertise shop ready")
        engine.wait_for_status("degraded")
    cluster.heal()
    for engine in engines.values():
        engine.wait_for_status("connected")
        until_equal(lambda engine=engine: sorted(engine.resolve("shop")), sorted(engines))
