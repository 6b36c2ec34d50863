"""Clusters of real nodes, and the Prometheus that scrapes them all.

Needs its own namespaces for network, mounts and processes, as `check` makes them: ports are fixed, and nothing is cleaned up.
The nodes run without `meshstore dev`, since scenarios rewrite the list of members, and mount, fork and swap data directories.
"""

import http.client
import json
import subprocess
import time
import urllib.parse
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

import rules

T = TypeVar("T")

# Timeout of every wait, in seconds. Only a failing test reaches it.
PATIENCE = 240
PROMETHEUS = "127.0.0.1:9090"
SCRAPING = """
global: {scrape_interval: 1s}
rule_files: [rules.yml]
scrape_configs:
  - {job_name: meshstore, file_sd_configs: [{files: [targets/*.json], refresh_interval: 1s}]}
  - {job_name: other, static_configs: [{targets: ["127.0.0.1:1"]}]}
"""
# Election timeouts are longer than the default, so that a loaded machine does not cause an election.
CONFIGURATION = f"""
[cluster]
name = "test"
[storage]
reserve_mib = 16
flush_after_s = 2
[raft]
heartbeat_ms = 300
election_min_ms = 1500
election_max_ms = 2500
segment_mib = 1
check_entries = 16
keep_entries = {rules.KEEP_ENTRIES}
"""


def until(what: str, ask: Callable[[], T | None]) -> T:
    """Polls until the result is truthy, and returns it."""
    deadline = time.monotonic() + PATIENCE
    while not (answer := ask()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"gave up waiting for {what}")
        time.sleep(0.3)
    return answer


def fetch(address: str, path: str, body: Any = None) -> bytes | None:
    """The response to a GET, or to a POST of `body` as JSON; None if it failed."""
    connection = http.client.HTTPConnection(address, timeout=10)
    try:
        if body is None:
            connection.request("GET", path)
        else:
            connection.request("POST", path, json.dumps(body), {"content-type": "application/json"})
        answer = connection.getresponse()
        return answer.read() if answer.status == 200 else None
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def start_prometheus(home: Path) -> None:
    (home / "targets").mkdir()
    (home / "prometheus.yml").write_text(SCRAPING)
    (home / "rules.yml").write_text(rules.shortened())
    with (home / "prometheus.log").open("w") as log:
        subprocess.Popen(["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=series",
                          f"--web.listen-address={PROMETHEUS}"], cwd=home, stderr=log)  # fmt: skip
    until("Prometheus", lambda: fetch(PROMETHEUS, "/-/ready"))


def api(path: str) -> Any:
    return json.loads(until(path, lambda: fetch(PROMETHEUS, f"/api/v1/{path}")))["data"]


def query(expression: str) -> list[dict[str, str]]:
    """The labels of the series that an expression currently returns."""
    return [series["metric"] for series in api(f"query?query={urllib.parse.quote(expression)}")["result"]]


class Cluster:
    """Node N has the address 127.0.NUMBER.N. Its targets have the label `cluster` with the name of the directory."""

    def __init__(self, binary: Path, home: Path, number: int) -> None:
        self.binary = binary
        self.home = home
        self.number = number
        self.ids: list[int] = []
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        # The environment variables of the nodes that are launched next.
        self.environment: dict[str, str] = {}
        # The alerts that fired when expected.
        self.caused: set[str] = set()
        home.mkdir()

    def address(self, node: int, port: int) -> str:
        return f"127.0.{self.number}.{node}:{port}"

    def data(self, node: int) -> Path:
        return self.home / str(node) / "data"

    def configure(self, size: int, more: str = "") -> None:
        self.ids = list(range(1, size + 1))
        text = CONFIGURATION + more
        for node in self.ids:
            client, peer, http = (self.address(node, port) for port in (7401, 7501, 7601))
            text += f'\n[[node]]\nid = {node}\nclient = "{client}"\npeer = "{peer}"\nhttp = "{http}"\n'
        (self.home / "cluster.toml").write_text(text)
        self.discover(*self.ids)

    def discover(self, *nodes: int) -> None:
        """Makes these nodes the cluster's only targets."""
        group = {"targets": [self.address(node, 7601) for node in nodes], "labels": {"cluster": self.home.name}}
        (self.home / "targets").write_text(json.dumps([group]))
        (self.home / "targets").rename(self.home.parent / "targets" / f"{self.home.name}.json")

    def launch(self, node: int, *flags: str) -> None:
        self.data(node).mkdir(parents=True, exist_ok=True)
        with (self.home / f"{node}.log").open("a") as log:
            command = [str(self.binary), "serve", f"--node={node}", f"--data={self.data(node)}", *flags]
            self.running[node] = subprocess.Popen(command, cwd=self.home, env=self.environment, stderr=log, stdout=log)

    def start(self) -> None:
        """Starts all nodes that are not running, and waits until they are ready."""
        for node in set(self.ids) - set(self.running):
            self.launch(node)
        until("ready nodes", lambda: all(fetch(self.address(node, 7601), "/readyz") for node in self.ids))

    def stop(self, *nodes: int) -> None:
        for node in nodes:
            self.running[node].terminate()
            self.running.pop(node).wait()

    def run(self, *arguments: str) -> str | None:
        """The command's output, which is never empty; None if it fails."""
        endpoints = {"MESHSTORE_ENDPOINTS": ",".join(self.address(node, 7401) for node in self.running or self.ids)}
        with (self.home / "commands.log").open("a") as log:
            try:
                return (
                    subprocess.check_output(
                        [self.binary, *arguments], cwd=self.home, env=endpoints, stderr=log, text=True
                    )
                    + "\n"
                )
            except subprocess.CalledProcessError:
                return None

    def call(self, method: str, request: Any) -> Any:
        """The response of the first running node; None if the call fails."""
        response = fetch(self.address(min(self.running), 7401), f"/meshstore.v1.{method}", request)
        return response and json.loads(response)

    def put(self, key: str = "key", value: str = "value") -> bool:
        return self.call("Storage/Set", {"set": {"key": key, "value": {"json": json.dumps(value)}}}) is not None

    def reports(self, node: int, line: str) -> bool:
        return f"\nmeshstore_{line}\n".encode() in (fetch(self.address(node, 7601), "/metrics") or b"")

    def leader(self) -> int:
        return until("a leader", lambda: next((n for n in self.running if self.reports(n, "is_leader 1")), None))

    def follower(self) -> int:
        return max(set(self.running) - {self.leader()})

    @contextmanager
    def syncs_delayed(self, node: int, seconds: float) -> Iterator[None]:
        delay = f"inject=fdatasync:delay_enter={int(seconds * 1000)}ms"
        command = ["strace", "-fqq", "-o/dev/null", "-etrace=fdatasync", "-e", delay, f"-p{self.running[node].pid}"]
        with subprocess.Popen(command) as strace:
            try:
                yield
            finally:
                strace.kill()

    def alerts(self) -> list[tuple[str, str]]:
        """Names and states of the alerts about this cluster."""
        found = query(f'ALERTS{{cluster="{self.home.name}"}}')
        return sorted((labels["alertname"].removeprefix("Meshstore"), labels["alertstate"]) for labels in found)

    def expect(self, *names: str, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Waits until exactly these alerts fire, each as often as it is named, and no other is pending."""

        def fire() -> bool:
            meanwhile()
            return self.alerts() == sorted((name, "firing") for name in names)

        until(f"exactly the alerts {names}", fire)
        for alert in api("alerts")["alerts"]:
            summary = alert["annotations"]["summary"]
            assert "<" not in summary, f"a broken template: {summary}"
        self.caused.update(names)

    def silent(self, seconds: int = 2, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Waits until the rules have seen a leader and all members for `seconds`, with no alert even pending."""
        own = f'{{cluster="{self.home.name}"}}'
        seen = f"min_over_time(meshstore:members{own}[{seconds}s]) == {len(self.ids)}"
        quiet = f"{seen} and meshstore:members offset {seconds}s unless on () count_over_time(ALERTS{own}[{seconds}s])"

        def is_quiet() -> bool:
            meanwhile()
            return bool(query(quiet))

        until("silence", is_quiet)
