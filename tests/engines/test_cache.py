"""When cache files are written, and which an engine must not use. `test_outages.py` starts engines from good ones."""

import time
from contextlib import closing

import pytest
from meshstore.testing import Cluster

from meshes import Mesh
from waiting import until, until_equal

IDLE = 8
"""For how many seconds an engine is idle. The store confirms its graph every 5."""

DAMAGES = {
    "empty": lambda content: b"",
    "truncated": lambda content: content[: len(content) // 2],
    # This still decodes, so only the checksum detects the change.
    "altered": lambda content: content.replace(b"billing", b"milling"),
}


def write_cache(mesh, program, file):
    engine = mesh.start(program, "a", file)
    engine.declare("advertise billing ready")
    until(lambda: file.exists() and b"billing" in file.read_bytes())
    engine.kill()


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_damaged_file_is_ignored_with_a_warning_and_replaced(new_mesh, program, tmp_path, damage):
    mesh = new_mesh("a")
    file = tmp_path / "a.graph"
    write_cache(mesh, program, file)
    file.write_bytes(DAMAGES[damage](file.read_bytes()))

    engine = mesh.start(program, "a", file)
    until(lambda: "ignored" in engine.log())
    assert engine.resolve("milling") == []
    engine.declare("advertise shop ready")
    until_equal(lambda: engine.resolve("shop"), ["a"])
    until(lambda: b"shop" in file.read_bytes())
    engine.stop()


def test_the_file_of_another_node_is_ignored_with_a_warning(new_mesh, program, tmp_path):
    mesh = new_mesh("ab")
    file = tmp_path / "a.graph"
    write_cache(mesh, program, file)

    engine = mesh.start(program, "b", file)
    until(lambda: "ignored" in engine.log())
    engine.stop()


def test_an_unchanged_graph_is_confirmed_without_writing_it_again(program, tmp_path):
    with Cluster(1) as cluster, closing(Mesh(cluster, "idle", "a", {})) as mesh:
        file = tmp_path / "a.graph"
        confirmation = tmp_path / "a.graph.meshstore-confirmed"
        engine = mesh.start(program, "a", file)
        until(lambda: confirmation.exists() and file.read_bytes()[:4] == confirmation.read_bytes()[:4])
        written = file.stat()
        until(lambda: confirmation.stat().st_mtime > written.st_mtime + IDLE)
        engine.kill()
        assert file.stat().st_mtime == written.st_mtime

        cluster.kill("all")
        age = int(mesh.launch(program, "a", file).do("age")) / 1000
        assert age < time.time() - written.st_mtime - IDLE / 2
