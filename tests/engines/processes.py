"""Drives an engine program through its input and output. `engine.rs` defines the commands and events for all languages."""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from itertools import groupby
from pathlib import Path
from queue import SimpleQueue

from waiting import PATIENCE, until, until_equal

TTL = 4
"""The TTL of every program's presence, in seconds."""


class Engine:
    """One process of an engine program."""

    def __init__(self, program: Path, arguments: Sequence[str], outbox: Path | None = None) -> None:
        self._title = " ".join([str(program), *arguments])
        self._lines: list[str] = []
        self._log: list[str] = []
        self._results: SimpleQueue[str] = SimpleQueue()
        self._process = subprocess.Popen(
            [sys.executable, program, *arguments] if program.suffix == ".py" else [program, *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            env=None if outbox is None else {**os.environ, "SCENARIO_OUTBOX": str(outbox)},
        )
        self._readers = [threading.Thread(target=read, daemon=True) for read in (self._read_output, self._read_log)]
        for reader in self._readers:
            reader.start()

    def _read_output(self) -> None:
        assert self._process.stdout
        with self._process.stdout as output:
            for line in map(str.rstrip, output):
                self._lines.append(line)
                if line.partition(" ")[0] in ("ok", "error"):
                    self._results.put(line)
        self._results.put("the process has ended")

    def _read_log(self) -> None:
        assert self._process.stderr
        with self._process.stderr as log:
            for line in log:
                self._log.append(line)

    def begin(self, command: str) -> None:
        """Sends a command without waiting for its `result`."""
        print(command, file=self._process.stdin, flush=True)

    def result(self) -> str:
        """The result line of the oldest pending command: `ok VALUE` or `error CLASS TEXT`."""
        return self._results.get(timeout=PATIENCE)

    def attempt(self, command: str) -> str:
        """Executes a command, and returns its `result`."""
        self.begin(command)
        return self.result()

    def do(self, command: str) -> str:
        """Executes a command that must succeed, and returns its value."""
        outcome, _, value = self.attempt(command).partition(" ")
        assert outcome == "ok", f"{command}: {outcome} {value}"
        return value

    def declare(self, *commands: str) -> None:
        """Executes declarations, and waits until the store has them."""
        for command in (*commands, "ready"):
            self.do(command)

    def resolve(self, service: str) -> list[str]:
        """The nodes of a service's instances, in the engine's order."""
        return [instance.partition("=")[0] for instance in self.do(f"resolve {service}").split()]

    def events(self, *kinds: str) -> list[str]:
        """The lines so far that begin with one of these words or phrases."""
        prefixes = tuple(f"{kind} " for kind in kinds)
        return [line for line in self._lines if f"{line} ".startswith(prefixes)]

    def wait_for(self, kind: str) -> str:
        """Waits for the first line that begins with this word or phrase, and returns it."""
        return until(lambda: self.events(kind))[0]

    def wait_for_status(self, status: str) -> None:
        """Waits until the run has this status, and has not ended."""
        until_equal(lambda: self.events("status", "ended", "failed")[-1:], [f"status {status}"])

    def log(self) -> str:
        """Its standard error so far."""
        return "".join(self._log)

    def freeze(self) -> None:
        self._process.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self._process.send_signal(signal.SIGCONT)

    def begin_stop(self) -> None:
        """Asks the program to stop, by closing its input."""
        assert self._process.stdin
        self._process.stdin.close()

    def outcome(self) -> str:
        """Waits until the process exits, and returns how its run ended: `ended REASON` or `failed CLASS TEXT`."""
        assert self._wait() == 0
        [outcome] = self.events("ended", "failed")
        return outcome

    def stop(self) -> None:
        """Stops a program that must still be running."""
        self.begin_stop()
        assert self.outcome() == "ended stopped"

    def kill(self) -> None:
        """Ends the process with SIGKILL, if it still runs."""
        self._process.kill()
        self._wait()
        with suppress(BrokenPipeError):
            self.begin_stop()

    def _wait(self) -> int:
        code = self._process.wait(PATIENCE)
        for reader in self._readers:
            reader.join()
        return code

    def transcript(self) -> str:
        """All its output, for the report of a failed test. Polling repeats lines, so duplicates are omitted."""
        return "\n".join([f"--- {self._title}", *(line for line, _ in groupby(self._lines)), self.log()])
