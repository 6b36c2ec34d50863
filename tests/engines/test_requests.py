"""Requests and their replies."""

from waiting import until, until_equal


def test_each_language_replies_to_each(new_mesh, programs):
    mesh = new_mesh("abc")
    engines = {node: mesh.start(program, node) for node, program in zip("abc", programs.values(), strict=False)}
    for caller in engines.values():
        for node in engines:
            assert caller.do(f"request {node} echo:grüße 50000") == f"{mesh.address(node)} grüße"
            assert caller.do(f"request {node} silence 50000") == mesh.address(node)
    for node in engines:
        assert mesh.mailbox(node).status().depth == 0


def test_a_failed_handler_refuses_the_request_without_a_retry(new_mesh, program):
    mesh = new_mesh("ab")
    a, b = mesh.start_all(program, "ab")
    result = a.attempt("request b fail:declined 50000")
    assert result.startswith("error refused")
    assert "declined" in result
    status = mesh.mailbox("b").status()
    assert status.depth == status.dead_letters == 0
    b.stop()
    assert len(b.events("got")) == 1


def test_a_request_that_nobody_serves_fails_without_waiting(new_mesh, program):
    mesh = new_mesh("ab")
    a = mesh.start(program, "a")
    # The request timeout exceeds the test's own timeout, so these requests must fail immediately.
    for recipient in ("b", "stranger", "@billing"):
        assert a.attempt(f"request {recipient} echo:hello 300000").startswith("error not-found")
    assert mesh.mailbox("b").status().depth == 0


def test_a_request_that_times_out_in_the_queue_is_never_delivered(new_mesh, program):
    mesh = new_mesh("ab")
    a, b = mesh.start_all(program, "ab")
    mesh.send("b", *["sleep:600000"] * 30)
    until(lambda: len(b.events("got")) >= 2)
    assert a.attempt("request b echo:hello 500").startswith("error timeout")
    until_equal(lambda: mesh.mailbox("b").status().depth, 30)
    assert b.events("got echo:hello") == []


def test_a_request_that_times_out_in_its_handler_leaves_nothing_behind(new_mesh, program):
    mesh = new_mesh("ab")
    a, b = mesh.start_all(program, "ab")
    assert a.attempt("request b sleep:3500 2500").startswith("error timeout")
    b.wait_for("done sleep:3500")
    assert a.do("request b echo:next 50000") == f"{mesh.address('b')} next"
    b.stop()
    a.stop()
    assert len(b.events("got sleep:3500")) == 1
    assert a.events("got", "undeliverable") == []
    for node in "ab":
        status = mesh.mailbox(node).status()
        assert status.depth == status.dead_letters == 0


def test_an_invalid_timeout_is_rejected(new_mesh, program):
    engine = new_mesh("a").start(program, "a")
    for timeout in (0, 300001):
        assert engine.attempt(f"request a echo:hello {timeout}").startswith("error invalid")
    assert engine.events("got") == []
