"""Mail that travels hop by hop."""

from itertools import cycle

from waiting import until, until_equal

LINE = {"a-b": 1, "b-c": 1}
# The path through b is the shorter one.
DIAMOND = {"a-b": 1, "b-d": 1, "a-c": 5, "c-d": 5}


def test_mail_takes_the_shortest_path_unseen_by_handlers(new_mesh, program):
    mesh = new_mesh("abcd", {"a-b": 1, "b-c": 1, "c-d": 1, "a-d": 10})
    a, b, c, d = mesh.start_all(program, "abcd")
    until_equal(lambda: a.do("hop d"), "b")
    a.do("route d far 600000")
    assert d.wait_for("got far") == "got far attempt=1 hops=3 service=-"

    b.declare("link c down")
    until_equal(lambda: a.do("hop d"), "d")
    a.do("route d near 600000")
    assert d.wait_for("got near") == "got near attempt=1 hops=1 service=-"
    assert a.events("got") + b.events("got") + c.events("got") == []


def test_mail_crosses_all_languages_exactly_once(new_mesh, programs):
    mesh = new_mesh("abcde", {"a-b": 1, "b-c": 1, "c-d": 1, "d-e": 1})
    a, *_, e = [mesh.start(program, node) for node, program in zip("abcde", cycle(programs.values()))]
    contents = [f"letter-{number:02}" for number in range(50)]
    for content in contents:
        a.do(f"route e {content} 600000")
        e.do(f"route a {content} 600000")
    until(lambda: len(a.events("done")) >= 50 and len(e.events("done")) >= 50)
    mesh.wait_until_empty(*"abcde")
    for engine in (a, e):
        assert sorted(engine.events("got")) == [f"got {content} attempt=1 hops=4 service=-" for content in contents]


def test_mail_is_forwarded_while_all_handlers_are_busy(new_mesh, program):
    mesh = new_mesh("abc", LINE)
    a, b, c = mesh.start_all(program, "abc")
    # More messages than can time out before the test does, all queued ahead of the mail in transit.
    mesh.send("b", *["sleep:600000"] * 30)
    until(lambda: len(b.events("got")) >= 2)
    a.do("route c urgent 600000")
    assert c.wait_for("got") == "got urgent attempt=1 hops=2 service=-"


def test_mail_without_a_path_is_parked_until_there_is_one(new_mesh, program):
    mesh = new_mesh("abc", LINE)
    a, c = mesh.start_all(program, "ac")
    a.do("route c patient 600000")
    until_equal(lambda: mesh.mailbox("a").status().delayed, 1)
    assert c.events("got") == []

    mesh.start(program, "b")
    assert c.wait_for("got") == "got patient attempt=1 hops=2 service=-"
    mesh.wait_until_empty(*"abc")
    assert a.events("got", "undeliverable") == []


def test_mail_in_transit_at_a_failed_node_takes_another_path(new_mesh, program):
    mesh = new_mesh("abcd", DIAMOND)
    a, b, _, d = mesh.start_all(program, "abcd")
    b.freeze()
    a.do("route d detour 600000")
    d.wait_for("done detour")
    b.thaw()
    mesh.wait_for_state("b", "PRESENT")
    mesh.wait_until_empty(*"abcd")
    assert len(d.events("got")) == 1


def test_the_sender_is_told_of_expired_mail(new_mesh, program):
    mesh = new_mesh("abc", LINE)
    a = mesh.start(program, "a")
    a.do("route c perishable 3000")
    assert a.wait_for("undeliverable") == "undeliverable c expired"
    mesh.wait_until_empty("a")
    assert a.events("got") == []


def test_the_sender_is_told_of_an_unknown_destination(new_mesh, program):
    mesh = new_mesh("a")
    a = mesh.start(program, "a")
    a.do("route nowhere lost 600000")
    assert a.wait_for("undeliverable") == "undeliverable nowhere no-such-node"
    assert [letter.message.content for letter in mesh.mailbox("a").dead_letters()] == [b"lost"]
    assert a.events("got") == []


def test_mail_for_a_removed_node_stays_parked_and_that_for_an_unknown_one_is_reported(new_mesh, program):
    mesh = new_mesh("abc", LINE)
    a = mesh.start(program, "a")
    a.do("route c orphan 600000")
    until_equal(lambda: mesh.mailbox("a").status().delayed, 1)
    mesh.evict("c")
    a.do("route nowhere lost 600000")
    assert a.wait_for("undeliverable") == "undeliverable nowhere no-such-node"
    assert mesh.mailbox("a").status().delayed == 1
