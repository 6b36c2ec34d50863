import asyncio
import pickle
import random
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

import meshstore
from meshstore import MailboxSettings, Outgoing, Writes
from meshstore.testing import LocalCluster


@pytest.fixture
def inbox(db, name):
    return db.mailbox(name)


@pytest.fixture
def sender(db, name):
    return db.mailbox(f"sender-of-{name}")


def contents(deliveries):
    return [delivery.message.content for delivery in deliveries]


def test_messages_are_delivered_in_the_order_of_arrival_and_once(db, inbox, sender):
    first = sender.send(inbox.name, "ä")
    db.messages.put(meshstore.Message(inbox.name, "old", inbox.name, b"stored", timestamp=-1))
    sender.send_many(Outgoing(inbox.name, bytes([n])) for n in range(3))

    delivery = next(iter(inbox))
    assert (delivery.message.id, delivery.message.sender, delivery.content()) == (first.id, sender.name, "ä".encode())
    assert (delivery.delivery_count, delivery.claim_time) == (1, 30)
    batch = inbox.receive(10)
    assert contents(batch) == [b"stored", b"\0", b"\1", b"\2"]
    assert inbox.next(timeout=0) is None
    assert inbox.receive(10, timeout=0.05) == []
    [status] = db.mailboxes.list(inbox.name)
    assert (status.mailbox, status.depth, status.ready, status.claimed) == (inbox.name, 5, 0, 5)

    assert first.revision < delivery.ack() < inbox.ack(batch)
    assert inbox.status().depth == 0


def test_a_dedup_key_holds_after_the_message_was_consumed(inbox, sender):
    first = sender.send(inbox.name, "a", dedup_key="order 17")
    inbox.next().ack()
    again = sender.send(inbox.name, "a", dedup_key="order 17")
    assert (first.duplicate, again.duplicate, again.id) == (False, True, first.id)
    assert inbox.status().depth == 0


def test_a_commit_acknowledges_sends_and_writes_all_or_nothing(db, inbox, sender, name):
    sender.send(name, "order", id=name)
    before = db.state.put(name, "open")
    db.routes.put(name, 1)
    delivery = inbox.next()

    def commit(revision):
        writes = Writes().require("state", name, revision=revision).put("state", name, "paid")
        writes.put("config", name, {"n": 1}).put("node_states", name, [2]).delete("routes", name)
        return delivery.commit(send=[Outgoing(sender.name, "invoice", id=name)], writes=writes)

    with pytest.raises(meshstore.ConditionFailed):
        commit(0)
    assert (db.state.get(name), sender.status().depth, inbox.status().claimed) == (b"open", 0, 1)

    committed = commit(before)
    assert db.state.entry(name).revision == committed.revision
    assert (db.config.get(name), db.node_states.get(name), db.routes.get(name)) == ({"n": 1}, [2], None)
    reply = sender.next()
    assert (reply.message.id, reply.message.sender) == (committed.sent[0].id, name)
    assert reply.forward(name, "thanks").id == inbox.next().message.id
    assert sender.status().depth == 0


def test_a_lost_claim_changes_nothing(db, inbox, sender, name):
    sent = sender.send(name, "a")
    late = db.mailbox(name, claim_time=0.1).next()
    again = inbox.next()
    assert again.delivery_count == 2
    for call in (late.ack, late.nack, late.extend, lambda: late.reject("no"), lambda: late.forward(sender.name, "b")):
        with pytest.raises(meshstore.NotFound) as lost:
            call()
        assert (lost.value.kind, lost.value.name) == ("claim", sent.id)
    assert sender.status().depth == 0
    again.extend(0.1)
    assert inbox.next(timeout=20).delivery_count == 3


def test_claims_end_with_their_lease(db, inbox, sender, name):
    sender.send(name, "a")
    with db.lease(60) as lease:
        assert db.mailbox(name, lease=lease, claim_time=600).next().claim_time == 600
    assert inbox.next(timeout=30).delivery_count == 2


def test_nacks_dead_letters_and_redrive(inbox, sender, name):
    inbox.configure(MailboxSettings(max_deliveries=2))
    sender.send_many(Outgoing(name, content) for content in "abcd")
    inbox.next().nack(delay=timedelta(hours=1))
    inbox.next().nack()
    inbox.next().nack(reason="twice")
    inbox.reject(inbox.receive(2), "bad")

    dead = inbox.dead_letters().to_list()
    seen = [(letter.message.content, letter.delivery_count, letter.reason) for letter in dead]
    assert seen == [(b"b", 2, "twice"), (b"c", 1, "bad"), (b"d", 1, "bad")]
    assert (inbox.status().delayed, inbox.status().dead_letters) == (1, 3)
    assert inbox.redrive([]) == 0
    assert inbox.redrive([dead[1].message.id]) == 1
    with pytest.raises(meshstore.NotFound):
        inbox.redrive([dead[1].message.id])
    assert inbox.redrive_all() == 2
    assert contents(inbox.receive(10)) == [b"b", b"c", b"d"]


def test_settings_change_separately_and_dropping_is_a_choice(meshstore_client):
    mailbox = meshstore_client.mailbox("billing")
    for change, result in [
        (MailboxSettings(max_messages=2), MailboxSettings(2, "refuse")),
        (MailboxSettings(when_full="drop_oldest"), MailboxSettings(2, "drop_oldest")),
        (MailboxSettings(max_deliveries=3), MailboxSettings(2, "drop_oldest", max_deliveries=3)),
        (MailboxSettings(), MailboxSettings()),
    ]:
        mailbox.configure(change)
        assert mailbox.settings() == result


def test_settings_and_a_full_mailbox(meshstore_client):
    db = meshstore_client
    own = MailboxSettings(1, "refuse", max_age=3600, max_deliveries=3, claim_time=1.5, dedup_window=60)
    db.mailboxes.configure(MailboxSettings(max_deliveries=7))
    db.mailbox("small").configure(own)
    assert db.mailbox("small").settings() == own
    assert db.mailbox("other").settings().max_deliveries == db.mailboxes.settings().max_deliveries == 7

    db.mailbox("a").send("small", "1")
    with pytest.raises(meshstore.QuotaExceeded, match="small") as full:
        db.mailbox("a").send("small", "2")
    assert (full.value.cause, full.value.retry_after) == ("MAILBOX_FULL", None)
    assert pickle.loads(pickle.dumps(full.value)).cause == "MAILBOX_FULL"


def test_large_content_is_sent_and_delivered_whole(inbox, sender, name):
    content = random.Random(1).randbytes(5_000_000)
    sent = sender.send(name, content, ttl=600)
    delivery = inbox.next()
    assert (delivery.message.id, delivery.message.content, delivery.content()) == (sent.id, content, content)


def test_a_dead_letter_is_traced_and_redriven_to_another_mailbox(db, inbox, sender, name):
    sent = sender.send(name, "order")
    inbox.next().reject("no such customer")
    [fate] = db.messages.trace(sent.id).fates
    assert (fate.state, fate.mailbox, fate.last_error) == ("dead", name, "no such customer")
    assert inbox.redrive_all(to=sender.name) == 1
    sender.next().ack()
    assert db.messages.trace(sent.id) == meshstore.MessageTrace([], [])


def test_messages_are_watched_by_receiver_and_sender(db, inbox, sender, name):
    old = sender.send(name, "old")
    with db.messages.watch(receiver=name, current=True) as to, db.messages.watch(sender=sender.name) as sent_by:
        assert [to.next(30).key, to.next(30).kind] == [old.id, "current"]
        sender.send(f"not-{name}", "elsewhere")
        db.mailbox("somebody").send(name, "new")
        inbox.next().ack()
        assert to.next(30).value.content == b"new"
        assert sent_by.next(30).value.content == b"elsewhere"
        assert [(change.kind, change.key) for change in (to.next(30), sent_by.next(30))] == [("delete", old.id)] * 2


BAD_CALLS = [
    ("name", lambda db, box: db.mailbox("")),
    ("name", lambda db, box: db.mailbox(None)),
    ("claim_time", lambda db, box: db.mailbox("a", claim_time=0)),
    ("claim_ms", lambda db, box: db.mailbox("a", claim_time=0.01).next(0)),
    ("receiver", lambda db, box: box.send(None, "a")),
    ("content", lambda db, box: box.send("a", {"a": 1})),
    ("messages", lambda db, box: box.send_many(["a"])),
    ("max_messages", lambda db, box: box.receive(0)),
    ("max_messages", lambda db, box: box.receive(1001)),
    ("max_messages", lambda db, box: box.receive("1")),
    ("timeout", lambda db, box: box.next(-1)),
    ("deliveries", lambda db, box: box.ack(["an id"])),
    ("writes", lambda db, box: box.commit([], writes={"a": "b"})),
    ("kind", lambda db, box: Writes().put("values", "a", "b")),
    ("revision", lambda db, box: Writes().require("state", "a", revision=None)),
    ("ids", lambda db, box: box.redrive("an id")),
    ("settings", lambda db, box: box.configure({"max_messages": 1})),
    ("when_full", lambda db, box: box.configure(MailboxSettings(when_full="block"))),
    ("max_age", lambda db, box: box.configure(MailboxSettings(max_age=0))),
    ("prefix", lambda db, box: db.messages.watch(prefix="a", receiver="b")),
]


@pytest.mark.parametrize(("field", "call"), BAD_CALLS)
def test_bad_input_is_refused_by_name(db, inbox, field, call):
    with pytest.raises(meshstore.InvalidArgument) as refused:
        call(db, inbox)
    assert refused.value.field == field


@pytest.mark.second_tier
def test_a_wait_outlasts_the_deadline_of_a_call(db, sender, name):
    sender.send(name, "later")
    db.mailbox(name).next().nack(delay=3)
    assert db.with_deadline(2).mailbox(name).next(timeout=60).delivery_count == 2


def test_closing_the_client_ends_a_loop(node, sender, name):
    with ThreadPoolExecutor() as threads, node.connect() as db:
        loop = threads.submit(lambda: [delivery.forward(sender.name, "done") for delivery in db.mailbox(name)])
        sender.send(name, "a")
        assert sender.next(timeout=30)
    assert len(loop.result()) == 1


async def test_a_cancelled_receive_claims_nothing(adb, name):
    inbox = adb.mailbox(name, claim_time=600)
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(inbox.next(), 0.3)
    await inbox.status()
    await inbox.send(name, "after the cancellation")
    assert await inbox.next(timeout=10)


async def test_each_message_hops_once_while_the_leader_dies(tmp_path):
    count = 300
    with LocalCluster(tmp_path, size=3) as cluster:
        async with meshstore.aio.connect(cluster.url + "/?deadline=60s") as db:
            await db.mailbox("a").send_many(Outgoing("b", str(n)) for n in range(count))

            async def relay():
                # The claims outlast the test, so a message whose delivery was lost with an answer would be missed.
                async for delivery in db.mailbox("b", claim_time=3600):
                    if await delivery.content() == b"100":
                        cluster.kill((await db.call("Mesh/PutState", {"key": "probe"}))["leader_id"])
                    await delivery.forward("c", await delivery.content())

            relays = [asyncio.create_task(relay()) for _ in range(8)]
            arrived = []
            while len(arrived) < count and (batch := await db.mailbox("c").receive(100, timeout=60)):
                arrived += contents(batch)
                await db.mailbox("c").ack(batch)
            assert await db.mailboxes.list().to_list() == []
            for task in relays:
                task.cancel()
    assert Counter(arrived) == Counter(str(n).encode() for n in range(count))
