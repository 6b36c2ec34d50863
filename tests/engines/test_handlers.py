"""What `run` does with a message, depending on the handler's outcome."""

from itertools import accumulate

import meshstore

from waiting import until, until_equal


def test_a_handler_that_returns_has_acknowledged(new_mesh, program):
    mesh = new_mesh("a")
    mesh.send("a", "before")
    engine = mesh.start(program, "a")
    mesh.send("a", "after")
    mesh.wait_until_empty("a")
    engine.stop()
    assert sorted(engine.events("got")) == [f"got {text} attempt=1 hops=0 service=-" for text in ("after", "before")]
    assert mesh.mailbox("a").status().dead_letters == 0


def test_a_failure_is_retried_and_then_dead_lettered(new_mesh, program):
    mesh = new_mesh("a")
    engine = mesh.start(program, "a")
    mesh.send("a", "fail:declined")
    [letter] = until(lambda: list(mesh.mailbox("a").dead_letters()))
    engine.stop()
    assert letter.delivery_count == 3
    assert "declined" in letter.reason
    assert engine.events("got") == [f"got fail:declined attempt={n} hops=0 service=-" for n in (1, 2, 3)]


def test_a_retry_is_delayed(new_mesh, program):
    mesh = new_mesh("a")
    mesh.start(program, "a")

    # The redelivery delay is too short to observe reliably, so send failing messages until one is seen delayed.
    def is_delayed():
        mesh.send("a", "fail:declined")
        return mesh.mailbox("a").status().delayed > 0

    until(is_delayed)


def test_a_handler_that_outlasts_its_claim_runs_once(new_mesh, program):
    mesh = new_mesh("a")
    engine = mesh.start(program, "a")
    mesh.send("a", "sleep:5000")
    mesh.wait_until_empty("a")
    engine.stop()
    assert engine.events("got", "done") == ["got sleep:5000 attempt=1 hops=0 service=-", "done sleep:5000"]


def test_a_handler_that_times_out_has_failed(new_mesh, program):
    mesh = new_mesh("a")
    mailbox = mesh.mailbox("a")
    mesh.send("a", "sleep:600000")
    # Uses up all attempts but one, so that the test waits for only one timeout.
    for _ in range(2):
        mailbox.next().nack()
    engine = mesh.start(program, "a")
    [letter] = until(lambda: list(mailbox.dead_letters()))
    assert "took longer than" in letter.reason
    mesh.send("a", "next")
    engine.wait_for("done next")
    assert engine.events("got sleep:600000") == ["got sleep:600000 attempt=3 hops=0 service=-"]


def test_concurrency_is_used_and_bounded(new_mesh, program):
    mesh = new_mesh("a")
    mesh.send("a", *["sleep:700"] * 5)
    engine = mesh.start(program, "a")

    def depth():
        status = mesh.mailbox("a").status()
        assert status.claimed <= 2
        return status.depth

    until_equal(depth, 0)
    engine.stop()
    running = accumulate(1 if event.startswith("got") else -1 for event in engine.events("got", "done"))
    assert max(running) == 2
    assert len(engine.events("done")) == 5


def test_the_last_attempt_after_a_lost_claim_runs_with_no_other_message(new_mesh, program):
    mesh = new_mesh("a")
    mailbox = mesh.mailbox("a")
    mailbox.configure(meshstore.MailboxSettings(max_deliveries=2))
    mesh.send("a", "sleep:700")
    suspect = mailbox.next()
    engine = mesh.start(program, "a")
    mesh.send("a", "sleep:2000")
    engine.wait_for("got")
    suspect.extend(0.1)
    engine.wait_for("got sleep:700")
    mesh.send("a", "after")
    engine.wait_for("done after")
    events = [" ".join(event.split()[:2]) for event in engine.events("got", "done")]
    assert events == [f"{verb} {text}" for text in ("sleep:2000", "sleep:700", "after") for verb in ("got", "done")]


def test_shutdown_finishes_or_returns_what_is_in_hand(new_mesh, program):
    mesh = new_mesh("a")
    engine = mesh.start(program, "a")
    engine.declare("advertise billing ready")
    mesh.send("a", "sleep:600000", "sleep:2000")
    until_equal(lambda: len(engine.events("got")), 2)
    engine.begin_stop()
    until_equal(lambda: mesh.services("a"), [])
    mesh.send("a", "late")

    assert engine.outcome() == "ended stopped"
    assert engine.events("done", "got late") == ["done sleep:2000"]
    mesh.wait_for_state("a", "LEFT")
    left = mesh.mailbox("a").receive(10, timeout=0)
    assert sorted(delivery.content() for delivery in left) == [b"late", b"sleep:600000"]


def test_the_messages_of_a_crashed_engine_go_to_the_next(new_mesh, program):
    mesh = new_mesh("a")
    first = mesh.start(program, "a")
    mesh.send("a", "sleep:600000")
    first.wait_for("got")
    first.kill()
    second = mesh.start(program, "a")
    assert second.wait_for("got") == "got sleep:600000 attempt=2 hops=0 service=-"
