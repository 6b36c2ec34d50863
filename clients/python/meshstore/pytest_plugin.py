"""Fixtures that pytest finds once the package is installed."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from tempfile import TemporaryDirectory

import pytest

import meshstore
from meshstore.testing import Cluster, LocalCluster


@pytest.fixture
def meshstore_node() -> Iterator[LocalCluster]:
    """A real, empty node for one test, with `url`, `endpoint` and `connect()`."""
    with TemporaryDirectory(prefix="meshstore-") as directory, LocalCluster(directory) as node:
        yield node


@pytest.fixture
def meshstore_client(meshstore_node: LocalCluster) -> Iterator[meshstore.Client]:
    """A blocking client of `meshstore_node`, as the service `test`."""
    with meshstore_node.connect(service="test") as client:
        yield client


@pytest.fixture
def meshstore_cluster() -> Iterator[Cluster]:
    """Three real, empty nodes for one test. Supports faults such as `partition` and `chaos`; a failed test shows the timeline."""
    with Cluster() as cluster:
        yield cluster
        # The test may have stopped it.
        with suppress(RuntimeError):
            print(cluster.timeline())
