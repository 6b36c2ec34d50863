"""A mesh engine. It offers a service, forwards the mail of other nodes, and outlasts outages of the store. Start one per node:

meshstore mesh apply examples/data/geant-mesh.yaml
python examples/mesh_engine.py geant de1.de                  # likewise for nl1.nl and be1.be
meshstore mailbox send --from me --to de1.de --destination be1.be hello
"""

import signal
import sys

import meshstore


def handle(delivery: meshstore.Delivery) -> None:
    envelope = delivery.envelope
    origin = envelope.origin or delivery.message.sender
    print(f"{name} got {delivery.content()!r} from {origin} in {envelope.hops} hops", flush=True)
    if delivery.is_request:
        delivery.reply("hello")


if len(sys.argv) != 3:
    sys.exit("usage: mesh_engine.py MESH NODE")
mesh, name = sys.argv[1:]
engine = meshstore.connect(lazy=True).engine(mesh, name, cache=f"{name}.graph")
engine.advertise("greeter")
signal.signal(signal.SIGTERM, lambda *_: engine.stop())
print(f"{name} was {engine.run(handle)}")
