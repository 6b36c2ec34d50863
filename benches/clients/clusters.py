"""Three nodes of each system on loopback. All acknowledge a write after a majority has synced it."""

import shutil
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pymongo
import servers
from servers import Cluster, ProcessNode

NODES = 3


@contextmanager
def meshstore(binary: Path) -> Iterator[Cluster]:
    """Runs `meshstore serve`, since `meshstore dev` has a proxy between its nodes."""
    with servers.empty(binary) as cluster:
        config = 'cluster.name = "bench"\n'
        for number in range(1, NODES + 1):
            client, peer, http = (cluster.reserve() for _ in range(3))
            config += f'[[node]]\nid = {number}\nclient = "{client}"\npeer = "{peer}"\nhttp = "{http}"\n'
            command = [str(cluster.program), "serve", f"--node={number}", f"--data=node-{number}"]
            cluster.nodes.append(ProcessNode(number, client, peer, (http, "/readyz"), cluster, command))
        (cluster.directory / "cluster.toml").write_text(config)
        cluster.start()
        yield cluster


def etcd(directory: Path) -> AbstractContextManager[Cluster]:
    return servers.etcd(directory, NODES, flags=["--unsafe-no-fsync=false"])


class MongodNode(ProcessNode):
    """mongod has no health check over HTTP, so its log tells whether it is ready."""

    def is_ready(self) -> bool:
        log = self.log.read_text()
        if self.pid() is None:
            raise RuntimeError(f"mongod has stopped:\n{log[-3000:]}")
        return "Waiting for connections" in log


@contextmanager
def mongodb() -> Iterator[Cluster]:
    with servers.empty(Path(shutil.which("mongod") or "mongod")) as cluster:
        for number in range(1, NODES + 1):
            address = cluster.reserve()
            host, port = address.split(":")
            (cluster.directory / f"node-{number}").mkdir()
            command = [str(cluster.program), "--replSet=bench", f"--dbpath=node-{number}", "--nounixsocket"]
            command += [f"--bind_ip={host}", f"--port={port}"]
            cluster.nodes.append(MongodNode(number, address, address, (address, ""), cluster, command))
        cluster.start()
        members = [{"_id": node.number, "host": node.client} for node in cluster.nodes]
        with pymongo.MongoClient(cluster.addresses[0], directConnection=True) as first:
            first.admin.command("replSetInitiate", {"_id": "bench", "members": members})
        yield cluster
