"""With `strict_namespaces=true` in the URL, calls of the service `Storage` fail on a missing namespace."""

from collections.abc import Iterator
from typing import Any

import pytest

import meshstore
from meshstore.testing import LocalCluster


def connect(node: LocalCluster, strict: str) -> meshstore.Client:
    separator = "&" if "?" in node.url else "?"
    return meshstore.connect(f"{node.url}{separator}strict_namespaces={strict}")


@pytest.fixture
def strict(node: LocalCluster) -> Iterator[meshstore.Client]:
    with connect(node, "true") as client:
        yield client


@pytest.mark.parametrize(
    ("method", "fields"),
    [
        ("Has", {"key": "a"}),
        ("GetMany", {"keys": ["a"]}),
        ("Count", {}),
        ("List", {}),
        ("Query", {}),
        ("ListIndexes", {}),
        ("Delete", {"key": "a"}),
        ("DeleteMany", {"keys": ["a"]}),
        ("CreateIndex", {"name": "by-age", "fields": [{"field": "age"}]}),
    ],
)
def test_calls_need_the_namespace(strict: meshstore.Client, name: str, method: str, fields: dict[str, Any]) -> None:
    with pytest.raises(meshstore.NotFound, match=f"namespace not found: {name}"):
        strict.call(f"Storage/{method}", {"namespace": name, **fields})
    strict.call("Storage/CreateNamespace", {"name": name})
    strict.call(f"Storage/{method}", {"namespace": name, **fields})


def test_a_handle_reads_it_as_empty(strict: meshstore.Client, name: str) -> None:
    values = strict.namespace(name)
    assert (values.get("a"), values.has("a"), values.count({}), list(values.keys())) == (None, False, 0, [])
    assert values.delete("a", if_revision=1) is False


def test_other_values_are_refused(node: LocalCluster) -> None:
    with pytest.raises(meshstore.InvalidArgument, match=r"strict_namespaces.*must be true or false"):
        connect(node, "yes")
