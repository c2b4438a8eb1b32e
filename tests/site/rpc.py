"""Requests to a simulated host or to the lab, over the Unix sockets in the lab's directory.

A request carries the caller's standard input, output and error. The reply is an exit code.
"""

import json
import os
import socket
from collections.abc import Callable, Sequence
from pathlib import Path

MAX_REQUEST_BYTES = 1 << 17
# The exit code of ssh(1) for a host that it cannot reach.
UNREACHABLE = 255

Handler = Callable[[list[str], list[int]], int]


def host_socket(lab: Path, host: str) -> Path:
    return lab / "sockets" / host


def power_socket(lab: Path) -> Path:
    return lab / "sockets" / ".power"


def call(path: Path, words: Sequence[str], streams: Sequence[int] = (0, 1, 2)) -> int:
    """Returns UNREACHABLE if nothing listens, or if the server dies before it replies."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        try:
            connection.connect(str(path))
            socket.send_fds(connection, [json.dumps(list(words)).encode()], streams)
            return int(connection.recv(16) or UNREACHABLE)
        except (ConnectionError, FileNotFoundError):
            return UNREACHABLE


def listen(path: Path) -> socket.socket:
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(str(path))
    listener.listen(64)
    return listener


def serve(listener: socket.socket, handle: Handler) -> None:
    """Answers each request in a thread of its own, forever."""
    import threading  # Clients start more quickly without it.

    while True:
        connection, _ = listener.accept()
        threading.Thread(target=answer, args=(connection, handle), daemon=True).start()


def answer(connection: socket.socket, handle: Handler) -> None:
    with connection:
        request, streams, _, _ = socket.recv_fds(connection, MAX_REQUEST_BYTES, 3)
        if not request:
            return
        try:
            code = handle(json.loads(request), streams)
        finally:
            for stream in streams:
                os.close(stream)
        try:
            connection.send(str(code).encode())
        except ConnectionError:
            pass  # The caller was killed.


def record_event(lab: Path, *words: str) -> None:
    """Appends a line such as `mgmt1 start etcd.service` to the lab's list of events."""
    with open(lab / "events", "a", encoding="utf-8") as events:
        events.write(" ".join(words) + "\n")
