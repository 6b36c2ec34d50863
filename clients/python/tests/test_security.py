import re
import subprocess
import traceback

import pytest

import meshstore
from meshstore.data_client import AOLDataClient
from meshstore.testing import LocalCluster, command

TLS = """
[tls]
ca = "tls/ca.crt"
cert = "tls/node-{node}.crt"
key = "tls/node-{node}.key"
[auth]
tokens = "tls/tokens.toml"
"""
WRONG = "mst_0123456789abcdef_" + "S3cret" * 7


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    node = LocalCluster(tmp_path_factory.mktemp("secure"), config=TLS)

    def security(*arguments):
        return subprocess.check_output([command(), "security", *arguments], cwd=node.directory, text=True)

    security("init", "tls", "--config", "cluster.toml")
    security("cert", "tls", "--service", "shop")
    node.tls = node.directory / "tls"
    node.token = re.search(r"mst_\S+", security("token", "add", "tls", "--service", "billing"))[0]
    with node:
        yield node


def test_a_token_names_the_service(secure):
    with meshstore.connect(secure.url, ca=secure.tls / "ca.crt", token=secure.token) as db:
        assert db.collection("invoices").declare() == "billing.invoices"
        assert db.whoami()["principal"] == "service/billing"
        with pytest.raises(meshstore.PermissionDenied):
            db.state.put("a", "b")
        assert secure.token not in repr([db, vars(db), vars(db.collection("invoices"))])


async def test_a_certificate_from_the_environment_names_the_service(secure, monkeypatch):
    [cert] = secure.tls.glob("*shop*.crt")
    for variable, file in {"CA": secure.tls / "ca.crt", "CERT": cert, "KEY": cert.with_suffix(".key")}.items():
        monkeypatch.setenv(f"MESHSTORE_{variable}", str(file))
    async with AOLDataClient(secure.endpoint, "shop") as client:
        assert await client.request_collection("orders") == "shop.orders"


def test_nodes_must_have_the_server_id(secure):
    env = {"MESHSTORE_CA": str(secure.tls / "ca.crt"), "MESHSTORE_SERVER_ID": "spiffe://prod/node/*"}
    with pytest.raises(meshstore.InvalidArgument, match="it is for meshstore://node/1"):
        meshstore.connect(secure.url, env=env)


def test_a_quota_says_when_to_try_again(secure):
    ca = (secure.tls / "ca.crt").read_bytes()
    admin = meshstore.connect(secure.url, ca=ca, token_file=secure.tls / "admin.token")
    billing = meshstore.connect(secure.url, ca=ca, token=secure.token).with_deadline(0.7)
    admin.call("Policy/PutQuota", {"quota": {"of": "service/billing", "calls_per_second": 1}})
    try:
        with pytest.raises(meshstore.QuotaExceeded) as raised:
            [billing.collections().to_list() for _ in range(20)]
    finally:
        admin.call("Policy/DeleteQuota", {"of": "service/billing"})
    assert raised.value.cause == "QUOTA"
    assert 0 < raised.value.retry_after <= 1


@pytest.mark.parametrize(
    ("suffix", "credentials", "error"),
    [
        ("", {"token": WRONG}, meshstore.Unauthenticated),
        ("", {"token": WRONG + " x"}, meshstore.InvalidArgument),
        ("", {"token": WRONG + "\ud800"}, meshstore.InvalidArgument),
        ("", {"token": WRONG.encode()}, meshstore.UnsupportedType),
        ("", {"token": WRONG, "ca": None}, meshstore.InvalidArgument),
        ("", {"token_file": WRONG}, meshstore.InvalidArgument),
        ("", {"ca": WRONG}, meshstore.InvalidArgument),
        ("", {"tokn": WRONG}, meshstore.InvalidArgument),
        (f"/?token={WRONG}", {}, meshstore.InvalidArgument),
        (f"/?{WRONG}", {}, meshstore.InvalidArgument),
    ],
    ids=range(10),
)
def test_no_error_shows_a_token(secure, suffix, credentials, error):
    with pytest.raises(error) as raised:
        meshstore.connect(secure.url + suffix, **{"ca": secure.tls / "ca.crt", **credentials})
    assert "S3cret" not in "".join(traceback.format_exception(error, raised.value, raised.tb))
    assert "S3cret" not in (secure.directory / "1.log").read_text()
