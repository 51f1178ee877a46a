"""Connections to the HTTP API of one node. `nodes.py` chooses the node, and retries requests."""

from __future__ import annotations

import io
import os
import selectors
import socket as sockets
import threading
import time
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from socket import SHUT_RDWR, socket
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode, urlsplit

from .values import dumps, loads

JSON = Any
"""A value that `json.dumps` accepts, in which `bytes` may occur too."""

READ_TIMEOUT_S = 40.0
"""A connection that is silent for this long is lost, even if its node is up. Watches get a keepalive every 15 s."""

PROBE_INTERVAL_S = 1.0
"""While a call waits, a node that has sent nothing for this long is probed. Untuned."""

MAX_IDLE_CONNECTIONS = 8
"""Maximum idle connections in the pool. Untuned."""

IDLE_S = 50.0
"""Idle connections expire after this time, because proxies close them after 60 seconds, sometimes silently."""

GATEWAY_STATUSES = (502, 503, 504)
"""The statuses with which a proxy reports that the node did not respond."""


class SkeinError(Exception):
    """The node rejected a request, or no node responded. docs/reference/errors.md lists the codes."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        super().__init__(str(problem.get("detail", f"HTTP status {status}")))
        self.status = status
        self.code: str = problem.get("code", "internal")
        self.state: str = problem.get("state", "unknown")
        """What the request changed; usually nothing."""
        self.retryable: bool = problem.get("retryable", False)
        self.hint: str = problem.get("action", "")
        self.details: Mapping[str, Any] = problem.get("details", {})
        self.version: str | None = self.details.get("version") if self.code == "version_mismatch" else None
        """After `version_mismatch`: the current version of the entry `details["key"]`."""
        self.value: JSON = self.details.get("value") if self.code == "version_mismatch" else None
        """After `version_mismatch`: its current value. None if it is missing, large, or not readable by the caller."""


class Stopped(Exception):
    """The call was aborted by `Stop.set`."""


class Stop:
    """Aborts calls that wait for a node. `set` may be called from any thread."""

    def __init__(self) -> None:
        self._event = threading.Event()
        self._sockets: set[socket] = set()

    def set(self) -> None:
        self._event.set()
        for connection in list(self._sockets):
            with suppress(OSError):
                connection.shutdown(SHUT_RDWR)

    def is_set(self) -> bool:
        return self._event.is_set()

    @contextmanager
    def scope(self) -> Generator[None]:
        """Within the `with` block, this thread's calls fail with `Stopped` once `set` is called."""
        token = _stop.set(self)
        try:
            yield
        finally:
            _stop.reset(token)

    def pause(self, seconds: float) -> None:
        """Sleeps, and fails with `Stopped` once `set` is called."""
        if self._event.wait(seconds):
            raise Stopped

    @contextmanager
    def tracks(self, connection: socket) -> Generator[None]:
        """Within the `with` block, `set` shuts down this connection."""
        self._sockets.add(connection)
        try:
            if self.is_set():
                raise Stopped
            yield
        finally:
            self._sockets.discard(connection)


_stop: ContextVar[Stop] = ContextVar("skein_stop", default=Stop())


class NoResponse(Exception):
    """The connection failed. With `is_silent`, the node did not even respond to a probe."""

    def __init__(self, reason: str, is_silent: bool = False) -> None:
        super().__init__(reason)
        self.is_silent = is_silent


def path(*parts: str) -> str:
    """`path("spaces", "a/b")` is `/v1/spaces/a%2Fb`."""
    return "/v1/" + "/".join(quote(part, safe="") for part in parts)


def pause(seconds: float) -> None:
    """Sleeps, and fails with `Stopped` if the current call is aborted."""
    _stop.get().pause(seconds)


def omit_none(**fields: Any) -> dict[str, Any]:
    """Returns the fields that are not None."""
    return {name: value for name, value in fields.items() if value is not None}


class Request(NamedTuple):
    method: str
    target: str
    body: JSON = None
    query: Mapping[str, Any] = {}
    headers: Mapping[str, str] = {}
    wait_ms: int = 0
    """How long the node may wait before it responds."""
    space: str | None = None
    """The space that the request reads or writes."""
    is_write: bool = False
    is_retryable: bool = True
    """False for a write that must not be sent twice, even to the same node."""
    has_deadline: bool = False
    """True for a write to entries, which the node applies only until a deadline."""


Token = str | Callable[[], str]
"""A token, or a function that returns the current one. The function is called for each request."""


class _UnixConnection(HTTPConnection):
    def __init__(self, socket_path: str, timeout: float) -> None:
        super().__init__("localhost", timeout=timeout)
        self._socket_path = socket_path

    def connect(self) -> None:
        sock = socket(sockets.AF_UNIX)
        try:
            sock.settimeout(self.timeout)
            sock.connect(self._socket_path)
        except OSError:
            sock.close()
            raise
        self.sock = sock


def _connection_factory(url: str) -> Callable[..., HTTPConnection]:
    """Returns a function that takes a `timeout` and creates a connection to the node at `url`."""
    if url.startswith("unix:"):
        if not hasattr(sockets, "AF_UNIX"):
            raise ValueError("this platform has no Unix sockets: run `skein up`, and set SKEIN_NODE and SKEIN_TOKEN")
        return partial(_UnixConnection, url.removeprefix("unix:").removeprefix("//"))
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or parts.hostname is None:
        raise ValueError(f"invalid node URL {url}: expected an address such as http://127.0.0.1:7401")
    return partial(HTTPSConnection if parts.scheme == "https" else HTTPConnection, parts.hostname, parts.port)


class Connection:
    """
    A connection on which a node has responded. It is bound to that node, even if its address later leads to another.
    """

    def __init__(self, http: HTTPConnection) -> None:
        self.http = http
        self.node_id = ""
        self.is_ready = False
        """Whether the node was ready when this connection last asked it."""


class Node:
    """A connection pool for one address. Thread-safe."""

    def __init__(self, url: str, token: Token | None, agent: str | None) -> None:
        self._idle: list[tuple[int, float, Connection]] = []
        self.url = url
        self.heard_at = 0.0
        """When the node last sent anything, by `time.monotonic`."""
        self.clock_offset_s = 0.0
        """How far the node's clock is known to be ahead of the local one."""
        self._probed_at = 0.0
        self._new_connection = _connection_factory(url)
        self._headers: dict[str, str] = {}
        self._token = token
        if token is None and agent is not None:
            self._headers["skein-agent"] = quote(agent, safe="")

    def connect(self, timeout_s: float, *, probe: bool = False) -> Connection:
        """
        Returns an idle connection, or a new one. A new one first asks the node for its id and readiness, so no request
        is ever sent on a connection that the kernel accepted for a frozen process. With `probe`, an idle one asks too.
        """
        idle = self._take_idle()
        if idle is not None and not probe:
            return idle
        connection = idle or Connection(self._new_connection(timeout=timeout_s))
        try:
            with _io(connection, timeout_s) as http:
                http.request("GET", "/readyz")
                with http.getresponse() as response:
                    report = _fields(response.read())
            if not report and response.status in GATEWAY_STATUSES:
                raise NoResponse(f"HTTP status {response.status}")
        except BaseException as failure:
            connection.http.close()
            # The node may close an idle connection at any time.
            if idle is not None and isinstance(failure, NoResponse) and not failure.is_silent:
                return self.connect(timeout_s, probe=True)
            raise
        self.heard_at = time.monotonic()
        connection.node_id, connection.is_ready = report.get("node", self.url), report.get("ready", True)
        return connection

    def release(self, connection: Connection) -> None:
        """Returns a connection without an unread response to the pool."""
        # A connection that closed with its last response has no socket.
        if connection.http.sock is not None and len(self._idle) < MAX_IDLE_CONNECTIONS:
            self._idle.append((os.getpid(), time.monotonic() + IDLE_S, connection))
        else:
            connection.http.close()

    def close_idle(self) -> None:
        while (connection := self._take_idle()) is not None:
            connection.http.close()

    @contextmanager
    def send(self, connection: Connection, request: Request, timeout_s: float) -> Generator[HTTPResponse]:
        """
        Sends a request, and releases the connection afterwards. Raises `SkeinError` if the node rejects it, and
        `NoResponse` if the connection fails or the node leaves a probe unanswered for `timeout_s`.
        """

        def on_silence(silent_s: float) -> None:
            if silent_s >= READ_TIMEOUT_S + request.wait_ms / 1000:
                raise NoResponse(f"the connection was silent for {silent_s:.0f} s")
            self._probe(silent_s, timeout_s)

        def response_of(sock: socket, *args: Any, **options: Any) -> HTTPResponse:
            reader: Any = _Reader(sock, self, on_silence)
            return HTTPResponse(reader, *args, **options)

        is_reusable = False
        try:
            headers = {**self._headers, **request.headers}
            if self._token is not None:
                headers["authorization"] = f"Bearer {self._token() if callable(self._token) else self._token}"
            body = None
            if request.body is not None:
                body = dumps(request.body).encode()
                headers["content-type"] = "application/json"
            query = urlencode(request.query, doseq=True)
            with _io(connection, timeout_s) as http:
                http.response_class = response_of  # type: ignore[assignment]
                http.request(request.method, request.target + (query and f"?{query}"), body, headers)
                with http.getresponse() as response:
                    problem = None if response.status < 400 else _fields(response.read())
                    if problem is None:
                        yield response
                    is_reusable = response.isclosed()
            if problem is not None and "code" not in problem and response.status in GATEWAY_STATUSES:
                raise NoResponse(f"HTTP status {response.status}")
            if problem is not None:
                raise SkeinError(response.status, problem)
        finally:
            connection.http.response_class = HTTPResponse
            if not is_reusable:
                connection.http.close()
            self.release(connection)

    def _probe(self, silent_s: float, timeout_s: float) -> None:
        """Raises `NoResponse` if the node is down. All calls that wait for one node share its probes."""
        now = time.monotonic()
        if now - max(self.heard_at, self._probed_at) < PROBE_INTERVAL_S:
            return
        self._probed_at = now
        try:
            self.release(self.connect(max(timeout_s - PROBE_INTERVAL_S, timeout_s / 2), probe=True))
        except NoResponse as failure:
            self._probed_at = 0.0
            # A node that refuses new connections may be shutting down, and still respond on its open ones.
            if failure.is_silent or silent_s >= timeout_s:
                raise

    def _take_idle(self) -> Connection | None:
        while True:
            try:
                process, end, connection = self._idle.pop()
            except IndexError:
                return None
            # A forked process must not reuse its parent's sockets.
            if process == os.getpid() and time.monotonic() < end and _is_open(connection.http.sock):
                return connection
            connection.http.close()

    def __del__(self) -> None:
        for *_, connection in self._idle:
            connection.http.close()


@contextmanager
def _io(connection: Connection, timeout_s: float) -> Generator[HTTPConnection]:
    """Opens the connection if necessary. Within the block, its failures are raised as `NoResponse` or `Stopped`."""
    http, stop = connection.http, _stop.get()
    try:
        if http.sock is None:
            http.connect()
        http.sock.settimeout(timeout_s)
        with stop.tracks(http.sock):
            yield http
    except (OSError, HTTPException) as failure:
        if stop.is_set():
            raise Stopped from failure
        raise NoResponse(str(failure) or type(failure).__name__, isinstance(failure, TimeoutError)) from failure


class _Reader(io.RawIOBase):
    """Reads a response, and calls `on_silence` for each `PROBE_INTERVAL_S` in which nothing arrives."""

    def __init__(self, sock: socket, node: Node, on_silence: Callable[[float], None]) -> None:
        self._sock = sock
        self._node = node
        self._on_silence = on_silence
        # An open file keeps the socket open, although `HTTPConnection` closes it before the body of its last response.
        self._file = sock.makefile("rb", 0)
        sock.settimeout(PROBE_INTERVAL_S)

    def makefile(self, _mode: str) -> io.BufferedReader:
        """Lets `HTTPResponse` use this object in place of the socket."""
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        started = time.monotonic()
        while True:
            try:
                size = self._sock.recv_into(buffer)
            except TimeoutError:
                self._on_silence(time.monotonic() - started)
            else:
                self._node.heard_at = time.monotonic()
                return size

    def close(self) -> None:
        self._file.close()
        super().close()


def _is_open(connection: socket) -> bool:
    """An idle connection is readable only if the peer has closed it."""
    # The default selector on Linux, epoll, would allocate a kernel object for each call.
    with getattr(selectors, "PollSelector", selectors.SelectSelector)() as selector:
        selector.register(connection, selectors.EVENT_READ)
        return not selector.select(0)


def _fields(body: bytes) -> Mapping[str, Any]:
    """Parses a JSON object. The result is empty if the response came from a proxy, for example, and not a node."""
    try:
        fields: Any = loads(body)
        return dict(fields)
    except (TypeError, ValueError):
        return {}


def parse_events(lines: HTTPResponse) -> Iterator[tuple[str | None, str | None, Any]]:
    """Yields the id, name and data of each event."""
    fields: dict[str, str] = {}
    for line in lines:
        name, _, value = line.decode().rstrip("\r\n").partition(": ")
        if name:
            fields[name] = value
        elif fields:
            yield fields.get("id"), fields.get("event"), loads(fields.get("data", "null"))
            fields = {}
