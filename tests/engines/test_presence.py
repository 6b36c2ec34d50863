"""When a run rejoins, and when it ends."""

from waiting import until_equal


def test_a_frozen_engine_rejoins_with_its_latest_declarations(new_mesh, program):
    mesh = new_mesh("abc", {"a-b": 1, "a-c": 1})
    news = f"{mesh.name}.news"
    gossip = f"{mesh.name}.gossip"
    engine = mesh.start(program, "a")
    engine.declare("state idle", f"subscribe {gossip}", "advertise shop ready")
    engine.declare("state busy", f"unsubscribe {gossip}", "withdraw shop")
    engine.declare("link b down", f"subscribe {news}", "advertise billing ready")

    engine.freeze()
    mesh.wait_for_state("a", "FAILED")
    assert mesh.db.node_states.get(mesh.address("a")) is None
    assert mesh.services("a") == []
    mesh.send("a", "backlog")
    engine.thaw()

    mesh.wait_for_state("a", "PRESENT")
    until_equal(lambda: [subscription.subject for subscription in mesh.mailbox("a").subscriptions()], [news])
    assert mesh.db.node_states.get(mesh.address("a")) == "busy"
    assert mesh.links("a") == {"b": False, "c": True}
    assert mesh.services("a") == ["billing"]
    mesh.db.mailbox("suite").publish(news, "headline")
    engine.wait_for("done headline")
    engine.wait_for("done backlog")
    engine.wait_for_status("connected")
    engine.stop()


def test_a_replaced_engine_ends(new_mesh, program):
    mesh = new_mesh("a")
    first = mesh.start(program, "a")
    first.declare("advertise billing ready")
    second = mesh.start(program, "a")
    token = mesh.token("a")
    second.declare("advertise shop ready")

    assert first.outcome() == "ended replaced"
    assert mesh.token("a") == token
    assert mesh.services("a") == ["shop"]
    mesh.send("a", "hello")
    second.wait_for("done hello")


def test_an_engine_that_is_replaced_while_absent_leaves_its_successor_alone(new_mesh, program):
    mesh = new_mesh("a")
    first = mesh.start(program, "a")
    first.freeze()
    mesh.wait_for_state("a", "FAILED")
    second = mesh.start(program, "a")
    token = mesh.token("a")
    first.thaw()

    assert first.outcome() == "ended replaced"
    assert mesh.token("a") == token
    second.stop()


def test_an_engine_is_replaced_even_if_its_successor_has_gone(new_mesh, program):
    mesh = new_mesh("a")
    first = mesh.start(program, "a")
    first.freeze()
    mesh.start(program, "a").stop()
    first.thaw()

    assert first.outcome() == "ended replaced"
    mesh.wait_for_state("a", "LEFT")


def test_an_evicted_engine_ends(new_mesh, program):
    mesh = new_mesh("ab")
    engine = mesh.start(program, "b")
    mesh.evict("b")
    assert engine.outcome() == "ended evicted"


def test_an_engine_does_not_take_a_new_node_with_the_name_of_its_evicted_one(new_mesh, program):
    mesh = new_mesh("ab")
    engine = mesh.start(program, "b")
    engine.freeze()
    mesh.evict("b")
    mesh = new_mesh("ab", name=mesh.name)
    engine.thaw()

    assert engine.outcome() == "ended evicted"
    assert mesh.health("b")["state"] == "NEVER_JOINED"


def test_a_run_fails_for_an_unknown_node(new_mesh, program):
    assert new_mesh("a").launch(program, "stranger").outcome().startswith("failed not-found")
