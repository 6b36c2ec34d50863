"""The fixture passes every fault on. What the faults do is tested with the command."""

import re
import socket
from datetime import timedelta

import pytest

from meshstore.testing import Cluster, LocalCluster


def test_every_fault_reaches_the_cluster():
    with Cluster(tls=True, settings={"storage.engine": "memory"}) as cluster:
        assert cluster.add() == len(cluster.endpoint.split(",")) == 4
        cluster.remove(4)
        old = cluster.leader()
        cluster.partition(old)
        assert cluster.leader() != old
        cluster.partition(1, 2, 3)
        cluster.partition([1, 2], "clients", one_way=True)
        for fault in (cluster.pause, cluster.resume, cluster.kill, cluster.fill_disk, cluster.restart):
            fault(1)
        for fault in (cluster.delay, cluster.slow_disk, cluster.lag):
            fault(2, 0.02)
        cluster.skew(3, -timedelta(minutes=1))
        cluster.drop_answers(3, percent=50)
        assert "leads in term" in cluster.run("timeline")
        cluster.heal()
        with cluster.connect() as db, cluster.chaos(7, faults=["kill", "pause"]):
            db.with_deadline(60).state.put("greeting", "hello")

        assert (
            "partition 1 2 3; partition 1,2 clients --one-way; pause 1; resume 1; kill 1; fill-disk 1; restart 1; delay 2 20ms; "
            "slow-disk 2 20ms; lag 2 20ms; skew 3 -1m; drop-answers 3 --percent 50; heal; chaos --seed 7 --faults kill,pause"
        ) in "; ".join(re.findall(r" s  (\S.*?)  ", cluster.timeline()))
        with pytest.raises(RuntimeError, match='"9" names no node'):
            cluster.kill(9)
    assert not cluster.directory.exists()
    with pytest.raises(RuntimeError, match="not running"):
        cluster.heal()


def test_a_cluster_that_cannot_start_says_why():
    with pytest.raises(RuntimeError, match="meshstore dev: --load nowhere"):
        Cluster(load=["nowhere"]).start()


def test_a_local_cluster_keeps_its_data_and_its_address(tmp_path):
    node = LocalCluster(tmp_path)
    url = node.url
    with node, node.connect() as db:
        db.state.put("greeting", "hello")
    assert any((tmp_path / "1").iterdir())
    assert "serving clients" in (tmp_path / "1.log").read_text()
    with node, node.connect() as db:
        assert (node.url, db.state.get("greeting")) == (url, b"hello")


def test_the_ports_of_a_local_cluster_are_claimed_before_it_starts(tmp_path):
    cluster = LocalCluster(tmp_path, size=3)
    ports = {int(port) for port in re.findall(r"127.0.0.1:(\d+)", cluster.config_file.read_text())}
    assert len(ports) == 9
    for port in ports:
        assert 10_000 <= port < 20_000
        with socket.socket(type=socket.SOCK_DGRAM) as claim, pytest.raises(OSError, match="in use"):
            claim.bind(("127.0.0.1", port))


def test_a_local_cluster_takes_no_port_at_which_somebody_listens(tmp_path, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        # The two after it would do, but a node needs three.
        monkeypatch.setattr("meshstore.testing._PORTS", range(port, port + 3))
        with pytest.raises(RuntimeError, match=f"any port from {port} to {port + 2}"):
            LocalCluster(tmp_path)
