"""The examples of the README and of the manual, with the address of a node of the test."""

import subprocess
import sys

import pytest
from examples import PACKAGE, blocks


@pytest.mark.parametrize("page", ["README.md", "../../docs/guides/python.md"])
def test_the_examples_run(page, meshstore_node, tmp_path):
    examples = blocks(PACKAGE / page, "python")
    assert len(examples) >= 2
    script = tmp_path / "examples.py"
    script.write_text("\n".join(examples).replace("127.0.0.1:7401", meshstore_node.endpoint))
    subprocess.run([sys.executable, "-W", "error", script], check=True, timeout=60)
    assert meshstore_node.connect().state.get("greeting") == b"hello mesh"


@pytest.mark.parametrize("page", ["python.md", "faults.md"])
@pytest.mark.second_tier
def test_the_example_of_the_fixture_passes(page, tmp_path):
    [example] = [block for block in blocks(PACKAGE / "../../docs/guides" / page, "python") if "(meshstore_" in block]
    (tmp_path / "test_example.py").write_text("import meshstore\n" + example)
    pytest_ = [sys.executable, "-m", "pytest", "-p", "meshstore.pytest_plugin"]
    assert "1 passed" in subprocess.check_output(pytest_, cwd=tmp_path, text=True, timeout=60)
