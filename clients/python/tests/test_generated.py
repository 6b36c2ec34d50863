"""The classes that `meshstore data python` prints work with the package."""

import os
import subprocess
import sys
import types
from datetime import date
from decimal import Decimal
from uuid import UUID

SCHEMA = {
    "fields": {
        "total": {"type": "number", "required": True},
        "address.city": {"type": "string", "required": True},
        "state": {"enum": ["open", "paid"], "required": True, "default": "open"},
        "date": {"type": "date", "enum": ["2026-01-31"]},
        "list": {"type": "array", "items": {"enum": ["a", None]}},
        "key": {"type": "uuid", "default": str(UUID(int=1))},
        "fee": {"type": "decimal", "default": 0.1},
        "user-id": {"references": "users"},
    }
}


def test_a_document_is_read_and_written_back_unchanged(node, db, name, monkeypatch):
    users = db.collection("users")
    plain = db.collection("orders")
    users.declare(schema={"primaryKey": "n", "fields": {"n": {"type": "integer"}}})
    users.insert({"n": 1})
    plain.declare(schema=SCHEMA)
    command = [os.environ["MESHSTORE_BINARY"], "--endpoints", node.url, "data", "python", "--service", name]
    module = types.ModuleType("generated")
    monkeypatch.setitem(sys.modules, "generated", module)
    exec(subprocess.check_output(command, text=True), vars(module))

    orders = db.collection(module.Orders)
    total = Decimal("12345678901234567.89")
    city = module.OrdersAddress(city="Oslo")
    id = orders.insert(module.Orders(address=city, total=total, date=date(2026, 1, 31), list_=["a", None], user_id=1))
    orders.replace(id, orders.get(id))

    assert plain.get(id) == {
        "_id": id,
        "address": {"city": "Oslo"},
        "total": total,
        "state": "open",
        "date": date(2026, 1, 31),
        "list": ["a", None],
        "key": UUID(int=1),
        "fee": Decimal("0.1"),
        "user-id": 1,
    }
