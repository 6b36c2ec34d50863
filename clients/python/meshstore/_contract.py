"""A data contract as an object."""

from __future__ import annotations

import uuid
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from ._results import datetime_from_ms

_API_VERSION = "v3.1.0"


@dataclass
class Contract:
    """A contract of the Open Data Contract Standard."""

    name: str = ""
    version: str = "1.0.0"
    id: str = field(default_factory=lambda: str(uuid.uuid4()))
    status: str = "draft"
    document: dict[str, Any] = field(default_factory=dict)
    """The other sections, as the standard names them: `schema`, `description`, `team` and so on."""

    # The registry sets the following fields.
    owner: str = field(default="", init=False)
    compatibility: str = field(default="backward", init=False)
    review: dict[str, Any] | None = field(default=None, init=False)
    deprecation: dict[str, Any] | None = field(default=None, init=False)
    created_at: datetime | None = field(default=None, init=False)
    updated_at: datetime | None = field(default=None, init=False)
    _is_summary: bool = field(default=False, init=False, repr=False, compare=False)

    def to_dict(self) -> dict[str, Any]:
        """Returns the contract in the standard's format."""
        document = {"apiVersion": _API_VERSION, "kind": "DataContract", **self.document}
        id_member, name_member = _id_and_name_keys(document)
        document.update({id_member: self.id, "version": self.version, "status": self.status})
        return {**document, name_member: self.name} if self.name else document

    @classmethod
    def from_dict(cls, document: dict[str, Any]) -> Contract:
        """Builds a contract from a parsed file in the standard's format."""
        rest = dict(document)
        id_member, name_member = _id_and_name_keys(rest)
        members = {"id": id_member, "name": name_member, "version": "version", "status": "status"}
        return cls(**{name: rest.pop(member) for name, member in members.items() if member in rest}, document=rest)


def _id_and_name_keys(document: dict[str, Any]) -> tuple[str, str]:
    """The keys of the id and of the name, which differ between versions 2 and 3 of the standard."""
    return ("uuid", "datasetName") if str(document.get("apiVersion")).startswith("v2") else ("id", "name")


def stored_contract(item: dict[str, Any], *, is_summary: bool = False) -> Contract:
    """Builds a `Contract` from an item in a registry response. A summary has no schemas."""
    contract = Contract.from_dict(item["document"] or {})
    contract._is_summary = is_summary
    for name in ("id", "name", "version", "status", "owner", "compatibility", "review", "deprecation"):
        setattr(contract, name, item.get(name))
    contract.created_at = datetime_from_ms(item["created_at_ms"])
    contract.updated_at = datetime_from_ms(item["updated_at_ms"])
    return contract
