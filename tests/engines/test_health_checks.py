"""`mesh up` as a sidecar that checks its program. All programs are servers that these tests start on 127.0.0.1."""

import os
import socket
import subprocess
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from meshstore.testing import Cluster, command

from waiting import PATIENCE, until, until_equal


class Program(ThreadingHTTPServer):
    """Responds with `status`, and only while `is_awake` is set. A redirect leads to its own path /moved, which is healthy."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.status = 200
        self.paths = []
        self.is_awake = threading.Event()
        self.is_awake.set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.is_awake.set()
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.paths.append(self.path)
        self.server.is_awake.wait()
        self.send_response(200 if self.path == "/moved" else self.server.status)
        self.send_header("Location", "/moved")
        self.end_headers()


class Sidecar:
    """Runs `mesh up` for the node a of a new mesh."""

    def __init__(self, mesh, log, stack):
        self.mesh = mesh
        self._log = log
        self._stack = stack

    def command(self, options):
        return [
            command(),
            "--endpoints",
            self.mesh.cluster.endpoint,
            "mesh",
            "up",
            self.mesh.name,
            "a",
            *options.split(),
        ]

    def start(self, options, **environment):
        log = self._stack.enter_context(self._log.open("w"))
        words = self.command(f"{options} --check-interval 100ms")
        process = self._stack.enter_context(subprocess.Popen(words, stderr=log, env=os.environ | environment))
        self._stack.callback(process.kill)
        self.mesh.wait_for_state("a", "PRESENT")

    def ready_ports(self):
        return [service["port"] for service in self.mesh.health("a")["services"] if service["ready"]]

    def expect(self, ports, logged):
        """Waits until the last line of the log has this text, and exactly these instances are ready."""
        until(lambda: logged in "".join(self._log.read_text().splitlines()[-1:]))
        until_equal(self.ready_ports, ports)


@pytest.fixture
def sidecar(new_mesh, tmp_path):
    with ExitStack() as stack:
        yield Sidecar(new_mesh("ab", {"a-b": 1}), tmp_path / "log", stack)


@pytest.fixture
def web():
    with Program() as program:
        yield program


def test_a_failing_check_withdraws_only_its_instance_until_it_passes(sidecar, web, programs):
    caller = sidecar.mesh.start(programs["rust"], "b")
    web.is_awake.clear()
    sidecar.start(f"--advertise web:80 --advertise web:81,v2 --check web:80={web.url}/health?deep=1")
    assert sidecar.ready_ports() == [81]

    web.is_awake.set()
    sidecar.expect([80, 81], "web:80 is ready")
    until_equal(lambda: caller.do("resolve web"), "a=127.0.1.1:80/ a=127.0.1.1:81/v2")
    web.status = 503
    sidecar.expect([81], f"web:80 is not ready: {web.url}/health: HTTP status 503 Service Unavailable")
    until_equal(lambda: caller.do("resolve web"), "a=127.0.1.1:81/v2")
    assert sidecar.mesh.behind() == []


def test_2xx_and_429_pass_and_neither_redirects_nor_proxies_are_used(sidecar, web):
    with Program() as proxy:
        proxies = dict.fromkeys(["http_proxy", "HTTP_PROXY", "ALL_PROXY"], proxy.url) | {"NO_PROXY": "", "no_proxy": ""}
        sidecar.start(f"--advertise web:80 --check web={web.url}/health", **proxies)
        for failing, passing in [(302, 204), (404, 429), (500, 200)]:
            web.status = failing
            sidecar.expect([], f"HTTP status {failing}")
            web.status = passing
            sidecar.expect([80], "is ready")
        assert proxy.paths == []
    assert set(web.paths) == {"/health"}


def test_a_program_that_hangs_fails_at_the_timeout(sidecar, web):
    tcp = f"tcp://127.0.0.1:{web.server_port}"
    sidecar.start(f"--advertise web:80 --check web={tcp} --check web={web.url} --check-timeout 1s")
    sidecar.expect([80], "is ready")
    web.is_awake.clear()
    sidecar.expect([], f"{web.url}/: no response within 1s")
    web.is_awake.set()
    sidecar.expect([80], "is ready")


def test_tcp_passes_while_the_port_accepts_connections(sidecar):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        sidecar.start(f"--advertise db:5432 --check db=tcp://127.0.0.1:{server.getsockname()[1]}")
        sidecar.expect([], "Connection refused")
        server.listen(4096)
        sidecar.expect([5432], "is ready")
    sidecar.expect([], "Connection refused")


def test_grpc_passes_while_the_service_is_serving(sidecar):
    # A node serves gRPC's health protocol, and is serving while it has a quorum.
    with Cluster(3) as program:
        url = f"grpc://{program.endpoint.split(',')[0]}"
        checks = f"--check api:1={url} --check api:2={url}/meshstore.v1.Presence --check api:3={url}/unknown"
        sidecar.start(f"--advertise api:1 --advertise api:2 --advertise api:3 {checks}")
        until_equal(sidecar.ready_ports, [1, 2])
        program.kill([2, 3])
        sidecar.expect([], "health status NOT_SERVING")
        program.heal()
        until_equal(sidecar.ready_ports, [1, 2])


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("--check web=URL", "--advertise"),
        ("--advertise web:80 --check-interval 1s", "--check"),
        ("--advertise web:80 --advertise web:80,v2", "must not be given twice with the port 80"),
        ("--advertise web:80 --check URL", "must be like"),
        ("--advertise web:80 --check shop=URL", "shop, which no --advertise names"),
        ("--advertise web:80 --check web:81=URL", "web:81, which no --advertise names"),
        ("--advertise web:80 --advertise web:81 --check web=URL", "write web:PORT=URL"),
        ("--advertise web:80 --check web=tcp://127.0.0.1", "must have a URL like"),
        ("--advertise web:80 --check web=tcp://ADDRESS/health", "must have a URL like"),
        ("--advertise web:80 --check web=udp://ADDRESS", "must have a URL like"),
        ("--advertise web:80 --check web=http://me:secret@ADDRESS", "must not have a user or password"),
        ("--advertise web:80 --check web=URL --check-timeout 0", "must be from 100ms to 1d"),
    ],
)
def test_a_mistake_is_refused_before_the_node_joins(sidecar, web, options, error):
    options = options.replace("URL", web.url).replace("ADDRESS", f"127.0.0.1:{web.server_port}")
    done = subprocess.run(sidecar.command(options), capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode == 2
    assert error in done.stderr
    assert sidecar.mesh.health("a")["state"] == "NEVER_JOINED"
    assert web.paths == []
