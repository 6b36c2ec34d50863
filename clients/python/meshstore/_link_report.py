"""What an engine reports about its links."""

from __future__ import annotations

from dataclasses import dataclass

from ._arguments import Seconds, microseconds
from ._link import Fields
from .errors import wrong_type


@dataclass(frozen=True)
class LinkReport:
    """What a node observes about its link to another."""

    up: bool = True
    latency: Seconds | None = None
    """None: not measured."""
    loss: float = 0.0
    """The share of packets that are lost, 0 to 1."""


def link_fields(peer: str, report: LinkReport) -> Fields:
    if not isinstance(report, LinkReport):
        raise wrong_type("links", "a dict of LinkReport by peer", report)
    if not isinstance(report.up, bool):
        raise wrong_type("up", "a bool", report.up)
    latency_us = None if report.latency is None else microseconds("latency", report.latency)
    return {"peer": peer, "up": report.up, "latency_us": latency_us, "loss": report.loss}
