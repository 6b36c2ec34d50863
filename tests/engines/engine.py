"""The Python engine of the scenario suite: `engine.py ENDPOINTS MESH NODE [CACHE]`. It does the same as `engine.rs`."""

from __future__ import annotations

import os
import sys
import threading
import time

import meshstore

ERROR_CLASSES = {
    meshstore.InvalidArgument: "invalid",
    meshstore.NotFound: "not-found",
    meshstore.Refused: "refused",
    meshstore.DeadlineExceeded: "timeout",
    meshstore.OutcomeUnknown: "timeout",
    meshstore.QuotaExceeded: "full",
}


def say(line: str) -> None:
    """Prints a line with one write, so that threads do not mix their output."""
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def print_status(status: meshstore.RunStatus) -> None:
    if status.state in ("connected", "degraded"):
        say(f"status {status.state}")


def handle(delivery: meshstore.Delivery) -> None:
    content = delivery.content().decode()
    service = delivery.service or "-"
    say(f"got {content} attempt={delivery.delivery_count} hops={delivery.envelope.hops} service={service}")
    verb, _, argument = content.partition(":")
    if verb == "fail":
        raise RuntimeError(argument)
    if verb == "sleep":
        time.sleep(seconds(argument))
    if verb == "echo":
        delivery.reply(argument)
    say(f"done {content}")


def execute(engine: meshstore.EngineRunner, line: str) -> str:
    match line.split(" "):
        case ["ready"]:
            engine.ready()
        case ["advertise", name, readiness]:
            engine.advertise(name, port=8443, tags=["v2"], ready=readiness == "ready")
        case ["add-instance", name, port, tag, readiness]:
            engine.add_instance(name, port=int(port), tags=[tag], ready=readiness == "ready")
        case ["withdraw", name]:
            engine.withdraw(name)
        case ["link", peer, state]:
            engine.report_link(peer, up=state == "up")
        case ["state", text]:
            engine.set_state(text)
        case ["subscribe", subject]:
            engine.subscribe(subject)
        case ["unsubscribe", subject]:
            engine.unsubscribe(subject)
        case ["send", to, content]:
            engine.send(recipient(to), content)
        case ["route", to, content, ttl]:
            engine.route(to, content, ttl=seconds(ttl))
        case ["publish", subject, content]:
            engine.publish(subject, content)
        case ["outbox"]:
            status = engine.outbox_status
            return "" if status is None else str(status.messages)
        case ["request", to, content, timeout]:
            reply = engine.request(recipient(to), content, timeout=seconds(timeout))
            return f"{reply.sender} {reply.content.decode()}"
        case ["resolve", name]:
            instances = engine.resolve(name).instances
            return " ".join(f"{at.node}={at.host}:{at.port}/{','.join(at.tags)}" for at in instances)
        case ["hop", to]:
            return engine.paths().next_hop(to) or ""
        case ["age"]:
            age = engine.graph_age
            return "" if age is None else str(int(age * 1000))
        case _:
            raise meshstore.InvalidArgument(f"invalid command {line!r}: is unknown")
    return ""


def obey(engine: meshstore.EngineRunner) -> None:
    # Not `sys.stdin`, whose lock this thread would hold when the interpreter exits.
    for line in open(sys.stdin.fileno(), closefd=False):  # noqa: SIM115
        try:
            say(f"ok {execute(engine, line.rstrip())}")
        except meshstore.Error as error:
            say(f"error {describe(error)}")
    engine.stop()


def recipient(name: str) -> str | meshstore.Service:
    return meshstore.Service(name[1:]) if name.startswith("@") else name


def seconds(milliseconds: str) -> float:
    return int(milliseconds) / 1000


def describe(error: meshstore.Error) -> str:
    name = next((name for kind, name in ERROR_CLASSES.items() if isinstance(error, kind)), "other")
    return f"{name} {error}"


def main(endpoints: str, mesh: str, node: str, cache: str | None = None) -> None:
    engine = meshstore.connect(endpoints, lazy=True).engine(
        mesh,
        node,
        ttl=4,
        claim_time=2,
        cache=cache,
        outbox=os.environ.get("SCENARIO_OUTBOX"),
        outbox_limit=1 << 20,
        on_refused=lambda refused: say(f"refused {(refused.content or b'').decode()} {refused.reason}"),
        on_restored=lambda: say("restored"),
        concurrency=2,
        max_attempts=3,
        retry_delay=0.1,
        handler_timeout=8,
        shutdown_timeout=3,
        on_status=print_status,
        on_undeliverable=lambda notice: say(f"undeliverable {notice.destination} {notice.reason}"),
    )
    try:
        engine.status  # noqa: B018 (opens the outbox, which may fail)
        threading.Thread(target=obey, args=[engine], daemon=True).start()
        say(f"ended {engine.run(handle)}")
    except meshstore.Error as error:
        say(f"failed {describe(error)}")


if __name__ == "__main__":
    main(*sys.argv[1:])
