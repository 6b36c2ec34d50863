"""Calls one server through its JSON gateway or over gRPC. Both transports accept and return the same dictionaries."""

import functools
import http.client
import json
import queue
import tempfile
import threading
from collections.abc import Generator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from grpc_tools import protoc

from comparison import Message
from servers import PATIENCE, ROOT

# The gRPC method for each path of the gateway.
METHODS = {
    "kv/range": "KV.Range",
    "kv/put": "KV.Put",
    "kv/deleterange": "KV.DeleteRange",
    "kv/txn": "KV.Txn",
    "kv/compaction": "KV.Compact",
    "lease/grant": "Lease.LeaseGrant",
    "lease/revoke": "Lease.LeaseRevoke",
    "lease/keepalive": "Lease.LeaseKeepAlive",
    "lease/timetolive": "Lease.LeaseTimeToLive",
    "lease/leases": "Lease.LeaseLeases",
    "watch": "Watch.Watch",
}


@functools.cache
def _protos() -> Any:
    with tempfile.TemporaryDirectory() as directory:
        compiled = Path(directory) / "descriptors"
        protoc.main(["protoc", f"-I{ROOT}/src/etcd/proto", "--include_imports", f"-o{compiled}", "etcdserverpb.proto"])
        pool = descriptor_pool.DescriptorPool()
        for file in descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file:
            pool.Add(file)
        return pool


def _method(channel: Any, path: str) -> Any:
    method = _protos().FindMethodByName(f"etcdserverpb.{METHODS[path]}")
    request, answer = (message_factory.GetMessageClass(kind) for kind in (method.input_type, method.output_type))
    return (channel.stream_stream if method.client_streaming else channel.unary_unary)(
        f"/etcdserverpb.{METHODS[path].replace('.', '/')}",
        lambda asked: json_format.ParseDict(asked, request()).SerializeToString(),
        lambda data: json_format.MessageToDict(answer.FromString(data), preserving_proto_field_name=True),
    )


def _failure(error: Any) -> Message:
    return {"code": error.code().value[0], "message": error.details()}


class Stream:
    """A stream of watches over gRPC."""

    def __init__(self, method: Any) -> None:
        self._requests: queue.SimpleQueue[Message | None] = queue.SimpleQueue()
        self._answers: queue.SimpleQueue[Message] = queue.SimpleQueue()
        self._call = method(iter(self._requests.get, None))
        threading.Thread(target=self._read, daemon=True).start()

    def send(self, request: Message) -> None:
        self._requests.put(request)

    def receive(self) -> Message:
        """The next message. An error has a `code`."""
        with suppress(queue.Empty):
            return self._answers.get(timeout=PATIENCE)
        return {"code": None, "message": "no message has come"}

    def close(self) -> None:
        self._requests.put(None)
        self._call.cancel()

    def _read(self) -> None:
        try:
            for answer in self._call:
                self._answers.put(answer)
        except grpc.RpcError as error:
            self._answers.put(_failure(error))


class Client:
    """The connections to one address. An error is a response with `code` and `message`."""

    def __init__(self, address: str) -> None:
        self._address = address
        self.connect()

    def connect(self) -> None:
        self._http = http.client.HTTPConnection(self._address, timeout=PATIENCE)
        options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
        self._channel = grpc.insecure_channel(self._address, [*options, ("grpc.use_local_subchannel_pool", 1)])
        self._methods = {path: _method(self._channel, path) for path in METHODS}

    def close(self) -> None:
        self._http.close()
        self._channel.close()

    def grpc(self, path: str, request: Message) -> Message:
        try:
            if path == "lease/keepalive":
                (answer,) = self._methods[path](iter([request]), timeout=PATIENCE)
                return dict(answer)
            return dict(self._methods[path](request, timeout=PATIENCE))
        except grpc.RpcError as error:
            return _failure(error)

    def gateway(self, path: str, request: Message | str) -> Message:
        """Sends a request; a string is sent verbatim. The response has the HTTP status in `http`, unless it is 200."""
        self._http.request(
            "POST", f"/v3/{path}", (request if isinstance(request, str) else json.dumps(request)).encode()
        )
        response = self._http.getresponse()
        answer: Message = json.loads(response.read())
        return answer if response.status == 200 else answer | {"http": response.status}

    def stream(self) -> Stream:
        return Stream(self._methods["watch"])

    def gateway_watch(self, request: Message) -> Generator[Message, None, None]:
        """The lines of one watch at the gateway."""
        with closing(http.client.HTTPConnection(self._address, timeout=PATIENCE)) as connection:
            connection.request("POST", "/v3/watch", json.dumps(request).encode())
            with suppress(TimeoutError), connection.getresponse() as response:
                yield from map(json.loads, response)
        yield {"code": None, "message": "no message has come"}
