"""Under gevent a call that waits lets other greenlets run. Without that, each of these programs would hang."""

import pytest

PATCH = "import gevent.monkey; gevent.monkey.patch_all()\n"


def test_many_greenlets_take_a_lock_in_turn_with_few_descriptors(run, values):
    code = """
        import resource
        resource.setrlimit(resource.RLIMIT_NOFILE, (50, 50))
        db = meshstore.connect(url)
        values = db.namespace(name)
        def count():
            with db.lock(name, ttl=120):
                seen = values.get("count", 0)
                gevent.sleep(0.001)
                values.put("count", seen + 1)
        for _ in range(40):
            gevent.spawn(count)
        gevent.wait()
    """
    run(code, first=PATCH)
    assert values.get("count") == 40


@pytest.mark.parametrize("first", ["", PATCH], ids=["patched in the worker", "patched at the start"])
def test_a_preloaded_client_yields_in_a_forked_worker(run, first):
    code = """
        db = meshstore.connect(url)
        if os.fork():
            assert os.wait()[1] == 0
        import gevent.monkey
        gevent.monkey.patch_all(ssl=False)
        waiting = [gevent.spawn(db.state.watch(name).next), gevent.spawn(db.mailbox(name).next)]
        gevent.sleep(0)
        db.state.put(name, "changed")
        db.mailbox(name).send(name, "sent")
        print(waiting[0].get().value.decode(), waiting[1].get().content().decode())
        waiting[1].get().ack()
    """
    assert run(code, first=first) == ["changed", "sent"] * 2


def test_a_killed_greenlet_gives_up_its_place_and_its_lock(run):
    code = """
        db = meshstore.connect(url)
        def hold():
            with db.lock(name, ttl=300):
                gevent.sleep(300)
        greenlets = [gevent.spawn(hold) for _ in range(3)]
        while db.call("Lock/Show", {"name": name})["waiting"] < 2:
            pass
        with gevent.Timeout(0.05, False):
            hold()
        gevent.killall(greenlets)
        with db.lock(name):
            print("free")
    """
    assert run(code, first=PATCH) == ["free"]


def test_paths_real_threads_and_callbacks_of_the_hub(run, db, name):
    db.topology.seed_mesh({"mesh_name": name, "allow_join": "OPEN"}, {"node_name": name, "ip_address": "10.0.0.1"})
    code = """
        db = meshstore.connect(url)
        hub = gevent.get_hub()
        hub.loop.run_callback(db.config.put, name, "hub")
        with db.engine(name, name) as engine:
            changed = gevent.spawn(engine.paths(timeout=60).changed)
            db.topology.join_mesh(db.topology.node(name=name)["mesh_id"], node_name=name + "2", ip_address="10.0.0.2")
            print(changed.get(), hub.threadpool.apply(db.config.get, [name]))
    """
    assert run(code, first=PATCH) == ["True", "hub"]


def test_threads_without_greenlets_leave_no_descriptors(run):
    code = """
        import resource
        resource.setrlimit(resource.RLIMIT_NOFILE, (50, 50))
        db = meshstore.connect(url)
        for _ in range(50):
            thread = threading.Thread(target=db.status)
            thread.start()
            thread.join()
    """
    run(code, first="import gevent.monkey; gevent.monkey.patch_all(thread=False)\n")


def test_a_release_goes_on_when_its_greenlet_is_killed(run):
    code = """
        db = meshstore.connect(url)
        for _ in range(20):
            lease = db.lease(300).acquire()
            db.state.put(name, "held", lease=lease)
            releasing = gevent.spawn(lease.release)
            gevent.spawn(releasing.kill)
            gevent.wait()
            assert db.state.get(name) is None
    """
    run(code, first=PATCH)


def test_killed_greenlets_leave_no_transactions_open(run):
    code = """
        db = meshstore.connect(url)
        # More than a node keeps open.
        for _ in range(1100):
            beginning = gevent.spawn(db.transact, lambda tx: gevent.sleep(300), timeout=300)
            gevent.spawn(beginning.kill)
            gevent.wait()
        print(db.transact(lambda tx: "begun"))
    """
    assert run(code, first=PATCH) == ["begun"]
