"""Advertising, resolving and addressing services."""

import pytest

from waiting import until_equal

# From a, the nearest is d, then c, then b. The only path to b is through c.
ROUTES = {"a-d": 1, "a-c": 2, "c-b": 1}


def start_billing(mesh, program):
    """Starts all engines. All but the first advertise `billing`."""
    engines = mesh.start_all(program, "abcd")
    for engine in engines[1:]:
        engine.declare("advertise billing ready")
    return engines


def test_resolve_lists_usable_instances_nearest_first(new_mesh, program):
    mesh = new_mesh("abcd", ROUTES)
    a, b, c, d = start_billing(mesh, program)

    def resolves(nodes):
        until_equal(lambda: a.resolve("billing"), list(nodes))

    resolves("dcb")
    assert a.do("resolve billing").split() == [f"{node}={mesh.hosts[node]}:8443/v2" for node in "dcb"]
    until_equal(lambda: b.resolve("billing"), list("bcd"))
    assert a.resolve("shop") == []

    d.declare("advertise billing unready")
    resolves("cb")
    d.declare("advertise billing ready")
    resolves("dcb")

    mesh.drain("d")
    resolves("cb")
    mesh.undrain("d")
    resolves("dcb")

    c.declare("link b down")
    resolves("dc")
    c.declare("link b up")
    resolves("dcb")

    d.declare("withdraw billing")
    resolves("cb")
    c.kill()
    resolves("")


def test_a_node_has_several_instances_and_a_tag_selects_among_them(new_mesh, program):
    mesh = new_mesh("ab", {"a-b": 1})
    a, b = mesh.start_all(program, "ab")

    def resolves(selector, *instances):
        until_equal(lambda: b.do(f"resolve {selector}").split(), list(instances))

    a.declare("add-instance web 81 v1.2 ready", "add-instance web 80 v2 ready", "add-instance shop 80 v2 ready")
    b.declare("add-instance web 90 v2 ready")
    resolves("web", "b=127.0.1.2:90/v2", "a=127.0.1.1:80/v2", "a=127.0.1.1:81/v1.2")
    resolves("v2.web", "b=127.0.1.2:90/v2", "a=127.0.1.1:80/v2")
    resolves("v1.2.web", "a=127.0.1.1:81/v1.2")
    resolves("v3.web")
    assert b.attempt("resolve .web").startswith("error invalid")

    b.declare("withdraw web")
    a.declare("add-instance web 80 v2 unready")
    resolves("web", "a=127.0.1.1:81/v1.2")
    assert mesh.services("a") == ["shop", "web", "web"]
    a.declare("advertise web ready")
    resolves("web", "a=127.0.1.1:8443/v2")
    a.declare("add-instance web 80 v2 ready", "withdraw web")
    assert mesh.services("a") == ["shop"]


def test_mail_for_a_service_goes_to_the_nearest_usable_instance(new_mesh, program):
    mesh = new_mesh("abcd", ROUTES)
    a, b, c, d = start_billing(mesh, program)

    def is_served_by(node, engine):
        a.do(f"send @billing for-{node}")
        assert engine.wait_for(f"got for-{node}") == f"got for-{node} attempt=1 hops=0 service=billing"
        assert a.do("request @billing echo:paid 50000") == f"{mesh.address(node)} paid"
        assert engine.wait_for("got echo:paid") == "got echo:paid attempt=1 hops=0 service=billing"

    is_served_by("d", d)
    mesh.drain("d")
    is_served_by("c", c)
    c.declare("advertise billing unready")
    is_served_by("b", b)
    c.declare("link b down")
    assert a.attempt("request @billing unreachable 50000").startswith("error not-found")


def test_mail_waits_for_an_instance_with_its_tag(new_mesh, program):
    mesh = new_mesh("ab", {"a-b": 1})
    a, b = mesh.start_all(program, "ab")
    a.do("send @v1.billing old")
    a.do("send @v2.billing new")
    assert a.attempt("request @billing now 50000").startswith("error not-found")
    b.declare("advertise billing ready")
    assert b.wait_for("got") == "got new attempt=1 hops=0 service=billing"
    assert mesh.db.mailbox(f"services/{mesh.name}/v1.billing").status().ready == 1


@pytest.mark.parametrize("fault", ["kill", "freeze"])
def test_the_next_instance_gets_what_a_failed_one_has_claimed(new_mesh, program, fault):
    mesh = new_mesh("abcd", ROUTES)
    a, c, d = mesh.start_all(program, "acd")
    d.declare("advertise billing ready")
    a.do("send @billing sleep:1500")
    d.wait_for("got sleep:1500")
    getattr(d, fault)()
    c.declare("advertise billing ready")
    assert a.do("request @billing echo:paid 50000") == f"{mesh.address('c')} paid"
    c.wait_for("got sleep:1500 attempt=2")


def test_an_instance_whose_handlers_hang_is_left_out_until_they_return(new_mesh, program):
    mesh = new_mesh("abcd", ROUTES)
    a, _, _, d = start_billing(mesh, program)
    d.declare("add-instance billing 8443 v1 ready")
    until_equal(lambda: a.resolve("v1.billing"), ["d"])
    until_equal(lambda: a.resolve("billing"), list("dcb"))
    # One for each handler, until just before its timeout.
    mesh.send("d", "sleep:7900", "sleep:7901")
    d.wait_for("got sleep:7900")
    d.wait_for("got sleep:7901")
    assert a.do("request @billing echo:paid 50000") == f"{mesh.address('c')} paid"
    until_equal(lambda: a.resolve("billing"), list("cb"))
    assert a.resolve("v1.billing") == ["d"], "no healthy instance has its tag"
    until_equal(lambda: a.resolve("billing"), list("dcb"))


def test_an_invalid_declaration_is_rejected_and_changes_nothing(new_mesh, program):
    mesh = new_mesh("a")
    engine = mesh.start(program, "a")
    for command in ("advertise Billing ready", "resolve Billing", "link a up"):
        assert engine.attempt(command).startswith("error invalid"), command
    engine.declare("advertise shop ready")
    assert mesh.services("a") == ["shop"]
    assert mesh.links("a") == {}
