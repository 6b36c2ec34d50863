"""The machines of `patroni.py`: each is a Patroni with its PostgreSQL, and clients that write to it all the time.

PostgreSQL does not run as root. So if we are root, the machines run as the user `postgres`.
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import threading
import time
from dataclasses import dataclass
from pathlib import Path

import servers

USER = "postgres" if os.geteuid() == 0 else None
TTL = 10
# For all machines; Patroni keeps them in the DCS. Times are seconds, and `ttl` must be at least `loop_wait + 2 * retry_timeout`.
SETTINGS = {
    "ttl": TTL,
    "loop_wait": 2,
    "retry_timeout": 4,
    "synchronous_mode": True,
    "synchronous_mode_strict": True,
    # A machine that pg_rewind cannot put on the new timeline copies the primary again. Otherwise it would wait for an operator.
    "postgresql": {
        "use_pg_rewind": True,
        "remove_data_directory_on_rewind_failure": True,
        "remove_data_directory_on_diverged_timelines": True,
    },
}
# Only processes are killed, and the kernel keeps what they have written.
PARAMETERS = {
    "fsync": "off",
    "shared_buffers": "16MB",
    "unix_socket_directories": "",
    "wal_retrieve_retry_interval": "1s",
}
TIMELINE = "substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"


def programs() -> Path:
    """The directory of the newest PostgreSQL, where Debian puts it."""
    found = [path.parent for path in Path("/usr/lib/postgresql").glob("*/bin/pg_ctl")]
    if not found or not shutil.which("patroni"):
        raise SystemExit("this needs Debian's packages postgresql, patroni and python3-etcd")
    return max(found, key=lambda path: float(path.parent.name))


def family(pid: int) -> list[int]:
    """Stops a process and its descendants, so that they start no others, and returns their ids."""
    try:
        os.kill(pid, signal.SIGSTOP)
        children = [
            int(child) for task in Path(f"/proc/{pid}/task").glob("*/children") for child in task.read_text().split()
        ]
    except (ProcessLookupError, FileNotFoundError):
        return [pid]
    return [pid, *(member for child in children for member in family(child))]


class Machine:
    """A Patroni and its PostgreSQL, which die together."""

    def __init__(self, home: Path, sql: str, rest: str, dcs: list[str]) -> None:
        """`sql`, `rest` (Patroni's own API) and `dcs` are HOST:PORT."""
        self.name = home.name
        self.home = home
        self.sql = sql
        self.rest = rest
        self.patroni: subprocess.Popen[bytes] | None = None
        home.mkdir()
        if USER:
            shutil.chown(home, USER)
        # JSON is YAML, too.
        (home / "patroni.yml").write_text(json.dumps(self.configuration(dcs), indent=2))

    def configuration(self, dcs: list[str]) -> dict[str, object]:
        return {
            "scope": "proof",
            "name": self.name,
            "restapi": {"listen": self.rest, "connect_address": self.rest},
            "etcd3": {"hosts": dcs},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": SETTINGS,
                "initdb": ["no-sync", {"auth": "trust"}, {"locale": "C"}, {"wal-segsize": "1"}],
            },
            "postgresql": {
                "listen": self.sql,
                "connect_address": self.sql,
                "data_dir": str(self.home / "data"),
                "bin_dir": str(programs()),
                "pgpass": str(self.home / "pgpass"),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "parameters": PARAMETERS,
                "basebackup": {"checkpoint": "fast"},
            },
        }

    def start(self) -> None:
        environment = {"PATH": "/usr/bin:/bin", "HOME": str(self.home), "LANG": "C.UTF-8"}
        with (self.home / f"{self.name}.log").open("ab") as log:
            self.patroni = subprocess.Popen(
                [shutil.which("patroni") or "patroni", "patroni.yml"],
                cwd=self.home,
                env=environment,
                user=USER,
                group=USER,
                extra_groups=[] if USER else None,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def kill(self) -> None:
        """Ends all its processes at once, as a crash of the machine does."""
        if self.patroni is None:
            return
        doomed = family(self.patroni.pid) if self.patroni.poll() is None else []
        for pid in doomed + self.postgres():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.patroni.wait()
        self.patroni = None

    def postgres(self) -> list[int]:
        """The `family` of PostgreSQL, which is not a child of Patroni.

        Its pid file may be stale, and name an unrelated process.
        """
        data = self.home / "data"
        with contextlib.suppress(OSError, ValueError):
            pid = int((data / "postmaster.pid").read_text().partition("\n")[0])
            if str(data).encode() in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0"):
                return family(pid)
        return []

    def has_role(self, role: str) -> bool:
        """Whether Patroni says that it is the `primary`, or the `synchronous` standby."""
        return servers.fetch(self.rest, f"/{role}") is not None

    def psql(self) -> list[str]:
        target = f"postgresql://postgres@{self.sql}/postgres?connect_timeout=3"
        return [str(programs() / "psql"), "--no-psqlrc", "--quiet", "--no-align", "--tuples-only", target]

    def ask(self, sql: str) -> list[str] | None:
        """The rows of a query; `None` if it fails."""
        try:
            done = subprocess.run(
                [*self.psql(), "-c", sql], env={}, capture_output=True, text=True, timeout=20, check=False
            )
        except subprocess.TimeoutExpired:
            return None
        return done.stdout.splitlines() if done.returncode == 0 else None


@dataclass(frozen=True)
class Commit:
    """An acknowledged commit. Each promotion begins a timeline with a higher number."""

    row: str
    machine: str
    timeline: int
    is_synchronous: bool
    sent: float
    acknowledged: float


class Writer(threading.Thread):
    """Tries to commit rows on one machine, whatever its role, and adds those that were acknowledged to `commits`.

    An asynchronous writer does not wait for a standby. Its rows may be lost, but it detects a second primary even if
    that primary has no standby any more.
    """

    def __init__(self, machine: Machine, is_synchronous: bool, commits: list[Commit]) -> None:
        super().__init__(daemon=True)
        self.machine = machine
        self.is_synchronous = is_synchronous
        self.commits = commits
        self.ends = threading.Event()
        self.attempts = 0

    def run(self) -> None:
        options = f"-c synchronous_commit={'on' if self.is_synchronous else 'local'} -c log_min_messages=fatal"
        pipe = subprocess.PIPE
        while not self.ends.wait(0.3):
            environment = {"PGOPTIONS": options}
            command = self.machine.psql()
            with (
                contextlib.suppress(BrokenPipeError),
                subprocess.Popen(
                    command, env=environment, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True
                ) as psql,
            ):
                while not self.ends.wait(0.05) and self.write(psql):
                    pass

    def write(self, psql: subprocess.Popen[str]) -> bool:
        """Tries one commit. Returns whether the connection is still there."""
        assert psql.stdin
        assert psql.stdout
        self.attempts += 1
        row = f"{self.machine.name}-{self.is_synchronous}-{self.attempts}"
        sent = time.monotonic()
        said = []
        psql.stdin.write(f"INSERT INTO proof VALUES ('{row}') RETURNING {TIMELINE};\n\\echo done :ERROR\n")
        psql.stdin.flush()
        while (line := psql.stdout.readline()) and not line.startswith("done "):
            said.append(line)
        # A second line is a warning that the standby may not have the commit.
        if line == "done false\n" and len(said) == 1:
            self.commits.append(
                Commit(row, self.machine.name, int(said[0], 16), self.is_synchronous, sent, time.monotonic())
            )
        return bool(line)
