"""The fixtures of the scenarios: the engine programs, clusters and meshes.

A scenario that takes `program` runs once for each language, on a node that it shares with others. One that breaks the store
has its own cluster, and takes `programs` to put all languages through the same fault.
"""

import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from pathlib import Path

import pytest
from meshstore.testing import Cluster

pytest.register_assert_rewrite("processes")

from meshes import Mesh  # noqa: E402


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--engine", action="append", default=[], metavar="LANGUAGE=FILE", help="an engine program")


def pytest_configure(config: pytest.Config) -> None:
    if "rust" not in _programs(config):
        raise pytest.UsageError("the engine programs are not given: run tests/engines/check")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "program" in metafunc.fixturenames:
        programs = _programs(metafunc.config)
        metafunc.parametrize("program", programs.values(), ids=list(programs))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Runs the long scenarios first, so that the workers finish together."""
    items.sort(key=lambda item: item.path.name != "test_outages.py")


def _programs(config: pytest.Config) -> dict[str, Path]:
    options = (option.split("=", 1) for option in config.getoption("engine"))
    return {language: Path(file) for language, file in options}


@pytest.fixture
def programs(pytestconfig: pytest.Config) -> dict[str, Path]:
    """The engine programs by their languages."""
    return _programs(pytestconfig)


@pytest.fixture(scope="session")
def cluster() -> Iterator[Cluster]:
    """The shared node.

    An initial mesh claims the bare node names, so that addresses are `MESH/NAME` in any test order.
    """
    with Cluster(1) as cluster, closing(Mesh(cluster, "namesakes", "abcde", {})):
        yield cluster


@pytest.fixture
def new_mesh(cluster: Cluster) -> Iterator[Callable[..., Mesh]]:
    """Creates meshes from nodes and routes. A failed test shows what their engines have printed."""
    meshes: list[Mesh] = []

    def create(nodes: Iterable[str], routes: Mapping[str, int] | None = None, name: str = "") -> Mesh:
        meshes.append(Mesh(cluster, name or f"mesh-{secrets.token_hex(4)}", nodes, routes or {}))
        return meshes[-1]

    yield create
    for mesh in meshes:
        mesh.close()
        for engine in mesh.engines:
            print(engine.transcript())
