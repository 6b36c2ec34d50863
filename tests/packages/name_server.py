"""A name server at 127.0.0.1, for which every name has the address 127.0.0.1 and no other record."""

import socket
import struct

A = b"\x00\x01"
HEADER = 12

with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
    server.bind(("127.0.0.1", 53))
    while True:
        query, client = server.recvfrom(512)
        question = query[HEADER : query.index(0, HEADER) + 5]
        asks_for_address = question[-4:-2] == A
        header = query[:2] + struct.pack("!5H", 0x8180, 1, asks_for_address, 0, 0)
        answer = struct.pack("!3HIH4B", 0xC000 | HEADER, 1, 1, 0, 4, 127, 0, 0, 1)
        server.sendto(header + question + (answer if asks_for_address else b""), client)
