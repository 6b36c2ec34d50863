"""A node's spans belong to the span of the program that has called it."""

import queue
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from opentelemetry import trace

import meshstore
from meshstore.testing import LocalCluster


@pytest.fixture
def exports(monkeypatch):
    """What nodes send to a collector."""
    bodies = queue.Queue()

    class Collector(BaseHTTPRequestHandler):
        def do_POST(self):
            bodies.put(self.rfile.read(int(self.headers["content-length"])))
            self.send_response(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Collector) as server:
        threading.Thread(target=server.serve_forever).start()
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "50")
        monkeypatch.setenv("OTEL_TRACES_SAMPLER", "parentbased_always_off")
        monkeypatch.setenv("NO_PROXY", "*")
        yield bodies
        server.shutdown()


def within(trace_id, span_id):
    sampled = trace.TraceFlags(trace.TraceFlags.SAMPLED)
    state = trace.TraceState([("vendor", "its state")])
    context = trace.SpanContext(int.from_bytes(trace_id, "big"), int.from_bytes(span_id, "big"), False, sampled, state)
    return trace.use_span(trace.NonRecordingSpan(context))


def exported_until(exports, part):
    seen = b""
    while part not in seen:
        seen += exports.get(timeout=60)
    return seen


async def test_calls_are_traced_below_the_current_span(exports, tmp_path):
    with LocalCluster(tmp_path) as node, node.connect() as db:
        db.state.get("key")
        with within(b"a blocking trace", b"its span"):
            db.state.put("key", "value")
        seen = exported_until(exports, b"Mesh/PutState")
        assert b"a blocking trace" in seen
        assert b"its span" in seen
        assert b"vendor=its state" in seen
        assert b"GetState" not in seen

        async with meshstore.aio.connect(node.url) as adb:
            with within(b"an asyncio trace", b"its task"):
                await adb.state.get("key")
        assert b"its task" in exported_until(exports, b"Mesh/GetState")
