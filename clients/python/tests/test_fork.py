"""A client works in a forked child, which leaves alone what the parent has open."""

import subprocess
import sys
import textwrap

import pytest

import meshstore


def test_handles_work_in_children_and_grandchildren(run, things):
    run("""
        db = meshstore.connect(url, service=name)
        things = db.with_deadline(60).collection("things")
        things.insert({})
        children = [os.fork(), os.fork()]
        # With a shared session, the writes of one process would be taken for retries of another's.
        for _ in range(5):
            things.insert({})
        if children[1]:
            for child in filter(None, children):
                assert os.waitpid(child, 0)[1] == 0
        things.insert({})
        db.close()
    """)
    assert things.count({}) == 1 + 4 * 6


@pytest.mark.parametrize("runner", ["asyncio.run", "asyncio.new_event_loop().run_until_complete"])
def test_asyncio_clients_work_in_a_child(run, things, runner):
    run(f"""
        from meshstore.data_client import AOLDataClient
        async def connect():
            return await meshstore.aio.connect(url, service=name)
        complete = {runner}
        things = complete(connect()).collection("things")
        unused = AOLDataClient(url, name)
        if os.fork():
            assert os.wait()[1] == 0
        complete(things.insert(dict()))
        complete(unused.insert("things", dict()))
    """)
    assert things.count({}) == 4


@pytest.mark.parametrize("leave", ["return", "raise SystemExit"])
def test_a_child_that_leaves_the_blocks_of_its_parent_releases_nothing(run, db, name, leave):
    db.topology.seed_mesh({"mesh_name": name, "allow_join": "CLOSED"}, {"node_name": name, "ip_address": "10.0.0.1"})
    printed = run(f"""
        def main(db):
            with db, db.lock(name) as held, db.lease(60) as lease, db.engine(name, name) as engine, db.state.watch(name) as watch:
                paths = engine.paths(timeout=60)
                if os.fork() == 0:
                    assert db.lock(name).try_acquire() is None
                    for call in (held.release, held.client.status, lambda: engine.report_applied(1), watch.next, paths.changed):
                        try:
                            call()
                        except meshstore.Closed:
                            print("refused")
                    {leave}
                assert os.wait()[1] == 0
                engine.set_state(1)
                held.client.state.put(name, "mine", lease=lease)
                print(watch.next().value.decode())
        main(meshstore.connect(url))
    """)
    assert printed == ["refused"] * 5 + ["mine"]


@pytest.mark.parametrize(("leave", "said"), [("pass", ["refused"]), ("raise SystemExit", [])])
def test_a_child_neither_commits_nor_rolls_back_for_its_parent(run, values, leave, said):
    printed = run(f"""
        db = meshstore.connect(url)
        try:
            with db.transaction(timeout=120) as tx:
                tx.namespace(name).put("first", 1)
                if os.fork() == 0:
                    {leave}
                else:
                    assert os.wait()[1] == 0
                    assert not db.namespace(name).has("first")
                    tx.namespace(name).put("second", 2)
        except meshstore.Closed:
            print("refused")
    """)
    assert (printed, values.keys().to_list()) == (said, ["first", "second"])


def test_a_child_takes_and_releases_the_lock_object_that_its_parent_held(run):
    printed = run("""
        lock = meshstore.connect(url).lock(name, ttl=300)
        with lock as first:
            if os.fork() == 0:
                with lock as second:
                    print(second.token > first.token, flush=True)
                os._exit(0)
        assert os.wait()[1] == 0
        print(lock.holder())
    """)
    assert printed == ["True", "None"]


def test_children_of_fork_do_not_repeat_each_others_trace_ids(tmp_path):
    code = """
        import os, sys, meshstore
        meshstore.connect(sys.argv[1]).collection("shop.visits").declare()
        for _ in range(4):
            if os.fork() == 0:
                meshstore.connect(sys.argv[1]).collection("shop.visits").insert({})
                os._exit(0)
            assert os.wait()[1] == 0
    """
    with meshstore.testing.LocalCluster(tmp_path) as node, node.connect() as db:
        subprocess.run([sys.executable, "-c", textwrap.dedent(code), node.url], cwd=tmp_path, check=True, timeout=60)
        inserts = db.call("Audit/List", {"operation": "insert"})["operations"]
    assert len({insert["request"] for insert in inserts}) == 4
