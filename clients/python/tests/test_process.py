"""Signals, threads and the end of the interpreter, each in a process of its own."""

import asyncio
import os
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import meshstore
from meshstore.testing import LocalCluster


@pytest.fixture
def forgetful(tmp_path):
    with LocalCluster(tmp_path / "forgetful", config="[limits]\nwatch_mib = 1\n") as node:
        yield node


def until_waiting(db, name, count):
    for _ in range(3000):
        if db.call("Lock/Show", {"name": name})["waiting"] == count:
            return
        time.sleep(0.01)
    pytest.fail(f"there were never {count} waiters")


def test_ctrl_c_interrupts_a_call_and_the_client_goes_on(python, db, name):
    with db.lock(name):
        process = python("""
            db = meshstore.connect(url)
            try:
                db.lock(name).acquire()
            except KeyboardInterrupt:
                db.state.put(name, "interrupted")
        """)
        until_waiting(db, name, 1)
        process.send_signal(signal.SIGINT)
        assert process.wait(30) == 0
    assert db.state.get(name) == b"interrupted"


@pytest.mark.parametrize("wait", ["db.mailbox(name).next()", "engine.receive()", "engine.paths().changed()"])
def test_ctrl_c_interrupts_a_wait_for_messages_or_paths(python, db, name, wait):
    db.topology.seed_mesh({"mesh_name": name, "allow_join": "CLOSED"}, {"node_name": name, "ip_address": "10.0.0.1"})
    process = python(f"""
        db = meshstore.connect(url)
        engine = db.engine(name, name, ttl=1).join()
        try:
            threading.Timer(0.3, os.kill, [os.getpid(), signal.SIGINT]).start()
            {wait}
        except KeyboardInterrupt:
            db.state.put(name, "interrupted")
    """)
    assert process.communicate(timeout=30) == ("", "")
    assert (process.returncode, db.state.get(name)) == (0, b"interrupted")


def test_paths_catch_up_with_changes_that_no_node_remembers(python, forgetful):
    db = forgetful.connect()
    nodes = [{"fields": {"node_name": name, "ip_address": "10.0.0.1"}} for name in "abc"]
    routes = [{"source": "a", "target": name} for name in "bc"]
    db.topology.apply({"mesh": {"mesh_name": "m", "allow_join": "CLOSED"}, "nodes": nodes, "routes": routes})
    b = db.engine("m", "b", ttl=600).join()
    b.report_link("a")
    process = python(f"""
        paths = meshstore.connect({forgetful.url!r}).engine("m", "a", ttl=600).join().paths()
        print(list(paths.snapshot().paths), flush=True)
        os.kill(os.getpid(), signal.SIGSTOP)
        print(paths.changed(timeout=30), list(paths.snapshot().paths))
    """)
    assert process.stdout.readline() == "['b']\n"
    os.waitpid(process.pid, os.WUNTRACED)
    # The restart breaks the watch, and the large values push the changes out of what the node keeps.
    forgetful.stop()
    forgetful.start()
    b.leave()
    db.engine("m", "c", ttl=600).join().report_link("a")
    for _ in range(4):
        db.state.put("large", bytes(1 << 20))
    process.send_signal(signal.SIGCONT)
    assert process.communicate(timeout=60) == ("True ['c']\n", "")
    db.close()


def test_the_interpreter_exits_with_calls_and_watches_open(python):
    process = python("""
        db = meshstore.connect(url)
        held, watch = db.lock(name).acquire(), db.state.watch(name)
        def write():
            while True:
                db.config.put(name, 1)
        for work in (db.lock(name).acquire, watch.next, write, write):
            threading.Thread(target=work, daemon=True).start()
        async def main():
            adb = await meshstore.aio.connect(url)
            waiting = [asyncio.create_task(adb.lock(name).acquire()), asyncio.create_task(adb.state.watch().next())]
            await adb.state.put(name + "/other", "a")
        asyncio.run(main())
    """)
    assert (process.communicate(timeout=30), process.returncode) == (("", ""), 0)


def test_a_waiting_thread_lets_others_run(db, name):
    with ThreadPoolExecutor(8) as threads:
        with db.lock(name):
            waiters = [threads.submit(lambda: db.lock(name).acquire().release()) for _ in range(8)]
            until_waiting(db, name, 8)
        assert [waiter.result(30) for waiter in waiters] == [None] * 8


def test_event_loops_share_a_client(node, name):
    async def connect():
        return await meshstore.aio.connect(node.url)

    async def write(loop):
        await asyncio.gather(*(values.put(f"{loop}/{n}", n) for n in range(200)))

    values = asyncio.run(connect()).namespace(name)
    with ThreadPoolExecutor(3) as threads:
        list(threads.map(lambda loop: asyncio.run(write(loop)), range(6)))
    assert asyncio.run(values.count({})) == 1200


def test_both_modules_have_the_same_names():
    assert meshstore.__all__ == meshstore.aio.__all__
    assert set(meshstore.__all__) <= vars(meshstore).keys() & vars(meshstore.aio).keys()


def test_a_module_for_another_platform_is_explained(python, tmp_path):
    shutil.copytree(Path(meshstore.__file__).parent, tmp_path / "meshstore", ignore=shutil.ignore_patterns("*.so"))
    (tmp_path / "meshstore/_native.abi3.so").write_bytes(b"\xcf\xfa\xed\xfe" + bytes(100))
    assert "has no native module for Linux" in python("").communicate(timeout=30)[1]


def test_an_unknown_option_is_refused_by_name() -> None:
    with pytest.raises(meshstore.InvalidArgument) as raised:
        meshstore.connect(lazy=True, dates="written")
    assert raised.value.field == "dates"
    with pytest.raises(meshstore.InvalidArgument, match="strict_namespaces"):
        meshstore.connect("meshstore://127.0.0.1/?strict_namespaces=true", lazy=True)


def test_it_exports_the_same_names_when_pytest_rewrites_it(run):
    # pytest rewrites each installed package that has a plugin, and adds names of its own to the modules.
    rewrite = "import _pytest.config\n_pytest.config._prepareconfig([])\n"
    rewrite += "import pytest\npytest.register_assert_rewrite('meshstore')\n"
    names = run("print('@py_builtins' in vars(meshstore), *meshstore.aio.__all__)", first=rewrite)
    assert names == ["True", *meshstore.__all__]
