"""Most tests share one node, on which each has a service and names of its own."""

import itertools
import os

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
