import subprocess
import sys
import zipfile

import backend


def test_pip_installs_the_command_that_was_added_to_a_wheel(tmp_path):
    wheel = tmp_path / "sample-1-py3-none-any.whl"
    command = tmp_path / "command"
    command.write_text("#!/bin/sh\necho serving")
    with zipfile.ZipFile(wheel, "w") as files:
        files.writestr("sample-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: sample\nVersion: 1\n")
        files.writestr("sample-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        files.writestr("sample-1.dist-info/RECORD", "sample-1.dist-info/RECORD,,\n")
    backend.add_command(wheel, command)
    install = ["install", "--quiet", "--no-index", "--disable-pip-version-check", "--prefix", tmp_path / "root", wheel]
    subprocess.run([sys.executable, "-m", "pip", *install], check=True)
    assert subprocess.check_output([tmp_path / "root/bin/meshstore"]) == b"serving\n"
    [notice] = (tmp_path / "root").glob("**/sample-1.dist-info/licenses/NOTICE")
    assert "The etcd Authors" in notice.read_text()
