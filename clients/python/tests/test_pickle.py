"""Clients, handles and errors can be pickled, and secrets stay out of the pickles."""

import copy
import multiprocessing
import pickle
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest

import meshstore
from meshstore.data_client import AOLDataClient
from meshstore.testing import Cluster


def copied(value):
    return pickle.loads(pickle.dumps(value))


@pytest.fixture(scope="module")
def pool():
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        yield pool


@pytest.fixture(scope="module")
def secure():
    with Cluster(1, tls=True) as cluster:
        yield cluster


@pytest.fixture
def token(secure):
    return Path(secure.env["MESHSTORE_TOKEN_FILE"]).read_text().strip()


def test_a_pool_takes_handles_and_returns_results_and_errors(pool, things):
    assert list(pool.map(things.insert, [{"_id": id} for id in "abc"])) == list("abc")
    assert pool.submit(things.entry, "a").result() == things.entry("a")
    error = pool.submit(things.insert, {"_id": "a"}).exception()
    assert (type(error), error.fields, error.values) == (meshstore.DuplicateKey, ["_id"], ["a"])


def test_every_handle_works_after_pickling(db, name):
    for records in (db.namespace(name), db.state, db.routes, db.with_deadline(60).config):
        assert copied(records).put(name, "a") == records.entry(name).revision
    assert copied(db.mailbox(name)).send(name, "a").id == copied(db.mailbox(name).next()).message.id
    assert copied(db.registry).contracts.get(name) is None
    assert copied(db.topology).mesh(name=name) is None
    lock = db.lock(name)
    with lock as held:
        assert copied(lock).holder().token == held.token


async def test_asyncio_clients_stay_so(node, adb, name, things):
    await copied(adb).collection("things").insert({})
    async with AOLDataClient(node.url, name) as data:
        await copied(data).insert("things", {})
    assert isinstance(copied(adb), meshstore.aio.Client)
    assert await copied(adb.collection("things")).count({}) == 2


def test_a_copy_is_closed_by_itself(db, name):
    other = copied(db)
    with db.lock(name) as held:
        with copied(db) as closed:
            closed.lock(name + "/copy").acquire()
        assert other.lock(name).holder().token == held.token
        assert db.lock(name + "/copy").holder() is None
    with pytest.raises(meshstore.Closed):
        copied(closed).status()


def test_the_copies_in_a_process_share_a_connection(run):
    code = """
        import pickle, resource
        resource.setrlimit(resource.RLIMIT_NOFILE, (40, 40))
        pickled = pickle.dumps(meshstore.connect(url))
        copies = [pickle.loads(pickled) for _ in range(50)]
        print(len({copy.config.put(name, n) for n, copy in enumerate(copies)}))
    """
    assert run(code) == ["50"]


def test_what_belongs_to_a_process_is_refused(db, name):
    with db.lock(name) as held, db.lease(60) as lease, db.transaction() as tx, db.state.watch(name) as watch:
        for value in (held, held.client.state, lease, tx, tx.collection("things"), watch):
            with pytest.raises(TypeError, match="pass the client instead"):
                pickle.dumps(value)


def test_a_token_file_is_named_by_its_absolute_path(secure, token, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("token").write_text(token)
    with meshstore.connect(secure.url, ca=secure.env["MESHSTORE_CA"], token_file="token") as db:
        monkeypatch.chdir("/")
        assert token.encode() not in pickle.dumps(db)
        assert copied(db).state.put("a", "b") > 0


def test_a_token_from_the_environment_is_read_there_again(secure, token, monkeypatch):
    monkeypatch.setenv("MESHSTORE_CA", secure.env["MESHSTORE_CA"])
    monkeypatch.setenv("MESHSTORE_TOKEN", token)
    with meshstore.connect(secure.url) as db:
        assert token.encode() not in pickle.dumps([db, meshstore.aio.connect(secure.url)])
        assert copied(db).state.put("a", "b") > 0
        monkeypatch.delenv("MESHSTORE_TOKEN")
        # Not while unpickling, where an exception would end the worker of a pool.
        without_token = copied(db)
        with pytest.raises(meshstore.InvalidArgument, match="MESHSTORE_TOKEN"):
            without_token.status()


def test_a_token_that_was_passed_goes_only_to_workers_of_multiprocessing(secure, token, pool):
    with meshstore.connect(secure.url, ca=secure.env["MESHSTORE_CA"], token=token) as db:
        with pytest.raises(TypeError, match=r"token: is a secret.*token_file"):
            pickle.dumps(db.state)
        assert pool.submit(db.state.put, "a", "c").result() == copy.deepcopy(db).state.entry("a").revision
