"""What is specific to runners in Python. `tests/engines` drives the engines of all languages through faults."""

import asyncio
import contextlib
import contextvars
import logging
import os
import pickle
import queue
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from examples import PACKAGE

import meshstore
from meshstore import Service


@contextlib.contextmanager
def running(runner, handler):
    """Yields the future of the run."""
    with ThreadPoolExecutor() as threads:
        run = threads.submit(runner.run, handler)
        try:
            runner.ready(timeout=30)
            yield run
        finally:
            runner.stop()
        run.result(30)


def until(condition):
    deadline = time.monotonic() + 30
    while not (found := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.01)
    return found


@pytest.fixture
def line(db, name):
    """The names of three nodes in a line."""
    a, b, c = nodes = [f"{letter}.{name}" for letter in "abc"]
    db.topology.apply(
        {
            "mesh": {"mesh_name": name, "allow_join": "CLOSED"},
            "nodes": [{"fields": {"node_name": node, "ip_address": f"10.0.0.{n}"}} for n, node in enumerate(nodes, 1)],
            "routes": [{"source": s, "target": t, "fields": {"bidirectional": True}} for s, t in [(a, b), (b, c)]],
        }
    )
    return nodes


def test_a_handler_settles_by_returning_or_raising(db, name, caplog):
    mailbox = db.mailbox(name)
    mailbox.send_many([meshstore.Outgoing(name, text) for text in ("good", "bad", "exit", "rejected", "async")])
    tenant = contextvars.ContextVar("tenant")
    seen = []

    def handle(delivery):
        seen.append(delivery.content())
        assert tenant.get() == "acme"
        if seen[-1] == b"bad":
            raise ValueError("half a surrogate: \ud800")
        if seen[-1] == b"exit":
            raise SystemExit(3)
        if seen[-1] == b"rejected":
            delivery.reject("by the handler")
        return asyncio.sleep(0) if seen[-1] == b"async" else None

    runner = mailbox.runner(max_attempts=2, retry_delay=0.01)
    tenant.set("acme")
    thread = threading.Thread(target=contextvars.copy_context().run, args=[runner.run, handle])
    with caplog.at_level(logging.WARNING, "meshstore"):
        thread.start()
        until(lambda: mailbox.status().dead_letters == 4)
        runner.stop()
        thread.join()
    assert sorted(seen) == [b"async", b"async", b"bad", b"bad", b"exit", b"exit", b"good", b"rejected"]
    reasons = {letter.message.content: letter.reason for letter in mailbox.dead_letters()}
    assert "meshstore.aio" in reasons.pop(b"async")
    assert reasons == {
        b"bad": "ValueError: half a surrogate: ?",
        b"exit": "SystemExit: 3",
        b"rejected": "by the handler",
    }
    assert any(record.exc_info and record.exc_info[0] is ValueError for record in caplog.records)
    assert (mailbox.status().depth, runner.status.state) == (0, "stopped")
    with pytest.raises(meshstore.Refused, match="started before"):
        runner.run(handle)


def test_a_thread_that_has_timed_out_keeps_its_place(db, name):
    mailbox = db.mailbox(name)
    mailbox.send_many([meshstore.Outgoing(name, "stuck"), meshstore.Outgoing(name, "next")])
    unstuck = threading.Event()
    handled = queue.Queue()

    def handle(delivery):
        if delivery.content() == b"stuck":
            unstuck.wait(60)
        else:
            handled.put(delivery.delivery_count)

    with running(mailbox.runner(handler_timeout=0.2, max_attempts=1), handle):
        [letter] = until(lambda: mailbox.dead_letters().to_list())
        assert "longer than" in letter.reason
        # Long enough for the next message to time out, too, if it were claimed.
        time.sleep(0.5)
        assert (mailbox.status().ready, handled.empty()) == (1, True)
        unstuck.set()
        assert handled.get(timeout=30) == 1


def test_threads_work_side_by_side_and_closing_the_client_waits_for_them(node, db, name):
    mailbox = db.mailbox(name)
    mailbox.send_many([meshstore.Outgoing(name, str(n)) for n in range(3)])
    together = threading.Barrier(4)
    with node.connect() as own, ThreadPoolExecutor() as threads:

        def handle(delivery):
            together.wait(30)
            own.state.put(f"{name}/{delivery.content().decode()}", "done")

        run = threads.submit(own.mailbox(name).run, handle, concurrency=3)
        together.wait(30)
        own.close()
        assert run.result(30) == "stopped"
    assert (len(db.state.keys(f"{name}/").to_list()), mailbox.status().depth) == (3, 0)


def test_ctrl_c_lets_the_handler_finish_and_a_signal_handler_can_stop(python, db, name):
    for stop, outcome in [(signal.SIGINT, "interrupted"), (signal.SIGTERM, "stopped")]:
        db.mailbox(name).send(name, "work")
        process = python("""
            import time
            runner = meshstore.connect(url).mailbox(name).runner(shutdown_timeout=60)
            signal.signal(signal.SIGTERM, lambda *_: runner.stop())
            def handle(delivery):
                print("working", flush=True)
                time.sleep(0.5)
            try:
                print(runner.run(handle))
            except KeyboardInterrupt:
                print("interrupted")
        """)
        assert process.stdout.readline() == "working\n"
        process.send_signal(stop)
        assert process.communicate(timeout=30) == (f"{outcome}\n", "")
        assert db.mailbox(name).status().depth == 0


def test_a_handler_that_hangs_does_not_keep_its_message_or_the_process(run, db, name):
    db.mailbox(name).send(name, "work")
    printed = run("""
        runner = meshstore.connect(url).mailbox(name, claim_time=600).runner(shutdown_timeout=0.1)
        print(runner.run(lambda delivery: (runner.stop(), threading.Event().wait())))
    """)
    assert (printed, db.mailbox(name).status().ready) == (["stopped"], 1)


def test_handlers_are_greenlets_under_gevent(run, db, name):
    db.mailbox(name).send_many([meshstore.Outgoing(name, str(n)) for n in range(2)])
    code = """
        runner = meshstore.connect(url).mailbox(name).runner(concurrency=2)
        together = threading.Barrier(2, action=runner.stop)
        print(runner.run(lambda delivery: (together.wait(30), delivery.ack())))
    """
    assert run(code, first="from gevent import monkey; monkey.patch_all()\n") == ["stopped"]
    assert db.mailbox(name).status().depth == 0


async def test_tasks_are_cancelled_after_their_timeout_and_a_cancelled_run_returns_its_messages(adb, name):
    mailbox = adb.mailbox(name, claim_time=600)
    events = asyncio.Queue()

    async def handle(delivery):
        events.put_nowait("started")
        try:
            await asyncio.Event().wait()
        finally:
            events.put_nowait("cancelled")

    await mailbox.send(name, "slow")
    runner = mailbox.runner(handler_timeout=0.1, max_attempts=1)
    run = asyncio.create_task(runner.run(handle))
    assert [await events.get(), await events.get()] == ["started", "cancelled"]
    runner.stop()
    assert (await run, (await mailbox.status()).dead_letters) == ("stopped", 1)

    await mailbox.send(name, "unfinished")
    run = asyncio.create_task(mailbox.run(handle, shutdown_timeout=0.1, max_attempts=1))
    assert await events.get() == "started"
    run.cancel()
    with pytest.raises(asyncio.CancelledError):
        await run
    assert (await events.get(), (await mailbox.status()).ready) == ("cancelled", 1)


def test_a_request_returns_the_reply_or_says_why_not(db, name):
    caller = db.mailbox(f"caller-{name}")
    with pytest.raises(meshstore.NotFound) as nobody:
        caller.request(name, "anyone?")
    assert nobody.value.kind == "consumer"
    has_timed_out = threading.Event()

    def serve(delivery):
        assert delivery.is_request
        if delivery.content() == b"fail":
            raise KeyError("sku")
        if delivery.content() == b"late":
            has_timed_out.wait(60)
        if delivery.content() != b"silent":
            writes = meshstore.Writes().put("state", name, delivery.content())
            delivery.reply(delivery.content().upper(), headers={"status": "ok"}, writes=writes)

    with running(db.mailbox(name).runner(), serve):
        reply = caller.request(name, "ping", timeout=30)
        assert (reply.sender, reply.content, reply.headers["status"]) == (name, b"PING", "ok")
        assert caller.request(name, "silent", timeout=30).content == b""
        with pytest.raises(meshstore.Refused, match="KeyError: 'sku'"):
            caller.request(name, "fail", timeout=30)
        with pytest.raises((meshstore.DeadlineExceeded, meshstore.OutcomeUnknown)):
            caller.request(name, "late", timeout=0.2)
        until(lambda: db.mailbox(name).status().depth == 0)
        has_timed_out.set()
    assert db.state.get(name) == b"ping"


def test_what_a_handler_returns_is_the_reply(db, name):
    results = {b"text": "4.20", b"bytes": b"\xff", b"dict": {"price": 4}}
    caller = db.mailbox(f"caller-{name}")
    with running(db.mailbox(name).runner(), lambda delivery: results[delivery.content()]):
        assert caller.request(name, "text", timeout=30).content == b"4.20"
        assert caller.request(name, "bytes", timeout=30).content == b"\xff"
        with pytest.raises(meshstore.Refused, match="handler's result"):
            caller.request(name, "dict", timeout=30)


async def test_what_an_async_handler_returns_is_the_reply(adb, name):
    async def serve(delivery):
        return (await delivery.content()).upper()

    runner = adb.mailbox(name).runner()
    run = asyncio.create_task(runner.run(serve))
    await runner.ready(timeout=30)
    assert (await adb.mailbox(f"caller-{name}").request(name, "tea", timeout=30)).content == b"TEA"
    runner.stop()
    await run


def test_a_file_that_an_option_names_by_mistake_is_refused(db, node, name, tmp_path):
    file = tmp_path / "mesh.yaml"
    file.write_text("mesh: {name: lab}")
    with pytest.raises(meshstore.InvalidArgument, match="holds other data"):
        db.engine(name, "a", cache=file).run(print)
    assert file.read_text() == "mesh: {name: lab}"
    with pytest.raises(meshstore.InvalidArgument, match="more than 4 MiB"):
        meshstore.connect(node.url, ca="/dev/zero")


async def test_engines_route_resolve_and_serve(adb, name, line):
    a, b, c = line
    arrived = asyncio.Queue()
    statuses = []

    async def handle(delivery):
        if delivery.is_request:
            await delivery.reply(delivery.service)
        else:
            arrived.put_nowait((delivery.message.receiver, delivery.envelope.hops, await delivery.content()))

    first = adb.engine(name, a, on_status=statuses.append, on_undeliverable=arrived.put_nowait)
    middle, last = adb.engine(name, b), adb.engine(name, c, state=1)
    last.advertise("billing", port=8443, tags=["v2"])
    last.subscribe(f"{name}.news")
    runs = [asyncio.create_task(engine.run(handle)) for engine in (first, middle, last)]
    last.set_state({"load": 2})
    for engine in (first, middle, last):
        await engine.ready()
    assert await adb.node_states.get(c) == {"load": 2}

    await first.route(c, "far")
    assert await arrived.get() == (c, 2, b"far")
    lost = await first.route("nobody", "lost")
    assert await arrived.get() == meshstore.Undeliverable(lost.id, "nobody", "", "no-such-node", a)
    await first.send(Service("billing"), "direct")
    assert await arrived.get() == (c, 0, b"direct")
    presence = await first.presence()
    await presence.mailbox.publish(f"{name}.news", "news")
    assert await arrived.get() == (c, 0, b"news")
    assert (await first.request(Service("billing"), "")).content == b"billing"
    assert (await first.resolve("billing")).instances == [meshstore.Instance(c, "10.0.0.3", 8443, ["v2"], 200)]

    paths = await first.paths()
    assert paths.next_hop(c) == b
    middle.report_link(c, up=False)
    while paths.next_hop(c):
        assert await paths.changed(timeout=30)
    assert (await first.resolve("billing")).instances == []

    async with adb.engine(name, a):
        assert await runs[0] == "replaced"
    assert [status.state for status in (statuses[0], statuses[-1])] == ["connected", "replaced"]
    with pytest.raises(meshstore.LockLost):
        await presence.client.state.put(name, "x")
    with pytest.raises(meshstore.Closed, match="has left"):
        await first.paths()
    await adb.close()
    assert await asyncio.gather(*runs[1:]) == ["stopped", "stopped"]


def test_an_engine_starts_from_its_cache_and_warns_about_a_damaged_one(db, name, line, tmp_path, caplog):
    a, b, _ = line
    cache = tmp_path / "a.graph"
    cache.write_bytes(b"")
    engine = db.engine(name, a, cache=cache)
    engine.advertise("shop")
    with db.engine(name, b), running(engine, print):
        paths = engine.paths()
        until(lambda: paths.next_hop(b) and engine.resolve("shop").instances)
    assert any("cache file is ignored" in message and "a.graph" in message for message in caplog.messages)

    with socket.socket() as unused, ThreadPoolExecutor() as threads:
        unused.bind(("127.0.0.1", 0))
        with meshstore.connect(f"127.0.0.1:{unused.getsockname()[1]}", lazy=True) as away:
            engine = away.engine(name, a, cache=cache)
            run = threads.submit(engine.run, print)
            assert (engine.paths().next_hop(b), engine.resolve("shop").instances[0].node) == (b, a)
            assert engine.graph_age > 0
            assert until(lambda: engine.status.since and engine.status).state == "degraded"
            with pytest.raises(meshstore.DeadlineExceeded, match="degraded"):
                engine.ready(timeout=0)
        assert run.result(30) == "stopped"


def test_bad_input_is_refused_and_replaces_nobody(db, name, line):
    a, b, _ = line
    mailbox = db.mailbox(name)
    advertising = db.engine(name, a)
    advertising.advertise("shop")

    async def coroutine(delivery):
        pass

    with db.engine(name, a) as present:
        calls = [
            ("concurrency", lambda: mailbox.runner(concurrency=0)),
            ("concurrency", lambda: mailbox.runner(concurrency=2**70)),
            ("concurrency", lambda: db.engine(name, a, concurrency=0).run(print)),
            ("concurrency", lambda: db.engine(name, a, concurrency="8")),
            ("concurency", lambda: db.engine(name, a, concurency=8)),
            ("cache", lambda: mailbox.runner(cache="file")),
            ("cache", lambda: db.engine(name, a, cache=3)),
            ("cache", lambda: db.engine(name, a, cache="file").join()),
            ("engine", advertising.join),
            ("max_attempts", lambda: mailbox.runner(max_attempts=0)),
            ("handler_timeout", lambda: mailbox.runner(handler_timeout=0)),
            ("on_status", lambda: mailbox.runner(on_status=coroutine)),
            ("assume_links", lambda: db.engine(name, a, assume_links=None)),
            ("handler", lambda: db.engine(name, a).run(None)),
            ("handler", lambda: db.engine(name, a).run(coroutine)),
            ("service", lambda: advertising.advertise("Not a label")),
            ("port", lambda: advertising.advertise("shop", port=65536)),
            ("tags", lambda: advertising.advertise("shop", tags="v2")),
            ("loss", lambda: advertising.report_link(b, loss=2)),
            ("state", lambda: advertising.set_state({1})),
            ("destination", lambda: present.route("", "text")),
            ("service", lambda: present.mailbox.request(Service(""), "text")),
            ("mesh", lambda: mailbox.send(Service("shop"), "text")),
            ("timeout", lambda: mailbox.request(name, "text", timeout=301)),
        ]
        for field, call in calls:
            with pytest.raises(meshstore.InvalidArgument, match=field):
                call()
        with pytest.raises(meshstore.NotFound, match="nobody"):
            db.engine(name, "nobody").run(print)
        assert db.topology.presence(a)["presence"]["token"] == present.token
    with pytest.raises(meshstore.UnsupportedType, match="belongs to its process"):
        pickle.dumps(advertising)
    with running(pickle.loads(pickle.dumps(db.engine(name, a))), print):
        assert db.topology.presence(a)["presence"]


def test_a_refused_message_stays_in_the_outbox_until_its_callback_has_returned(db, name, line, tmp_path):
    a, b, _ = line
    refusals = queue.Queue()
    engine = db.engine(name, a, outbox=tmp_path, on_refused=lambda mail: refusals.put((mail, engine.outbox_status)))
    envelope = meshstore.Envelope(headers={"meshstore-forged": ""})
    sent = engine.route(b, "forged", envelope=envelope)
    waiting = engine.outbox_status
    assert (waiting.messages, waiting.error) == (1, None)

    with running(engine, print):
        refused, status = refusals.get(timeout=30)
        until(lambda: engine.outbox_status == meshstore.OutboxStatus(0, 0, None, None))
    assert status == waiting
    assert (refused.id, refused.receiver, refused.content, refused.accepted_at) == (
        sent.id,
        b,
        b"forged",
        waiting.since,
    )
    assert refused.envelope.headers == envelope.headers
    assert "meshstore-forged" in refused.reason
    assert db.engine(name, a).outbox_status is None


def test_closing_the_client_releases_the_outbox_of_an_engine_that_never_ran(db, node, name, line, tmp_path):
    with node.connect() as other:
        first = other.engine(name, line[0], outbox=tmp_path)
        first.send(line[1], "kept")
    assert db.engine(name, line[0], outbox=tmp_path).outbox_status.messages == 1
    with pytest.raises(meshstore.Error):
        first.send(line[1], "late")
    with pytest.raises(meshstore.InvalidArgument, match="without outbox"):
        db.engine(name, line[0], outbox_limit=100)


def test_a_full_outbox_has_its_own_cause(db, name, line, tmp_path):
    with pytest.raises(meshstore.QuotaExceeded) as full:
        db.engine(name, line[0], outbox=tmp_path, outbox_limit=100).send(line[1], "x" * 100)
    assert full.value.cause == "OUTBOX_FULL"


def test_the_example_serves_until_it_is_terminated(node, db, name, line, tmp_path):
    command = [sys.executable, PACKAGE / "../../examples/mesh_engine.py", name, line[0]]
    environment = {**os.environ, "MESHSTORE_ENDPOINTS": node.url}
    with subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True) as example:
        try:
            until(lambda: db.topology.presence(line[0])["presence"])
            assert db.mailbox(name).request(line[0], "hi", timeout=30).content == b"hello"
        finally:
            example.terminate()
        assert example.stdout.readlines()[-1] == f"{line[0]} was stopped\n"
