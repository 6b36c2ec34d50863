"""`meshstore etcd import` and `export` with a real etcd. What they have copied is read with etcdctl, on both sides."""

import base64
import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import servers
from commands.shell import Shell
from servers import PATIENCE, environment, fetch, until

BINARY_KEYS = [b"\0", b"\0\0", b"a\0b", b"a\xff", b"\x80\xfe", b"\xff", b"\xff\xff", b"k" * 1024, "é✓".encode()]
# Lease ids and their TTLs.
LEASES = {7: 3_600, 2**63 - 1: 86_400, -5: 7_200}
# The exit code when source and target differ.
UNMET = 5


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise AssertionError(f"{what}: expected {str(wanted)[:500]}, found {str(found)[:500]}")


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _post(shell: Shell, path: str, request: object) -> None:
    expect(f"whether {path} failed", fetch(shell.nodes[0].client, f"/v3/{path}", json.dumps(request)) is None, False)


def _put(shell: Shell, values: dict[bytes, bytes], lease: int = 0) -> None:
    puts = [
        {"request_put": {"key": _text(key), "value": _text(value), "lease": lease}} for key, value in values.items()
    ]
    for start in range(0, len(puts), 100):
        _post(shell, "kv/txn", {"success": puts[start : start + 100]})


def _contents(shell: Shell, prefix: str = "") -> dict[str, tuple[str, int]]:
    found = shell.ask(f"get '{prefix}' --prefix").get("kvs", [])
    return {each["key"]: (each.get("value", ""), each.get("lease", 0)) for each in found}


def _count(shell: Shell) -> int:
    everything = json.dumps({"key": "AA==", "range_end": "AA==", "count_only": True})
    return int(json.loads(fetch(shell.nodes[0].client, "/v3/kv/range", everything) or "{}").get("count", 0))


@dataclass
class Copy:
    """One direction: `verb` is import or export."""

    verb: str
    theirs: Shell
    ours: Shell
    env: dict[str, str] = field(default_factory=dict)

    @property
    def source(self) -> Shell:
        return self.theirs if self.verb == "import" else self.ours

    @property
    def target(self) -> Shell:
        return self.ours if self.verb == "import" else self.theirs

    @contextmanager
    def started(self, *flags: str) -> Iterator[subprocess.Popen[str]]:
        command = [str(self.ours.cluster.program), "--json", "--timeout=2m", f"--endpoints={self.ours.nodes[0].client}"]
        command += ["etcd", self.verb, self.theirs.nodes[0].client, *flags]
        pipe = subprocess.PIPE
        env = environment(**self.env)
        with subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True, env=env) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, *flags: str, code: int = 0, says: str = "", **counts: int) -> None:
        """Runs the command, and checks its exit code, its error and the counts that it prints."""
        with self.started(*flags) as process:
            output, error = process.communicate(timeout=PATIENCE)
        what = f"{self.verb} {' '.join(flags)} ({output.strip()} {error.strip()})"
        expect(what, (process.returncode, says in error), (code, True))
        expect(what, {name: json.loads(output)[name] for name in counts}, counts)

    def expect_same(self, prefix: str = "") -> None:
        source = _contents(self.source, prefix)
        target = _contents(self.target)
        expect(f"keys that differ after {self.verb}", {key for key, _ in source.items() ^ target.items()}, set())


def _fill(source: Shell, large: int) -> int:
    """Returns how many keys there are."""
    _put(source, {b"many/%05d" % number: b"%d" % number for number in range(4_500)})
    _put(
        source,
        {key: key[::-1] for key in BINARY_KEYS} | {b"part/empty": b"", b"part/full": bytes(range(256)), b"part0": b"0"},
    )
    for number in range(large):
        _put(source, {b"large/%d" % number: bytes([number]) * (1 << 20)})
    for lease, ttl in LEASES.items():
        _post(source, "lease/grant", {"ID": lease, "TTL": ttl})
        _put(source, {b"leased/%d/%d" % (lease, number): b"x" for number in range(1_000 if lease == 7 else 2)}, lease)
    return _count(source)


def _interrupt(copy: Copy) -> int:
    """Kills a copy once it has written some of the keys.

    Returns how many keys had arrived by then; occasionally all have.
    """
    with copy.started() as process:
        until("the first keys", lambda: _count(copy.target) > 1_000 or process.poll() is not None)
    return _count(copy.target)


def _whole(copy: Copy, large: int) -> str:
    keys = _fill(copy.source, large)
    copy.run("--prefix=part/", keys=2, written=2, differ=0)
    copy.expect_same("part/")
    arrived = _interrupt(copy)
    copy.run(keys=keys, differ=0)
    copy.expect_same()
    for lease, ttl in LEASES.items():
        found = json.loads(
            fetch(copy.target.nodes[0].client, "/v3/lease/timetolive", json.dumps({"ID": lease})) or "{}"
        )
        expect(f"the time of lease {lease}", found.get("grantedTTL"), str(ttl))
    copy.run(keys=keys, written=0, deleted=0, differ=0)
    return f"{keys} keys, killed after {arrived}"


def _changes(copy: Copy) -> None:
    _put(copy.source, {b"many/01999": b"changed", b"many/new": b"new", b"leased/7/0": b"x"})
    copy.source.quiet("del many/02000")
    _put(copy.target, {b"part/extra": b"1", b"\xff\xff\xff": b"1"})
    copy.run(code=UNMET, says="--delete", written=3, deleted=0, differ=3)
    copy.run("--prefix=part/", "--delete", written=0, deleted=1, differ=0)
    copy.run("--delete", written=0, deleted=2, differ=0)
    copy.expect_same()


def _too_large(copy: Copy) -> None:
    """Tests values above meshstore's default size limit, and above its maximum."""
    _put(copy.source, {b"too/large": bytes(1_600 << 10)})
    copy.run("--prefix=too/", code=1, says="request_kib")
    _put(copy.source, {b"too/large": bytes(3_100 << 10)})
    copy.run("--prefix=too/", code=UNMET, says='cannot copy \\"too/large')


def _snapshot(ours: Shell) -> None:
    """The file from `etcdctl snapshot save` is a backup that includes the history. Restoring it raises the revision."""
    first = ours.ask("put saved 1")["header"]["revision"]
    ours.quiet("put saved 2")
    ours.quiet("snapshot save saved.db")
    lost = ours.ask("put saved 3")["header"]["revision"]
    ours.cluster.nodes[0].kill()
    shutil.rmtree(ours.cluster.directory / "node-1")
    ours.cluster.run("backup", "restore", "saved.db", "--config=dev.toml", "--data=node-1")
    ours.cluster.start()
    expect("the restored key", ours.quiet("get saved"), "saved\n2\n")
    expect("its past", ours.quiet(f"get saved --rev={first}"), "saved\n1\n")
    expect("a lost revision", "compacted" in ours.attempt(f"get saved --rev={lost}")[1], True)


def _with_password(copy: Copy) -> None:
    copy.source.quiet("put part/secret 1")
    copy.theirs.quiet("user add root:secret")
    copy.theirs.quiet("auth enable")
    copy.theirs = copy.theirs.using("--user=root:secret")
    copy.run("--prefix=part/", code=1, says="user name is empty")
    copy.run("--etcd-user=root", code=2, says="ETCDCTL_PASSWORD")
    copy.env["ETCDCTL_PASSWORD"] = "wrong"
    copy.run("--etcd-user=root", code=1, says="authentication failed")
    copy.env["ETCDCTL_PASSWORD"] = "secret"
    copy.run("--etcd-user=root", "--prefix=part/", written=1, differ=0)
    expect("the copied key", copy.target.quiet("get part/secret"), "part/secret\n1\n")


def check(verb: str, tools: Path, binary: Path, large: int) -> str:
    """Tests one direction, with `large` values of 1 MiB. Returns a summary. Errors: `AssertionError`."""
    flags = ["--bcrypt-cost=4", *(["--max-request-bytes=4000000"] if verb == "import" else [])]
    with servers.etcd(tools, flags=flags) as theirs, servers.meshstore(binary) as ours:
        copy = Copy(verb, Shell(tools, theirs, False, theirs.nodes), Shell(tools, ours, True, ours.nodes))
        copy.run(keys=0, written=0, differ=0)
        summary = _whole(copy, large)
        _changes(copy)
        if verb == "import":
            _too_large(copy)
            _snapshot(copy.target)
        _with_password(copy)
        return summary
