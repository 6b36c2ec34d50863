"""Runs etcdctl against one cluster, and records its output, with ids, revisions, sizes and times masked."""

import json
import re
import shlex
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from servers import PATIENCE, Cluster, Node, environment, until

NUMBERS = (
    "cluster_?id|member_?id|raft_?term|raft_?index|raft_?applied_?index|(?:prev)?(?:create|mod|auth|compact)?_?revision|"
    "db_?size(?:in_?use)?|hash|leader|id|lease"
)
MASKS = [
    (r'^\{"level":.*\n', ""),  # the client's own log
    (rf'(?i)("(?:{NUMBERS})" ?: ?)[1-9]\d*', r"\1N"),
    (r'("ttl":|"TTL" : |remaining\()[1-9]\d*', r"\1N"),
    (r"((?:compacted revision|progress notify:|AuthRevision:|REV=|REVISION=) ?)\d+", r"\1N"),
    (r"\b3\.5\.\d+\b", "3.5.N"),  # we claim a later patch
    (r"\b[0-9a-f]{16}\b", "ID"),
    (r"^(\w+/)[0-9a-f]{10,16}$", r"\1ID"),  # the key of a candidate
    (r"(Member|cluster|from|to) +[0-9a-f]+\b", r"\1 ID"),
    (r"^(\W*)[0-9a-f]+(\W+(?:un)?started)", r"\1ID\2"),
    (r"\b[\d.]+(?:µs|ms|s)\b(?!\))", "TIME"),
    (r"\b[\d.]+ [kM]?B\b", "SIZE"),
    (r"(?<=\+-)-+| +(?= [^ ])", ""),  # the widths of columns
]


@dataclass
class Shell:
    """etcdctl with its endpoints and flags. `{name}` in a command stands for an entry of `names`."""

    tools: Path
    cluster: Cluster
    is_ours: bool
    nodes: list[Node]
    flags: list[str] = field(default_factory=list)
    names: dict[str, object] = field(default_factory=dict)
    # Each command, and its output.
    transcript: list[tuple[str, str]] = field(default_factory=list)

    def at(self, *nodes: Node) -> "Shell":
        return replace(self, nodes=list(nodes))

    def using(self, *flags: str) -> "Shell":
        return replace(self, flags=[*self.flags, *flags])

    def run(self, line: str, given: str = "", shape: Callable[[str], str] = str) -> str:
        """Runs a command with `given` as its input, and records its masked output after `shape`."""
        code, output = self.attempt(line, given)
        self.note(line, shape(self._masked(output)) + (f"exit {code}\n" if code else ""))
        return output

    def each(self, lines: str) -> None:
        for line in lines.strip().splitlines():
            self.run(line.strip())

    def quiet(self, line: str, given: str = "") -> str:
        """Runs a setup or inspection command, which must succeed."""
        code, output = self.attempt(line, given)
        if code != 0:
            raise RuntimeError(f"etcdctl {line}: {output}")
        return output

    def ask(self, line: str) -> Any:
        return json.loads(self.quiet(f"{line} -w json"))

    def revision(self) -> int:
        return int(self.ask("get nothing")["header"]["revision"])

    def note(self, line: str, output: str) -> None:
        self.transcript.append((line, output))

    def attempt(self, line: str, given: str = "") -> tuple[int, str]:
        done = subprocess.run(
            self._command(line),
            input=given.encode(),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=self.cluster.directory,
            env=environment(),
            timeout=5 * PATIENCE,
            check=False,
        )
        return done.returncode, done.stdout.decode(errors="backslashreplace")

    @contextmanager
    def background(self, line: str, shape: Callable[[str], str] = str) -> Iterator["Running"]:
        """Runs a command in the background during the block, and records its output when the block ends."""
        with tempfile.NamedTemporaryFile(dir=self.cluster.directory) as file:
            process = subprocess.Popen(
                self._command(line), stdin=subprocess.PIPE, stdout=file, stderr=file, env=environment()
            )
            with process:
                try:
                    running = Running(process, Path(file.name))
                    yield running
                    self.note(line, shape(self._masked(running.output())))
                finally:
                    process.kill()

    def _command(self, line: str) -> list[str]:
        endpoints = ",".join(node.client for node in self.nodes)
        patient = [f"--{name}-timeout={PATIENCE}s" for name in ("command", "dial", "keepalive")]
        words = shlex.split(line.format_map(self.names), comments=True)
        return [str(self.tools / "etcdctl"), f"--endpoints={endpoints}", *patient, *self.flags, *words]

    def _masked(self, output: str) -> str:
        output = re.sub(r"127\.0\.0\.1:\d+", "ADDRESS", output)
        for pattern, mask in MASKS:
            output = re.sub(pattern, mask, output, flags=re.MULTILINE)
        return output


@dataclass
class Running:
    """A command that runs in the background."""

    process: subprocess.Popen[bytes]
    file: Path

    def output(self) -> str:
        return self.file.read_text(errors="backslashreplace")

    def wait_for(self, text: str, times: int = 1) -> None:
        """Waits for the text to be printed. Also returns if the command exits; its output then shows why."""
        try:
            until(repr(text), lambda: self.output().count(text) >= times or self.process.poll() is not None)
        except TimeoutError as error:
            raise TimeoutError(f"{error}; the output is {self.output()!r}") from None

    def type(self, line: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{line}\n".encode())
        self.process.stdin.flush()

    def interrupt(self) -> None:
        self.process.send_signal(signal.SIGINT)
        self.process.wait(PATIENCE)


def in_any_order(output: str) -> str:
    return "".join(sorted(output.splitlines(keepends=True)))
