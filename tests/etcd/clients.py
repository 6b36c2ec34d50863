"""Runs the test suites of three clients of etcd against a real etcd and against us, and lists the tests that fail.

It fails if a test passes with etcd but not with us, unless `EXPECTED_FAILURES` names it.

    tests/etcd/clients [--rust DIRECTORY] [--python DIRECTORY --interpreter PYTHON] [--npm DIRECTORY]

Start it through `tests/etcd/clients`, which says where the suites come from. They expect a server at 127.0.0.1:2379, delete its
keys, and stop its members by name. So each run has its own namespaces for network and processes, and sees only its servers.
"""

import argparse
import asyncio
import json
import os
import re
import ssl
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from xml.etree import ElementTree

import servers

PORT = 2379
STORES = ("etcd", "meshstore")
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"]
# Newer versions of hypothesis refuse a fixture that the examples of a test share. Ten examples, not 100: each starts etcdctl.
PYTEST = """
import sys, hypothesis, pytest
class Lenient:
    def pytest_itemcollected(self, item):
        test = item.function
        if hypothesis.is_hypothesis_test(test):
            was = test._hypothesis_internal_use_settings
            now = hypothesis.settings(was, max_examples=10, suppress_health_check=list(hypothesis.HealthCheck))
            test._hypothesis_internal_use_settings = now
sys.exit(pytest.main(sys.argv[1:], plugins=[Lenient()]))
"""

# Tests of known differences: alarms that clients raise, member names, and the snapshot file.
EXPECTED_FAILURES = r"\.test_(create_alarm_\w+|list_alarms|disarm_alarm|member_list|snapshot)$"

# Maps a test's name to None if it passed, or else to the failure reason. Skipped tests are omitted.
Results = dict[str, str | None]


def etcd_node(cluster: servers.Cluster, index: int, client: str, peers: list[str]) -> servers.Node:
    initial = ",".join(f"pifpaf{other}=http://{peer}" for other, peer in enumerate(peers))
    command = [str(cluster.program), "--name", f"pifpaf{index}", f"--initial-cluster={initial}", "--auth-token-ttl=2"]
    command += [f"--{flag}-urls=http://{client}" for flag in ("listen-client", "advertise-client")]
    command += [f"--{flag}-urls=http://{peers[index]}" for flag in ("listen-peer", "initial-advertise-peer")]
    return servers.ProcessNode(index + 1, client, peers[index], (client, "/health"), cluster, command)


def our_node(cluster: servers.Cluster, index: int, client: str, peers: list[str]) -> servers.Node:
    """Runs outside of `meshstore dev`, since a suite depends on its command line."""
    settings = ['cluster.name="test"', "storage.reserve_mib=16", "etcd.token_ttl_s=2", *servers.SLOW_ELECTIONS]
    number = index + 1
    health = cluster.reserve()
    with (cluster.directory / "cluster.toml").open("a") as file:
        file.write("" if index else "".join(f"{setting}\n" for setting in settings))
        file.write(f'[[node]]\nid = {number}\nclient = "{client}"\npeer = "{peers[index]}"\nhttp = "{health}"\n')
    # The suite for Python finds the members that it stops by these words in their command lines.
    data = f"--data=node --name pifpaf{index}"
    command = [str(cluster.program), "serve", "--config=cluster.toml", f"--node={number}", data]
    return servers.ProcessNode(number, client, peers[index], (health, "/readyz"), cluster, command)


@contextmanager
def started(given: argparse.Namespace, size: int, port: int = PORT) -> Iterator[None]:
    """A cluster whose first node has this port."""
    program, node = (given.etcd / "etcd", etcd_node) if given.store == "etcd" else (given.binary, our_node)
    with TemporaryDirectory(prefix="meshstore-clients-") as directory, ExitStack() as cleanup:
        cluster = servers.Cluster(program.resolve(), Path(directory), cleanup)
        peers = [cluster.reserve() for _ in range(size)]
        for index in range(size):
            cluster.nodes.append(node(cluster, index, cluster.reserve() if index else f"127.0.0.1:{port}", peers))
        cluster.start()
        yield


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
    writer.close()


def put_tls_before(port: int, certificate: Path, key: Path) -> None:
    """Terminates TLS at `PORT` for a plaintext server.

    The npm suite needs TLS without authentication, which meshstore does not offer.
    """

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        answers, requests = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(copy(reader, requests), copy(answers, writer))

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    context.set_alpn_protocols(["h2"])
    loop = asyncio.new_event_loop()
    loop.run_until_complete(asyncio.start_server(forward, "127.0.0.1", PORT, ssl=context))
    threading.Thread(target=loop.run_forever, daemon=True).start()


def run(given: argparse.Namespace, command: list[str], **more: str) -> None:
    """Runs a command in the directory of the suite, and adds what it prints to the log."""
    environment = servers.environment(PATH=f"{given.etcd.resolve()}:{os.environ['PATH']}", **more)
    directory = getattr(given, given.suite)
    with file_of(given, "log").open("a") as log:
        subprocess.run(command, cwd=directory, env=environment, stdout=log, stderr=log, timeout=900, check=False)


def file_of(given: argparse.Namespace, ending: str) -> Path:
    return Path(given.results, f"{given.suite}-{given.store}.{ending}").resolve()


def rust(given: argparse.Namespace) -> Results:
    with started(given, 1):
        # The suite expects this user.
        run(given, ["etcdctl", "user", "add", "root:rootpwd"])
        run(given, ["etcdctl", "user", "grant-role", "root", "root"])
        tests = ["cargo", "test", "--offline", "--no-fail-fast", "--test=client", "--test=namespace"]
        run(given, [*tests, "--", "--test-threads=1"], RUST_BACKTRACE="0")
    said = file_of(given, "log").read_text()
    reasons = dict(re.findall(r"^---- (\S+) stdout ----\n(.*?)(?=^----|^failures:)", said, re.MULTILINE | re.DOTALL))
    verdicts = re.findall(r"^test (\S+) \.\.\. (ok|FAILED)$", said, re.MULTILINE)
    return {name: None if verdict == "ok" else reasons.get(name, verdict) for name, verdict in verdicts}


def python(given: argparse.Namespace) -> Results:
    report = file_of(given, "xml")
    with started(given, 3):
        command = [given.interpreter, "-c", PYTEST, "tests", "-v", "--timeout=60", f"--junit-xml={report}"]
        run(
            given,
            command,
            PYTHONPATH=".:etcd3",
            TEST_ETCD_VERSION="v3.5.1",
            PYTHON_ETCD_HTTP_URL=f"http://127.0.0.1:{PORT}",
        )
    results: Results = {}
    for case in ElementTree.parse(report).iter("testcase"):
        name = f"{case.attrib['classname'].rpartition('.')[2]}.{case.attrib['name']}"
        faults = [fault.get("message", "failed") for fault in case if fault.tag in ("failure", "error")]
        if case.find("skipped") is None:
            results[name] = results.get(name) or next(iter(faults), None)
    return results


def npm(given: argparse.Namespace) -> Results:
    report = file_of(given, "mocha")
    certificates = given.npm / "src/test/certs"
    with started(given, 1, PORT + 1):
        put_tls_before(
            PORT + 1, certificates / "certs/etcd0.localhost.crt", certificates / "private/etcd0.localhost.key"
        )
        run(
            given,
            ["node_modules/.bin/mocha", "--reporter=json", f"--reporter-option=output={report}"],
            ETCD_VERSION="3.5.1",
        )
    said = json.loads(report.read_text())
    passed: Results = {test["fullTitle"]: None for test in said["passes"]}
    return passed | {test["fullTitle"]: test["err"].get("message", "failed") for test in said["failures"]}


SUITES: dict[str, Callable[[argparse.Namespace], Results]] = {"rust": rust, "python": python, "npm": npm}


def run_inside(given: argparse.Namespace) -> None:
    """Runs one suite against one store, as the first process of new namespaces."""
    if os.getpid() != 1:
        raise SystemExit("--inside is only for the runs that this script starts")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    if not (results := SUITES[given.suite](given)):
        raise SystemExit(f"no test has run: see {file_of(given, 'log')}")
    file_of(given, "json").write_text(json.dumps(results, indent=1))


def results_of(given: argparse.Namespace, suite: str, store: str) -> Results:
    """Runs a suite, unless only the other store is selected and results from an earlier run exist."""
    found = Path(given.results, f"{suite}-{store}.json")
    if given.only in (None, store) or not found.exists():
        for old in given.results.glob(f"{suite}-{store}.*"):
            old.unlink()
        subprocess.run([*ISOLATED, sys.executable, *sys.argv, "--inside", suite, store], check=True)
    return dict(json.loads(found.read_text()))


def compare(suite: str, theirs: Results, ours: Results) -> None:
    passed = [sum(reason is None for reason in results.values()) for results in (theirs, ours)]
    print(f"\n{suite}: {passed[0]} tests pass with etcd, and {passed[1]} with meshstore")
    for name in theirs | ours:
        reasons = [results.get(name, "not run") for results in (theirs, ours)]
        if any(reason is not None for reason in reasons):
            print(f"  {name}")
        for store, reason in zip(STORES, reasons, strict=True):
            if reason is not None:
                print(f"      {store}: {' '.join(reason.split())[:200]}")


def unexpected_failures(suite: str, theirs: Results, ours: Results) -> list[str]:
    passing = [name for name, reason in theirs.items() if reason is None]
    if 2 * len(passing) <= len(theirs):
        raise SystemExit(f"only {len(passing)} of {len(theirs)} tests for {suite} pass with etcd, so they prove little")
    failing = [name for name in passing if ours.get(name, "not run") is not None]
    return [f"{suite}: {name}" for name in failing if not re.search(EXPECTED_FAILURES, name)]


def report_skip(reason: str) -> None:
    """Adds a line to the summary of scripts/test."""
    print(f"SKIPPED {reason}")
    with open(os.environ.get("MESHSTORE_SKIPPED", os.devnull), "a") as file:
        print(reason, file=file)


def main() -> None:
    parser = servers.command_line(__doc__)
    for suite in SUITES:
        parser.add_argument(
            f"--{suite}", type=Path, metavar="DIRECTORY", help="the sources of this client, ready to test"
        )
    parser.add_argument("--interpreter", default=sys.executable, help="a Python with what the suite for Python needs")
    parser.add_argument("--results", type=Path, required=True, help="a directory for results and logs")
    parser.add_argument("--only", choices=STORES, help="take the other store's results from the last run")
    parser.add_argument("--inside", nargs=2, help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.inside:
        given.suite, given.store = given.inside
        run_inside(given)
        return
    given.results.mkdir(parents=True, exist_ok=True)
    failures = []
    for suite in SUITES:
        if not getattr(given, suite):
            report_skip(f"the suite for {suite}: no --{suite} names its sources")
            continue
        theirs = results_of(given, suite, "etcd")
        ours = results_of(given, suite, "meshstore")
        compare(suite, theirs, ours)
        failures += unexpected_failures(suite, theirs, ours)
    if failures:
        raise SystemExit(f"these tests pass with etcd, and should pass with meshstore: {', '.join(failures)}")


if __name__ == "__main__":
    main()
