"""Requests to the HTTP API of a node. A request that gets no response is retried, and applied only once."""

from __future__ import annotations

import json
import os
import random
import selectors
import socket as sockets
import threading
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from socket import SHUT_RDWR, socket
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode, urlsplit

JSON = Any
"""A value that `json.dumps` accepts."""

READ_TIMEOUT_S = 40.0
"""A node that sends nothing for this long is considered down. A watch receives a keepalive every 15 seconds."""

MAX_BACKOFF_S = 2.0
"""Maximum delay between two attempts of a request. Untuned."""

MAX_IDLE_CONNECTIONS = 8
"""Maximum idle connections in the pool. Untuned."""

IDLE_S = 50.0
"""Idle connections expire after this time, because proxies close them after 60 seconds, sometimes silently."""

TRANSIENT_CODES = frozenset({"busy", "catching_up", "closed", "rate_limited"})
"""Codes of transient errors. The request changed nothing."""


class SkeinError(Exception):
    """The node rejected a request. docs/reference/errors.md lists the codes."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        super().__init__(str(problem.get("detail", f"HTTP status {status}")))
        self.status = status
        self.code: str = problem.get("code", "internal")
        self.state: str = problem.get("state", "unknown")
        """What the request changed; usually nothing."""
        self.retryable: bool = problem.get("retryable", False)
        self.hint: str = problem.get("action", "")
        self.details: Mapping[str, Any] = problem.get("details", {})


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
    is_retryable: bool = True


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


class Http:
    """A connection pool for one node. Thread-safe."""

    def __init__(
        self, url: str, token: Token | None, agent: str | None, retry_ms: int, others: Sequence[Http] = ()
    ) -> None:
        self._idle: list[tuple[int, float, HTTPConnection]] = []
        self._others = others
        self._node_id: str | None = None
        self._url = url
        self._new_connection = _connection_factory(url)
        self._retry_s = retry_ms / 1000
        self._headers: dict[str, str] = {}
        self._token = token
        if token is None and agent is not None:
            self._headers["skein-agent"] = quote(agent, safe="")

    def get(self, target: str, query: Mapping[str, Any] = {}, *, wait_ms: int = 0) -> Any:
        return self.execute(Request("GET", target, query=query, wait_ms=wait_ms))

    def find(self, target: str, query: Mapping[str, Any] = {}, *, wait_ms: int = 0) -> Any:
        """Like `get`, but returns None on `not_found`."""
        return self.execute_if_found(Request("GET", target, query=query, wait_ms=wait_ms))

    def execute_if_found(self, request: Request) -> Any:
        """Like `execute`, but returns None on `not_found`."""
        try:
            return self.execute(request)
        except SkeinError as rejection:
            if rejection.code != "not_found":
                raise
            return None

    def post(self, target: str, body: JSON, *, wait_ms: int = 0) -> Any:
        return self.execute(Request("POST", target, body, wait_ms=wait_ms))

    def pages(self, target: str, items: str, query: Mapping[str, Any]) -> Iterator[Any]:
        """Yields the items of all pages. A space that does not exist yields nothing."""
        cursor: dict[str, str] = {}
        while True:
            page = self.find(target, {**query, **cursor})
            yield from page[items] if page else ()
            if not page or "cursor" not in page:
                return
            cursor = {"cursor": page["cursor"]}

    def execute(self, request: Request) -> Any:
        """
        Returns the response body. Raises `SkeinError` if the node rejects the request, and `ConnectionError` if no
        response arrives, in which case the outcome of a write is unknown.
        """
        end = time.monotonic() + (self._retry_s if request.is_retryable else 0)
        pause_s = 0.05
        while True:
            try:
                with self._send(request) as response:
                    return json.loads(response.read() or b"null")
            except (SkeinError, OSError, HTTPException) as failure:
                if holder := self._holder(failure):
                    return holder.execute(request)
                self._check(failure, end)
            pause(pause_s * random.uniform(0.5, 1))
            pause_s = min(2 * pause_s, MAX_BACKOFF_S)

    def events(
        self, target: str, query: Mapping[str, Any], options: Mapping[str, str] = {}, since: Mapping[str, str] = {}
    ) -> Iterator[Any]:
        """
        Yields server-sent events. After a lost connection, reconnects and resumes after the last event. If an older
        node rejects `options`, the request is repeated without them. `since` holds the header that resumes a stream.
        """
        end = time.monotonic() + self._retry_s
        while True:
            try:
                with self._send(Request("GET", target, query={**query, **options}, headers=since)) as response:
                    for token, name, event in _events(response):
                        end = time.monotonic() + self._retry_s
                        if token is not None:
                            since = {"last-event-id": token}
                        if name == "failed":
                            raise SkeinError(event["problem"]["status"], event["problem"])
                        if name == "end" and event["reason"] == "over":
                            return
                        if name == "end" or (name == "gap" and event["cause"] == "slow"):
                            break  # The node still has the missed events, and sends them after a reconnect.
                        if name is not None:
                            yield event
            except (SkeinError, OSError, HTTPException) as failure:
                if isinstance(failure, SkeinError) and failure.details.get("argument") in options:
                    options = {}
                    continue
                if holder := self._holder(failure):
                    # The holder cannot resume from this node's token, and reports that as a gap.
                    yield from holder.events(target, query, options, since)
                    return
                self._check(failure, end)
            pause(random.uniform(0.1, 0.5))

    def _holder(self, failure: Exception) -> Http | None:
        """If the failure is `not_held`, returns a reachable other node that it names as a holder."""
        if not isinstance(failure, SkeinError) or failure.code != "not_held":
            return None
        holders = {holder["node"] for holder in failure.details.get("holders", ())}
        for other in self._others:
            with suppress(ConnectionError):
                if other._node_id not in holders:
                    other._node_id = other.execute(Request("GET", path("status"), is_retryable=False))["node"]
                if other._node_id in holders:
                    return other
        return None

    def _check(self, failure: Exception, end: float) -> None:
        """Raises unless the request should be retried."""
        is_expired = time.monotonic() >= end
        if isinstance(failure, SkeinError):
            if failure.code not in TRANSIENT_CODES or is_expired:
                raise failure
        elif _stop.get().is_set():
            raise Stopped from failure
        elif is_expired:
            raise ConnectionError(f"no response from {self._url}: {failure}") from failure

    @contextmanager
    def _send(self, request: Request) -> Generator[HTTPResponse]:
        headers = {**self._headers, **request.headers}
        if self._token is not None:
            headers["authorization"] = f"Bearer {self._token() if callable(self._token) else self._token}"
        body = None
        if request.body is not None:
            body = json.dumps(request.body, allow_nan=False).encode()
            headers["content-type"] = "application/json"
        query = urlencode(request.query, doseq=True)
        connection = self._connect(request)
        is_reusable = False
        try:
            with _stop.get().tracks(connection.sock):
                connection.request(request.method, request.target + (query and f"?{query}"), body, headers)
                response = connection.getresponse()
                rejection = None if response.status < 400 else SkeinError(response.status, _problem(response.read()))
                if rejection is None:
                    yield response
                # A connection that closes with this response has no socket.
                is_reusable = response.isclosed() and connection.sock is not None
                if rejection is not None:
                    raise rejection
        finally:
            if is_reusable and len(self._idle) < MAX_IDLE_CONNECTIONS:
                self._idle.append((os.getpid(), time.monotonic() + IDLE_S, connection))
            else:
                connection.close()

    def _connect(self, request: Request) -> HTTPConnection:
        """
        Returns an idle connection, or a new one. The node may close an idle connection at any time, so a request that
        must not be retried always gets a new one.
        """
        timeout = READ_TIMEOUT_S + request.wait_ms / 1000
        while request.is_retryable:
            try:
                process, end, connection = self._idle.pop()
            except IndexError:
                break
            # A forked process must not reuse its parent's sockets.
            if process == os.getpid() and time.monotonic() < end and _is_open(connection.sock):
                connection.sock.settimeout(timeout)
                return connection
            connection.close()
        connection = self._new_connection(timeout=timeout)
        connection.connect()
        return connection

    def __del__(self) -> None:
        for *_, connection in self._idle:
            connection.close()


def _is_open(connection: socket) -> bool:
    """An idle connection is readable only if the peer has closed it."""
    # The default selector on Linux, epoll, would allocate a kernel object for each call.
    with getattr(selectors, "PollSelector", selectors.SelectSelector)() as selector:
        selector.register(connection, selectors.EVENT_READ)
        return not selector.select(0)


def _problem(body: bytes) -> Mapping[str, Any]:
    """Parses an error body. The result is empty if the response came from a proxy, for example, and not a node."""
    try:
        problem: Any = json.loads(body)
        return dict(problem)
    except (TypeError, ValueError):
        return {}


def _events(lines: HTTPResponse) -> Iterator[tuple[str | None, str | None, Any]]:
    """Yields the id, name and data of each event."""
    fields: dict[str, str] = {}
    for line in lines:
        name, _, value = line.decode().rstrip("\r\n").partition(": ")
        if name:
            fields[name] = value
        elif fields:
            yield fields.get("id"), fields.get("event"), json.loads(fields.get("data", "null"))
            fields = {}
