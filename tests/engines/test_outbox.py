"""Outboxes, and restores of the store. `tests/contract/engines/outbox.rs` has what needs no real crash or clock."""

import os
import subprocess
from itertools import count

import pytest
from meshstore.testing import LocalCluster

from waiting import until, until_equal

KILLS = 6
BURST = 300
"""How many sends an engine is asked for before each kill."""


@pytest.fixture
def cluster(tmp_path):
    with LocalCluster(tmp_path / "cluster") as cluster:
        yield cluster


@pytest.fixture
def mesh(new_mesh):
    return new_mesh("ab", {"a-b": 1})


@pytest.fixture
def outbox(tmp_path):
    return tmp_path / "outbox"


def take_all(mailbox):
    contents = []
    while deliveries := mailbox.receive(1000, timeout=0):
        contents += [delivery.content().decode() for delivery in deliveries]
        mailbox.ack(deliveries)
    return contents


def wait_until_sent(engine):
    until_equal(lambda: engine.do("outbox"), "0")


def meshstore(cluster, *arguments):
    command = [os.environ["MESHSTORE_BINARY"], *map(str, arguments)]
    subprocess.run(command, env={**os.environ, **cluster.env}, check=True)


def restore(cluster, backup):
    cluster.stop()
    node = ["--config", cluster.config_file, "--node", 1, "--data", cluster.directory / "1"]
    meshstore(cluster, "backup", "restore", backup, *node, "--set-aside")
    cluster.start()


def test_a_site_sends_through_an_outage_and_a_crash(cluster, mesh, program, outbox):
    b = mesh.start(program, "b")
    b.declare("subscribe news")
    cluster.kill("all")
    a = mesh.launch(program, "a", outbox=outbox)
    for command in ("send b direct", "publish news published", "route b routed 600000"):
        a.do(command)
    a.kill()

    a = mesh.launch(program, "a", outbox=outbox)
    assert a.do("outbox") == "3"
    cluster.heal()
    wait_until_sent(a)
    b.wait_for("done routed")
    mesh.wait_until_empty("a", "b")
    assert sorted(b.events("done")) == ["done direct", "done published", "done routed"]


def test_each_message_arrives_once_and_in_order_across_kills_and_lost_responses(cluster, mesh, program, outbox):
    # Publications have no ids, so a duplicate could not replace its original.
    inbox = mesh.db.mailbox("inbox")
    inbox.subscribe("readings")
    numbers = count()
    accepted = set()
    for kill in range(KILLS):
        engine = mesh.start(program, "a", outbox=outbox)
        if kill % 2:
            cluster.drop_answers()
        burst = [next(numbers) for _ in range(BURST)]
        for number in burst:
            engine.begin(f"publish readings {number}")
        for _ in range(BURST // 3):
            assert engine.result() == "ok"
        engine.kill()
        # The first result is that of `ready`.
        accepted.update(burst[: len(engine.events("ok")) - 1])
        cluster.heal()

    wait_until_sent(mesh.start(program, "a", outbox=outbox))
    arrived = [int(content) for content in take_all(inbox)]
    assert arrived == sorted(set(arrived))
    assert accepted - set(arrived) == set()


def test_what_expires_or_is_refused_goes_to_the_program(cluster, mesh, program, outbox):
    cluster.kill("all")
    engine = mesh.launch(program, "a", outbox=outbox)
    for command in ("send inbox first", "route b stale 1", f"send {'x' * 300} invalid", "send inbox last"):
        engine.do(command)
    cluster.heal()

    wait_until_sent(engine)
    assert take_all(mesh.db.mailbox("inbox")) == ["first", "last"]
    until_equal(lambda: [line.split()[1] for line in engine.events("refused")], ["stale", "invalid"])
    assert "expired" in engine.wait_for("refused stale")


def test_a_full_outbox_refuses_until_the_store_is_back(cluster, mesh, program, outbox):
    cluster.kill("all")
    engine = mesh.launch(program, "a", outbox=outbox)
    send = f"send inbox {'x' * 400_000}"
    assert [engine.attempt(send).split()[:2] for _ in range(3)] == [["ok"], ["ok"], ["error", "full"]]
    cluster.heal()

    wait_until_sent(engine)
    engine.do(send)
    engine.stop()
    assert len(take_all(mesh.db.mailbox("inbox"))) == 3


def test_a_second_process_on_a_directory_fails_without_replacing_the_first(mesh, program, outbox):
    first = mesh.start(program, "a", outbox=outbox)
    token = mesh.token("a")
    assert mesh.launch(program, "a", outbox=outbox).outcome().startswith("failed invalid")
    assert mesh.token("a") == token
    first.stop()


def test_a_damaged_outbox_fails_the_start(cluster, mesh, program, outbox):
    cluster.kill("all")
    engine = mesh.launch(program, "a", outbox=outbox)
    engine.do("send inbox precious")
    engine.kill()
    file = max(outbox.iterdir(), key=lambda file: file.stat().st_size)
    file.write_bytes(file.read_bytes().replace(b"precious", b"previous"))
    cluster.heal()

    engine = mesh.launch(program, "a", outbox=outbox)
    assert "damaged" in until(lambda: engine.events("failed", "refused"))[0]
    assert take_all(mesh.db.mailbox("inbox")) == []


def test_engines_notice_a_restore(cluster, mesh, program, outbox, tmp_path):
    running = mesh.start(program, "b")
    meshstore(cluster, "backup", "create", tmp_path / "backup")
    running.declare("advertise billing ready")
    mesh.start(program, "a", outbox=outbox).stop()
    assert running.events("restored") == []

    restore(cluster, tmp_path / "backup")

    running.wait_for("restored")
    running.do("ready")
    until_equal(lambda: mesh.services("b"), ["billing"])
    restarted = mesh.start(program, "a", outbox=outbox)
    restarted.do("send b after")
    running.wait_for("done after")
    restarted.stop()
    again = mesh.start(program, "a", outbox=outbox)
    again.stop()
    assert [len(engine.events("restored")) for engine in (running, restarted, again)] == [1, 1, 0]
