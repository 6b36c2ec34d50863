"""Files with credentials change while a client runs."""

import os
import pickle
import subprocess
import time
from pathlib import Path

import pytest

import meshstore
from meshstore.testing import Cluster, command


class TokenFile:
    """A file with a token of the administrator."""

    def __init__(self, cluster, path):
        self.url = cluster.url
        self.ca = cluster.env["MESHSTORE_CA"]
        self.path = path
        path.write_text(self._new_token())

    def rotate(self):
        """Replaces the token, and returns when the node refuses the previous one."""
        previous = self.path.read_text()
        self.path.write_text(self._new_token())
        self._command("revoke", previous.split("_")[1])
        self._wait(lambda: not self._is_accepted(previous))

    def _new_token(self):
        token = self._command("add", "--person", "admin")
        self._wait(lambda: self._is_accepted(token))
        return token

    def _command(self, verb, *arguments):
        return subprocess.check_output(
            [command(), "security", "token", verb, Path(self.ca).parent, *arguments], text=True
        )

    def _is_accepted(self, token):
        try:
            meshstore.connect(self.url, ca=self.ca, token=token).close()
        except meshstore.Unauthenticated:
            return False
        return True

    def _wait(self, condition):
        deadline = time.monotonic() + 120
        while not condition():
            assert time.monotonic() < deadline, "the node has not reloaded its tokens"
            time.sleep(0.1)


@pytest.fixture(scope="module")
def token(tmp_path_factory):
    with Cluster(1, tls=True) as cluster:
        yield TokenFile(cluster, tmp_path_factory.mktemp("rotation") / "token")


@pytest.mark.second_tier
def test_a_client_its_copy_and_its_child_follow_the_file(token, python, tmp_path, monkeypatch):
    os.mkfifo(tmp_path / "rotated")
    parent = python(f"""
        db = meshstore.connect({token.url!r}, ca={token.ca!r}, token_file={str(token.path)!r})
        open("rotated").read()
        if os.fork():
            os.wait()
        else:
            print(db.state.put("key", "child"))
    """)
    monkeypatch.chdir(token.path.parent)
    with meshstore.connect(token.url, ca=token.ca, token_file="token") as db, db.state.watch("key") as watch:
        monkeypatch.chdir("/")
        copy = pickle.loads(pickle.dumps(db))
        revisions = [copy.state.put("key", "before")]
        with (tmp_path / "rotated").open("w"):
            token.rotate()
        output, errors = parent.communicate(timeout=120)
        assert output, errors
        revisions += [int(output), db.state.put("key", "original"), copy.state.put("key", "copy")]
        assert [next(watch).revision for _ in revisions] == revisions


@pytest.mark.parametrize("prepare", ["", "os.mkfifo('token')"], ids=["deleted file", "pipe"])
def test_a_child_keeps_what_cannot_be_read_again(token, run, prepare):
    run(f"""
        from pathlib import Path
        {prepare}
        writer = threading.Thread(target=Path("token").write_text, args=[{token.path.read_text()!r}])
        writer.start()
        if not Path("token").is_fifo():
            writer.join()
        db = meshstore.connect({token.url!r}, ca={token.ca!r}, token_file="token")
        os.remove("token")
        if os.fork():
            assert os.wait()[1] == 0
        db.state.put("other", "value")
    """)
