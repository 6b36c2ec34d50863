"""Envelopes, relays, topics, purging, and engines of meshes with the same node names."""

import pickle
from dataclasses import replace
from datetime import datetime, timedelta, timezone

import pytest
from opentelemetry import propagate, trace
from test_engine import spec
from test_traces import within

import meshstore
from meshstore import Envelope, MailboxSettings, Outgoing, Publication, Relay, Subscription, Writes


@pytest.fixture
def first(db, name):
    return db.mailbox(f"{name}-first")


@pytest.fixture
def second(db, name):
    return db.mailbox(f"{name}-second")


def test_an_envelope_stays_with_its_message_until_the_hop_limit(db, first, second):
    expiry = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(hours=1)
    fields = {"destination": "d", "hop_limit": 2, "expires_at": expiry, "reply_to": "r", "correlation_id": "c"}
    sent = db.mailbox("o").send(first.name, "one", envelope=Envelope(headers={"a": "1", "b": "2"}, **fields))
    assert first.next().relay(second.name, headers={"b": "3"}).id == sent.id

    delivery = second.next()
    assert delivery.content() == b"one"
    assert delivery.envelope == Envelope(headers={"a": "1", "b": "3"}, origin="o", hops=1, **fields)
    assert delivery.forward(first.name, "two").id != sent.id
    first.next().relay(second.name)
    [dead] = second.dead_letters()
    assert (dead.message.content, dead.envelope.hops, dead.envelope.headers["b"]) == (b"two", 3, "3")
    assert {dead} == {pickle.loads(pickle.dumps(dead))}


def test_gets_lists_and_watches_show_the_envelope(db: meshstore.Client, name: str) -> None:
    envelope = Envelope(headers={"tenant": "acme"}, correlation_id="7")
    with db.messages.watch(receiver=name) as changes:
        sent = db.mailbox("o").send(name, "one", envelope=envelope)
        assert changes.next(timeout=30).value.envelope == envelope
    assert db.messages.get(sent.id).envelope == envelope
    assert [message.envelope for message in db.messages.find(receiver=name)] == [envelope]
    assert pickle.loads(pickle.dumps(db.mailbox(name).next().message)).envelope == envelope

    for content in (b"small", bytes(2 << 20)):
        changed = replace(db.messages.get(sent.id), content=content)
        db.messages.put(changed)
        assert db.messages.get(sent.id) == changed


def test_large_content_is_relayed_and_forwarded(db, first, second, name):
    content = bytes(range(256)) * 5000
    db.messages.put(meshstore.Message(name, "o", first.name, content))
    first.next().relay(second.name)
    delivery = second.next()
    with pytest.raises(meshstore.InvalidArgument):
        delivery.forward(first.name, content[::-1])
    delivery.forward(first.name, delivery.content())
    assert first.next().content() == content


def test_delayed_and_blocked_messages_are_counted_and_purged(first, second):
    keyed = Outgoing(second.name, "keyed", envelope=Envelope(ordering_key="k"))
    first.send_many([Outgoing(second.name, "dead"), keyed, keyed])
    first.send(second.name, "later", delay=600, ttl=3600)
    dead, _ = second.receive(10)
    assert dead.envelope == Envelope()
    dead.reject("no")
    assert second.next(timeout=0) is None
    status = second.status()
    assert (status.claimed, status.delayed, status.blocked, status.dead_letters) == (1, 2, 1, 1)
    assert (second.purge(dead_letters_only=True), second.purge(), second.purge()) == (1, 3, 0)


def test_a_publication_reaches_the_subscribers_that_have_room(db, first, second, name):
    first.subscribe(f"{name}.*")
    second.subscribe(f"{name}.>", max_pending=1)
    assert list(second.subscriptions()) == [Subscription(second.name, f"{name}.>", None, 1)]
    assert set(first.subscriptions()) < set(db.mailboxes.subscriptions())
    receipts = [db.mailbox("o").publish(f"{name}.a", "x") for _ in range(2)]
    assert [(sent.subscribers, sent.missed) for sent in receipts] == [(2, 0), (1, 1)]
    assert second.status().discarded == meshstore.DiscardedMail(missed=1)
    assert [delivery.envelope.subject for delivery in first.receive(10)] == [f"{name}.a"] * 2
    first.unsubscribe(f"{name}.*")
    with pytest.raises(meshstore.NotFound) as missing:
        first.unsubscribe(f"{name}.*")
    assert missing.value.kind == "subscription"


def test_relays_and_publications_are_part_of_commits_and_transactions(db, first, second, name):
    second.subscribe(name)
    with db.transaction() as transaction:
        transaction.publish("o", name, "committed")
        assert second.status().depth == 0
    first.send(first.name, "relayed")
    delivery = first.next()
    mail = [Relay(delivery, second.name), Publication(name, "published")]
    with pytest.raises(meshstore.ConditionFailed):
        delivery.commit(send=mail, writes=Writes().require("state", name, revision=1))
    delivery.commit(send=mail, writes=Writes().put("state", name, "done"))
    assert [delivery.content() for delivery in second.receive(10)] == [b"committed", b"relayed", b"published"]
    assert db.state.get(name) == b"done"


def test_what_a_delivery_sends_belongs_to_its_trace(first, second):
    with within(b"a route is one t", b"1st span"):
        first.send(first.name, "traced")
    first.next().commit(send=[Outgoing(second.name, "a new message")])
    span = trace.get_current_span(propagate.extract(second.next().envelope.headers))
    assert span.get_span_context().trace_id.to_bytes(16, "big") == b"a route is one t"


@pytest.mark.parametrize(
    ("call", "field"),
    [
        (lambda mailbox: mailbox.send("a", "", envelope={"destination": "b"}), "envelope"),
        (lambda mailbox: mailbox.send("a", "", envelope=Envelope(headers={"n": 1})), "headers.n"),
        (lambda mailbox: mailbox.send("a", "", envelope=Envelope(hop_limit=-1)), "hop_limit"),
        (lambda mailbox: mailbox.send("a", "", envelope=Envelope(expires_at=datetime(2040, 1, 1))), "expires_at"),
        (lambda mailbox: mailbox.send("a", "", ttl=0), "ttl"),
        (lambda mailbox: mailbox.publish("", ""), "subject"),
        (lambda mailbox: mailbox.subscribe("a", max_pending=0), "max_pending"),
        (lambda mailbox: mailbox.commit([], send=[Relay("id", "a")]), "delivery"),
        (lambda mailbox: mailbox.purge(dead_letters_only=None), "dead_letters_only"),
        (lambda mailbox: mailbox.consumer(prefetch=0), "prefetch"),
        (lambda mailbox: mailbox.consumer().ack("id"), "delivery"),
    ],
)
def test_a_wrong_argument_is_named(first, call, field):
    with pytest.raises(meshstore.Error) as refused:
        call(first)
    assert refused.value.field == field


def test_an_engine_stays_within_its_mesh(db, name):
    a, b, staging = f"a.{name}", f"b.{name}", f"staging-{name}"
    for mesh in (name, staging):
        db.topology.apply(spec(mesh, [a, b], {(a, b): {"bidirectional": True}}))
    db.mailbox(f"{staging}/{b}").configure(MailboxSettings(claim_time=600))
    with db.engine(name, a) as other, db.engine(staging, a) as one, db.engine(staging, b) as two:
        assert (other.address, one.name, one.address) == (a, a, f"{staging}/{a}")
        one.set_state(1)
        one.report_applied(one.report_link(b))
        assert (db.node_states.get(one.address), db.node_states.get(a)) == (1, None)
        assert one.paths().next_hop(b) == b

        one.send(b, "there")
        two.receive(10).forward(a, "and back")
        one.receive(10).relay(b)
        assert two.receive(10).claim_time == 600
        assert db.mailbox(a).status().depth == db.mailbox(b).status().depth == 0

        two.subscribe(name)
        assert [other.publish(name, "").subscribers, one.publish(name, "").subscribers] == [0, 1]
    assert db.mailbox(f"{staging}/{a}").publish(name, "").subscribers == 0
