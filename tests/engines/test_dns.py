"""The manual's recipe for CoreDNS."""

import os
import shlex
import subprocess

import pytest
from meshstore.testing import Cluster, command

import coredns
from waiting import until_equal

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
