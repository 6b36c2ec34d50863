"""Most tests share one node, on which each has a service and names of its own."""

import itertools
import os
import subprocess
import sys
import textwrap

import pytest

import meshstore
from meshstore.testing import LocalCluster

_numbers = itertools.count()


@pytest.fixture(autouse=True)
def _no_settings_of_the_developer(monkeypatch):
    for variable in list(os.environ):
        if variable.startswith("MESHSTORE_") and variable != "MESHSTORE_BINARY":
            monkeypatch.delenv(variable)


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("node")) as node:
        yield node


@pytest.fixture
def name():
    return f"test-{next(_numbers)}-x"


@pytest.fixture
def db(node, name):
    with node.connect(service=name) as db:
        yield db


@pytest.fixture
async def adb(node, name):
    async with meshstore.aio.connect(node.url, service=name) as db:
        yield db


@pytest.fixture
def things(db):
    things = db.collection("things")
    things.declare()
    return things


@pytest.fixture
def values(db, name):
    return db.namespace(name)


@pytest.fixture
def python(node, name, tmp_path):
    processes = []

    def start(code, *, first=""):
        # The handler is set because a shell ignores SIGINT in its background jobs.
        prelude = "import asyncio, os, signal, threading, meshstore\n"
        prelude += f"signal.signal(signal.SIGINT, signal.default_int_handler)\nurl, name = {node.url!r}, {name!r}\n"
        command = [sys.executable, "-c", first + prelude + textwrap.dedent(code)]
        processes.append(subprocess.Popen(command, cwd=tmp_path, stdout=-1, stderr=-1, text=True))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        process.communicate()


@pytest.fixture
def run(python):
    """Runs a program that must succeed, and returns the words that it has printed."""

    def run(code, *, first=""):
        process = python(code, first=first)
        output, errors = process.communicate(timeout=120)
        assert process.returncode == 0, errors
        assert "Traceback" not in errors, errors
        return output.split()

    return run
