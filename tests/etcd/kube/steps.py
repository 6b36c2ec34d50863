"""What must work under Kubernetes. Each step has a namespace of its own."""

import base64
import json
import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from kube.control_plane import ControlPlane
from servers import Cluster, CommandError, fetch, restart, until

REPLICAS = 20
EXIT_KEYS_DIFFER = 5


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"{what}: expected {str(expected)[:500]}, found {str(found)[:500]}")


def _namespace(kube: ControlPlane, name: str) -> str:
    kube.create("/api/v1/namespaces", name)
    return f"/api/v1/namespaces/{name}"


def _create_all(kube: ControlPlane, path: str, count: int, **fields: object) -> list[str]:
    names = [f"object-{number:06}" for number in range(count)]
    with ThreadPoolExecutor(16) as threads:
        list(threads.map(lambda name: kube.create(path, name, **fields).status, names))
    return names


def updates(kube: ControlPlane) -> None:
    path = f"{_namespace(kube, 'updates')}/configmaps"
    kube.create(path, "one")
    read = kube.retry("GET", f"{path}/one").json()
    expect("a second creation", kube.create(path, "one").status, 409)
    expect("an update", kube.retry("PUT", f"{path}/one", read | {"data": {"by": "first"}}).status, 200)
    expect("a stale update", kube.retry("PUT", f"{path}/one", read | {"data": {"by": "second"}}).status, 409)
    kube.retry("DELETE", f"{path}/one")
    expect("the rest", kube.names(path), [])


def custom_resources(kube: ControlPlane) -> None:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {
        "group": "mesh.test",
        "scope": "Cluster",
        "names": {"kind": "Link", "plural": "links"},
        "versions": [version],
    }
    kube.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "links.mesh.test", spec=spec)
    kube.create("/apis/mesh.test/v1/links", "one", apiVersion="mesh.test/v1", kind="Link")
    expect("links", kube.names("/apis/mesh.test/v1/links"), ["one"])


def controllers(kube: ControlPlane) -> None:
    pods = f"{_namespace(kube, 'controllers')}/pods"
    deployments = "/apis/apps/v1/namespaces/controllers/deployments"
    labels = {"app": "proxy"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "proxy", "image": "proxy"}]}}
    spec = {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template}
    kube.create(deployments, "proxy", spec=spec)
    until("the pods of a deployment", lambda: len(kube.names(pods)) == REPLICAS)
    kube.retry("DELETE", f"{deployments}/proxy")
    until("the garbage collector", lambda: not kube.names(pods))


def largest_objects(kube: ControlPlane) -> None:
    home = _namespace(kube, "largest")
    content = {"file": "a" * 2**20}
    metadata = {"name": "one", "annotations": {"applied": "b" * 250_000}}
    kube.create(f"{home}/configmaps", "one", metadata=metadata, data=content)
    kube.create(f"{home}/secrets", "one", stringData=content)
    expect("the content", kube.retry("GET", f"{home}/configmaps/one").json()["data"], content)


def _processor_seconds(store: Cluster) -> float:
    stats = [Path(f"/proc/{pid}/stat").read_text().split() for node in store.nodes if (pid := node.pid())]
    return sum(int(ticks) for fields in stats for ticks in fields[13:15]) / os.sysconf("SC_CLK_TCK")


@contextmanager
def _measured(what: str, store: Cluster) -> Iterator[None]:
    began = time.monotonic()
    used = _processor_seconds(store)
    yield
    used = _processor_seconds(store) - used
    print(f"  {what}: {time.monotonic() - began:.2f} s, and {used:.2f} s of the store's processor time")


def many_objects(kube: ControlPlane, count: int) -> None:
    path = f"{_namespace(kube, 'many')}/configmaps"
    watched = kube.watch(path)
    with _measured(f"creating {count} objects", kube.store):
        names = _create_all(kube, path, count, data={"file": "a" * 1_000})
    streamed = kube.watch(path, "&sendInitialEvents=true&resourceVersionMatch=NotOlderThan")
    until("both watches", lambda: min(len(watched), len(streamed)) >= count)
    expect("the watch", sorted(watched), names)
    expect("the streamed list", sorted(streamed), names)
    listed: list[str] = []
    cursor: str | None = ""
    with _measured("listing them in pages", kube.store):
        while cursor is not None:
            page = kube.retry("GET", f"{path}?limit=500&continue={cursor}").json()
            listed += [item["metadata"]["name"] for item in page["items"]]
            cursor = page["metadata"].get("continue")
            kube.create(path, f"too-late-{len(listed)}")
    expect("the pages", listed, names)
    from_cache = kube.counter("apiserver_watch_cache_consistent_read_total", 'success="true"')
    expect("consistent reads from the watch cache", from_cache > 0, True)


def expiring_events(kube: ControlPlane) -> None:
    path = f"{_namespace(kube, 'events')}/events"
    _create_all(kube, path, 1_200, involvedObject={"kind": "Pod", "name": "one", "namespace": "events"})
    expect("that there are events", bool(kube.names(f"{path}?limit=1")), True)
    until("the end of their leases", lambda: not kube.names(f"{path}?limit=1"))


def _write_during(kube: ControlPlane, name: str, fault: Callable[[], None], keeps_watches: bool = True) -> None:
    path = f"{_namespace(kube, name)}/configmaps"
    watched = kube.watch(path)
    refills = kube.counter("apiserver_watch_cache_initializations_total")
    written: list[str] = []
    with ThreadPoolExecutor() as threads:
        running = threads.submit(fault)
        is_last = False
        while not is_last:
            is_last = running.done()
            written.append(f"object-{len(written):06}")
            kube.create(path, written[-1])
            time.sleep(0.05)
        running.result()
    expect("the acknowledged objects", kube.names(path), written)
    if keeps_watches:
        until("the watch", lambda: watched == written)
        expect("refills of watch caches", kube.counter("apiserver_watch_cache_initializations_total"), refills)


def killed_leader(kube: ControlPlane) -> None:
    def fault() -> None:
        leader = kube.store.leader()
        leader.kill()
        kube.store.leader()
        restart(leader)

    _write_during(kube, "killed", fault)


def rolling_restart(kube: ControlPlane) -> None:
    def fault() -> None:
        for node in kube.store.nodes:
            restart(node)

    _write_during(kube, "rolling", fault)


def outage(kube: ControlPlane) -> None:
    _write_during(kube, "outage", lambda: restart(*kube.store.nodes), keeps_watches=False)


def compaction(kube: ControlPlane) -> None:
    address = kube.store.leader().client
    revision = kube.retry("GET", "/api/v1/namespaces/default").json()["metadata"]["resourceVersion"]

    def can_read(revision: str) -> bool:
        return fetch(address, "/v3/kv/range", json.dumps({"key": "Lw==", "revision": revision})) is not None

    until("the API server's compactor", lambda: can_read("0") and not can_read(revision))


def namespace_deletion(kube: ControlPlane) -> None:
    home = _namespace(kube, "deleted")
    _create_all(kube, f"{home}/configmaps", 500)
    kube.retry("DELETE", home)
    until("the end of the namespace", lambda: kube.call("GET", home).status == 404)


def start_with_large_secrets(kube: ControlPlane) -> None:
    """Restarts the API server with large secrets, which it reads in one range request of 140 MB."""
    path = f"{_namespace(kube, 'secrets')}/secrets"
    names = _create_all(kube, path, 150, data={"file": base64.b64encode(os.urandom(950_000)).decode()})
    kube.kill("kube-apiserver")
    kube.start_api_server()
    expect("the secrets", kube.names(path), names)


def _import(target: Cluster, *arguments: str) -> bool:
    """Runs an import, and returns whether both sides are equal afterwards.

    They differ if a key was written, or a lease expired, meanwhile.
    """
    try:
        target.run("etcd", "import", *arguments)
    except CommandError as error:
        if error.exit_code != EXIT_KEYS_DIFFER:
            raise
        return False
    return True


def move(kube: ControlPlane, target: Cluster) -> None:
    """The controllers keep running, and resume their watches at revisions of the old store."""
    source = kube.store.nodes[0]
    for _ in range(2_000):
        fetch(source.client, "/v3/kv/put", '{"key": "Lw=="}')
    controllers(kube)
    _import(target, source.client)
    kube.kill("kube-apiserver")
    until("an import that leaves no difference", lambda: _import(target, source.client, "--delete"))
    source.kill()
    kube.store = target
    kube.start_api_server()
    controllers(kube)
