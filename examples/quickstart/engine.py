import sys

import meshstore

node = sys.argv[1]


def bill(delivery: meshstore.Delivery) -> None:
    order = delivery.content().decode()
    with delivery.transaction() as tx:  # also acknowledges the message
        tx.state.put(f"invoices/{order}", f"billed in {node}")


engine = meshstore.connect().engine("europe", node, ttl=5)
engine.advertise("billing")
engine.run(bill)
