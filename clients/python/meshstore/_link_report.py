"""The link reports of an engine."""

from __future__ import annotations

from dataclasses import dataclass

from ._arguments import Seconds, microseconds
from ._link import Fields
from .errors import wrong_type


@dataclass(frozen=True)
class LinkReport:
    """The state of a link to a peer, as observed by one node."""

    up: bool = True
    latency: Seconds | None = None
    """None if it was not measured."""
    loss: float = 0.0
    """The packet loss rate, from 0 to 1."""


def link_fields(peer: str, report: LinkReport) -> Fields:
    if not isinstance(report, LinkReport):
        raise wrong_type("links", "a dict of LinkReport by peer", report)
    if not isinstance(report.up, bool):
        raise wrong_type("up", "a bool", report.up)
    latency_us = None if report.latency is None else microseconds("latency", report.latency)
    return {"peer": peer, "up": report.up, "latency_us": latency_us, "loss": report.loss}
