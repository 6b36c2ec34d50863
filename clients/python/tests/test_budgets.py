"""How many calls the cases of `scripts/bench clients` may take."""

import json
import re
import urllib.request
from contextlib import contextmanager
from urllib.parse import urljoin


@contextmanager
def takes(node, calls, method):
    url = urljoin(json.loads(node.run("status", "--json"))["console"], "/metrics")
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def count():
        with direct.open(url) as response:
            counts = re.findall(rf'meshstore_calls_total{{method="{method}",.*}} (\d+)', response.read().decode())
        return sum(map(int, counts))

    before = count()
    yield
    assert count() - before == calls


def test_a_range_takes_a_call_for_each_thousand_keys(node, db, name):
    for thousand in range(2):
        with db.transaction() as tx:
            for n in range(900):
                tx.state.put(f"{name}/{thousand}/{n}", "v")
    with takes(node, 2, "Mesh/ListState"):
        assert len(list(db.state.entries(f"{name}/"))) == 1800


def test_a_find_takes_a_call_for_each_thousand_documents(node, things):
    for _ in range(2):
        things.insert_many({"n": n} for n in range(900))
    with takes(node, 2, "Broker/Find"):
        assert len(list(things.find({}, sort="n"))) == 1800
