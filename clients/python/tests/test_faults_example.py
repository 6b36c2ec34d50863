"""An example of the fixture: a job is run again after an error. Does the customer get two bills?"""

import pytest

import meshstore


def bill_naively(db, order):
    db.mailbox("shop").send("billing", order)


def bill_once(db, order):
    db.mailbox("shop").send("billing", order, dedup_key=order)


@pytest.mark.second_tier
@pytest.mark.parametrize(("bill", "bills"), [(bill_naively, 2), (bill_once, 1)])
def test_a_lost_answer(meshstore_cluster, bill, bills):
    with meshstore_cluster.connect() as db:
        meshstore_cluster.drop_answers()
        with pytest.raises(meshstore.OutcomeUnknown):
            bill(db.with_deadline(5), "order 17")
        meshstore_cluster.heal()
        bill(db, "order 17")

        assert db.mailbox("billing").status().depth == bills
