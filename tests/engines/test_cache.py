"""Cache files that an engine must not use. `test_outages.py` starts engines from good ones."""

import pytest

from waiting import until, until_equal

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
