"""The manual's recipe for CoreDNS."""

import os
import shlex
import subprocess

import pytest
from meshstore.testing import Cluster, command

import coredns
from waiting import until, until_equal

NAME = "billing.geant.mesh.internal"


@pytest.fixture
def cluster():
    with Cluster(3, settings=coredns.settings()) as cluster:
        yield cluster


@pytest.fixture
def mesh(new_mesh):
    return new_mesh(["de1.de", "fr1.fr", "uk1.uk"], name="geant")


@pytest.fixture
def resolver(cluster, tmp_path):
    with coredns.serve(cluster, tmp_path) as resolver:
        yield resolver


def start_billing(mesh, program, nodes):
    engines = mesh.start_all(program, nodes)
    for engine in engines:
        engine.declare("advertise billing ready")
    return engines


def test_dig_prints_what_the_guide_shows(mesh, resolver, programs):
    nodes = ["de1.de", "fr1.fr"]
    start_billing(mesh, programs["rust"], nodes)
    [session] = coredns.blocks("console")
    for number, node in enumerate(nodes, start=1):
        session = session.replace(f"10.0.0.{number}", mesh.hosts[node])
        session = session.replace(f"NODE-ID-{number}", mesh.health(node)["node_id"].lower().replace("_", "-"))
    examples = [example.splitlines() for example in session.split("$ ")[1:]]
    assert examples
    for dig, *output in examples:
        until_equal(lambda dig=dig: resolver.run(dig), sorted(output))


def test_only_usable_instances_have_records(mesh, resolver, programs):
    de, fr, uk = start_billing(mesh, programs["rust"], mesh.hosts)

    def hosts_by_srv():
        targets = [record.split()[-1] for record in resolver.dig(NAME, "SRV") if " 8443 " in record]
        return sorted(host for target in targets for host in resolver.dig(target))

    def resolves(*nodes):
        hosts = [mesh.hosts[node] for node in nodes]
        until_equal(lambda: resolver.dig(NAME), hosts)
        until_equal(hosts_by_srv, hosts)

    resolves("de1.de", "fr1.fr", "uk1.uk")
    de.declare("advertise billing unready")
    resolves("fr1.fr", "uk1.uk")
    de.declare("advertise billing ready")
    mesh.drain("fr1.fr")
    resolves("de1.de", "uk1.uk")
    mesh.undrain("fr1.fr")
    uk.kill()
    resolves("de1.de", "fr1.fr")
    fr.stop()
    resolves("de1.de")
    de.declare("withdraw billing", "advertise billing-eu ready")
    resolves()
    until_equal(lambda: resolver.dig("billing-eu.geant.mesh.internal"), [mesh.hosts["de1.de"]])


def test_an_instance_whose_handlers_hang_has_no_record_while_another_is_healthy(mesh, resolver, programs):
    start_billing(mesh, programs["rust"], ["de1.de", "fr1.fr"])
    both = [mesh.hosts["de1.de"], mesh.hosts["fr1.fr"]]
    until_equal(lambda: resolver.dig(NAME), both)
    # One for each handler, until just before its timeout.
    mesh.send("de1.de", "sleep:7900", "sleep:7901")
    until_equal(lambda: resolver.dig(NAME), both[1:])
    until_equal(lambda: resolver.dig(NAME), both)


def test_each_instance_of_a_node_has_an_srv_record(mesh, resolver, programs):
    [de] = start_billing(mesh, programs["rust"], ["de1.de"])
    host = mesh.hosts["de1.de"]

    def instances():
        records = [record.split() for record in resolver.dig(NAME, "SRV")]
        return sorted((record[-2], resolver.dig(record[-1])) for record in records)

    de.declare("add-instance billing 8080 v1 ready")
    until_equal(instances, [("8080", [host]), ("8443", [host])])
    assert resolver.dig(NAME) == [host]
    de.declare("add-instance billing 8080 v1 unready")
    until_equal(instances, [("8443", [host])])


def test_a_name_has_either_addresses_or_one_alias(mesh, resolver, programs):
    for node in ("fr1.fr", "uk1.uk"):
        mesh.db.topology.modify_node(mesh.id(), mesh.health(node)["node_id"], ip_address=f"{node}.example")
    de, fr, uk = start_billing(mesh, programs["rust"], mesh.hosts)
    uk.declare("add-instance billing 8080 v1 ready")
    # Records are published in the order of the changes, so the others are complete once this one is there.
    uk.declare("advertise last ready")
    until_equal(lambda: resolver.dig("last.geant.mesh.internal"), ["uk1.uk.example."])
    assert resolver.dig(NAME) == [mesh.hosts["de1.de"]]

    de.stop()
    until(lambda: resolver.dig(NAME) in (["fr1.fr.example."], ["uk1.uk.example."]))
    fr.stop()
    until_equal(lambda: resolver.dig(NAME), ["uk1.uk.example."])
    assert resolver.dig(NAME, "SRV") == ["10 100 8080 uk1.uk.example."]


def test_an_absence_is_cached_no_longer_than_a_record(mesh, resolver, programs):
    start_billing(mesh, programs["rust"], ["de1.de"])

    def ttls(question):
        lines = resolver.run(f"dig @127.0.0.1 -p {resolver.port} +noall +answer +authority {question}")
        return [(line.split()[3], line.split()[1]) for line in lines]

    until_equal(lambda: ttls(NAME), [("A", "1")])
    # Resolvers keep a negative answer for at most the TTL of its SOA record (RFC 2308, 5).
    assert ttls("shop.geant.mesh.internal") == [("SOA", "1")]
    assert ttls(f"{NAME} AAAA") == [("SOA", "1")]


def test_records_follow_changes_after_the_leader_has_failed(cluster, mesh, resolver, programs):
    de, fr = mesh.start_all(programs["rust"], ["de1.de", "fr1.fr"])
    de.declare("advertise billing ready")
    until_equal(lambda: resolver.dig(NAME), [mesh.hosts["de1.de"]])
    cluster.kill("leader")
    de.declare("withdraw billing")
    fr.declare("advertise billing ready")
    until_equal(lambda: resolver.dig(NAME), [mesh.hosts["fr1.fr"]])


def test_a_secured_cluster(tmp_path):
    with Cluster(1, tls=True, settings=coredns.settings()) as cluster:
        (tmp_path / "tls").symlink_to(cluster.directory / "tls")
        options = {"cwd": tmp_path, "env": os.environ | cluster.env}
        [script] = coredns.blocks("sh")
        for line in [*script.splitlines(), "meshstore mesh seed geant de1.de --address 127.0.1.1 --join open"]:
            subprocess.run([command(), *shlex.split(line)[1:]], check=True, **options)
        advertise = [command(), "mesh", "up", "geant", "de1.de", "--advertise", "billing:8443"]
        with coredns.serve(cluster, tmp_path) as resolver:
            with subprocess.Popen(advertise, **options) as instance:
                try:
                    until_equal(lambda: resolver.dig(NAME), ["127.0.1.1"])
                finally:
                    instance.terminate()
            until_equal(lambda: resolver.dig(NAME), [])
