"""The prefetching consumer, and waits that are given up."""

import asyncio
import time

import pytest

import meshstore
from meshstore import Outgoing

PATCH = "import gevent.monkey; gevent.monkey.patch_all()\n"


@pytest.fixture
def inbox(db, name):
    return db.mailbox(name, claim_time=3600)


def fill(mailbox, count):
    mailbox.send_many(Outgoing(mailbox.name, str(n)) for n in range(count))


def counts(mailbox):
    status = mailbox.status()
    return status.ready, status.claimed


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def test_messages_come_in_order_and_the_rest_is_released(inbox):
    fill(inbox, 200)
    with inbox.consumer(prefetch=16) as consumer:
        for n, delivery in zip(range(100), consumer):
            assert (delivery.content(), delivery.delivery_count) == (str(n).encode(), 1)
            consumer.ack(delivery)
    assert (counts(inbox), consumer.lost, list(consumer)) == ((100, 0), 0, [])
    with pytest.raises(meshstore.Closed):
        consumer.next()


def test_a_slow_handler_holds_only_its_own_message(inbox):
    fill(inbox, 20)
    with inbox.consumer() as consumer:
        for _ in range(4):
            consumer.ack(consumer.next(timeout=0))
        slow = consumer.next()
        until(lambda: counts(inbox) == (15, 1))
        slow.nack()
        consumer.ack(slow)
    assert consumer.lost == 1


def test_dropping_the_consumer_or_closing_the_client_acknowledges(node, inbox):
    fill(inbox, 2)
    consumer = inbox.consumer()
    consumer.ack(consumer.next())
    del consumer
    until(lambda: counts(inbox) == (1, 0))
    with node.connect() as db:
        consumer = db.mailbox(inbox.name).consumer()
        consumer.ack(consumer.next())
        assert consumer.next(timeout=0.01) is None
        fill(inbox, 1)
        consumer.ack(consumer.next())
    assert (counts(inbox), list(consumer)) == ((0, 0), [])


async def test_closing_ends_the_loop_of_another_task(adb, inbox):
    fill(inbox, 50)
    seen = []
    done = asyncio.Event()

    async def handle(consumer):
        async for delivery in consumer:
            seen.append(int(await delivery.content()))
            consumer.ack(delivery)
            if len(seen) == 50:
                done.set()

    async with adb.mailbox(inbox.name).consumer() as consumer:
        loop = asyncio.create_task(handle(consumer))
        await done.wait()
    await loop
    assert (seen, counts(inbox)) == (list(range(50)), (0, 0))


@pytest.mark.parametrize("prefetching", [False, True])
async def test_a_task_that_is_cancelled_after_its_claim_strands_nothing(adb, inbox, prefetching):
    fill(inbox, 1)
    mailbox = adb.mailbox(inbox.name, claim_time=3600)
    source = mailbox.consumer() if prefetching else mailbox
    task = asyncio.create_task(source.next())
    await asyncio.sleep(0)
    # This blocks the loop, so the task does not get its outcome.
    until(lambda: counts(inbox) == (0, 1))
    task.cancel()
    assert (await mailbox.next(timeout=30)).delivery_count == 1


def test_a_signal_handler_can_close_the_consumer_that_it_interrupts(run, inbox):
    fill(inbox, 1)
    code = """
        with meshstore.connect(url) as db, db.mailbox(name).consumer() as consumer:
            signal.signal(signal.SIGALRM, lambda *_: consumer.close())
            for delivery in consumer:
                consumer.ack(delivery)
                signal.setitimer(signal.ITIMER_REAL, 0.1)
    """
    run(code)
    assert counts(inbox) == (0, 0)


def test_greenlets_share_a_mailbox_and_can_be_killed(run, inbox):
    code = """
        db = meshstore.connect(url)
        inbox, seen = db.mailbox(name, claim_time=3600), []
        def handle():
            with inbox.consumer() as consumer:
                for delivery in consumer:
                    seen.append(int(delivery.content()))
                    consumer.ack(delivery)
        handlers = [gevent.spawn(handle) for _ in range(3)]
        inbox.send_many(meshstore.Outgoing(name, str(n)) for n in range(100))
        while len(seen) < 100:
            gevent.sleep(0.01)
        gevent.killall(handlers)
        print(*sorted(seen))
    """
    assert run(code, first=PATCH) == [str(n) for n in range(100)]
    assert counts(inbox) == (0, 0)
