"""
Sends each request to one of the client's nodes. The client stays with the first node that is ready until it fails, and
then moves to the next. A write that may have reached a node is resent only to that node, which recognises it.
"""

from __future__ import annotations

import json
import os
import random
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future, wait
from threading import Lock
from typing import Any

from .http import JSON, Connection, Node, NoResponse, Request, SkeinError, parse_events, path, pause
from .values import loads

SILENCE_S = 2.5
"""If there are other nodes, one that is silent for this long has failed. Untuned: several slow round trips."""

CATCH_UP_S = 3.0
"""How long a read waits for this client's writes to reach its new node. Untuned: a few rounds of anti-entropy."""

MAX_BACKOFF_S = 1.0
"""Maximum delay between two attempts of a request. Untuned."""

TRANSIENT_CODES = frozenset({"busy", "catching_up", "closed", "deadline_exceeded", "rate_limited"})
"""Codes of rejections after which the request is retried."""


class Nodes:
    """The nodes of one client. Thread-safe."""

    def __init__(self, nodes: Sequence[Node], timeout_ms: int) -> None:
        self.timeout_ms = timeout_ms
        self._nodes = nodes
        """In the order in which to try them. The node that failed most recently is last."""
        self._current: Node | None = None
        self._holders: dict[str, Node] = {}
        """The nodes for the spaces that another node has rejected with `not_held`."""
        self._writes = _OwnWrites()
        self._starting: set[Future[Any]] = set()

    def run_after(self, start: Future[Any]) -> None:
        """Makes later requests wait until another thread has started a watch, which must not miss their writes."""
        self._starting.add(start)
        start.add_done_callback(self._starting.discard)

    def get(self, space: str | None, target: str, query: Mapping[str, Any] = {}) -> Any:
        return self.execute(Request("GET", target, query=query, space=space))

    def find(self, space: str, target: str, query: Mapping[str, Any] = {}, *, wait_ms: int = 0) -> Any:
        """Like `get`, but returns None on `not_found`."""
        return self.execute_if_found(Request("GET", target, query=query, wait_ms=wait_ms, space=space))

    def write(self, space: str, target: str, body: JSON, *, wait_ms: int = 0) -> Any:
        """Posts a write that has no further effect if the same node receives it again."""
        return self.execute(Request("POST", target, body, wait_ms=wait_ms, space=space, is_write=True))

    def pages(self, space: str | None, target: str, items: str, query: Mapping[str, Any]) -> Iterator[Any]:
        """Yields the items of all pages. A space that does not exist yields nothing."""
        cursor: dict[str, str] = {}
        while True:
            page = self.execute_if_found(Request("GET", target, query={**query, **cursor}, space=space))
            yield from page[items] if page else ()
            if not page or "cursor" not in page:
                return
            cursor = {"cursor": page["cursor"]}

    def execute_if_found(self, request: Request) -> Any:
        """Like `execute`, but returns None on `not_found`."""
        try:
            return self.execute(request)
        except SkeinError as rejection:
            if rejection.code != "not_found":
                raise
            return None

    def execute(self, request: Request) -> Any:
        """
        Returns the response body. Raises `SkeinError` if a node rejects the request, if no node responds in time, or if
        a write does not meet its write concern.
        """
        wait(self._starting.copy())
        call = _Call(request, self.timeout_ms)
        while True:
            node, connection = self._connect(call)
            try:
                if not request.is_write and "local" not in request.query:
                    connection = self._await_own_writes(call, node, connection)
                patience_s = self._patience_s(call)
                with node.send(connection, call.next_attempt(node, patience_s), patience_s) as response:
                    body = loads(response.read() or b"null")
            except (SkeinError, NoResponse) as failure:
                self._recover(call, node, connection, failure)
                continue
            if request.is_write:
                if request.space is not None and "version" in body and body.get("durable", True):
                    self._writes.add(request.space, connection.node_id, body["version"])
                _check_write_concern(request, body)
            return body

    def events(self, space: str, target: str, query: Mapping[str, Any]) -> Iterator[Any]:
        """
        Yields server-sent events. After a lost connection, reconnects and resumes after the last event. A node that
        cannot resume from another node's token sends `gap`, or `reset` in a live query. None means that a plain watch
        has started or resumed.
        """
        call = _Call(Request("GET", target, query=query, space=space), self.timeout_ms)
        since: dict[str, str] = {}
        while True:
            node, connection = self._connect(call)
            try:
                if "where" in query and not since:
                    connection = self._await_own_writes(call, node, connection)
                with node.send(connection, call.request._replace(headers=since), self._patience_s(call)) as response:
                    call = _Call(call.request, self.timeout_ms)
                    for token, name, event in parse_events(response):
                        if token is not None:
                            since = {"last-event-id": token}
                        if name == "failed":
                            raise SkeinError(event["problem"]["status"], event["problem"])
                        if name == "end" and event["reason"] == "over":
                            return
                        if name == "end" or (name == "gap" and event["cause"] == "slow"):
                            break  # The node still has the missed events, and sends them after a reconnect.
                        if name is None:
                            yield None
                        else:
                            yield event
                            call = _Call(call.request, self.timeout_ms)
                raise NoResponse("the stream ended")
            except (SkeinError, NoResponse) as failure:
                self._recover(call, node, connection, failure)

    def _connect(self, call: _Call) -> tuple[Node, Connection]:
        """Returns a connection for the call's next attempt, or raises the call's error."""
        while (found := self._choose(call)) is None:
            if call.rejections and all(error.code in ("not_held", "evicted") for error in call.rejections.values()):
                raise call.error()
            call.back_off()
            call.rejections.clear()
        node, connection = found
        if call.sent_to not in (None, connection.node_id):
            node.release(connection)
            raise call.error()
        return found

    def _choose(self, call: _Call) -> tuple[Node, Connection] | None:
        """Connects to the node in use, or else to the first that is ready, or else to the first that responds."""
        space = call.request.space or ""
        in_use = call.node or self._holders.get(space) or self._current
        if in_use is not None and in_use not in call.rejections:
            # The node may close an idle connection at any time, and such a request would have no second attempt.
            if connection := self._try(call, in_use, probe=not call.request.is_retryable):
                return in_use, connection
        else:
            in_use = None
        unready: Node | None = None
        for node in [node for node in self._nodes if node is not in_use and node not in call.rejections]:
            connection = None if call.is_expired else self._try(call, node, probe=True)
            if connection is None:
                continue
            if connection.is_ready or len(self._nodes) == 1:
                if any(rejection.code == "not_held" for rejection in call.rejections.values()):
                    self._holders[space] = node
                else:
                    self._current = node
                return node, connection
            node.release(connection)
            unready = unready or node
        # An unready node can still serve what it has, and otherwise its error says what is wrong.
        connection = None if unready is None else self._try(call, unready, probe=False)
        return None if unready is None or connection is None else (unready, connection)

    def _try(self, call: _Call, node: Node, *, probe: bool) -> Connection | None:
        try:
            return node.connect(self._patience_s(call, is_connecting=True), probe=probe)
        except NoResponse as failure:
            call.reasons[node.url] = str(failure)
            self._leave(call, node)
            return None

    def _patience_s(self, call: _Call, is_connecting: bool = False) -> float:
        """How long a node may be silent. The only node gets all the time, because it may just be busy."""
        left_s = call.left_s if is_connecting or call.has_failed else self.timeout_ms / 1000
        return max(0.1, left_s if len(self._nodes) == 1 else min(left_s, SILENCE_S))

    def _leave(self, call: _Call, node: Node) -> None:
        """Stops using a node that has failed."""
        node.close_idle()
        self._nodes = [*(other for other in self._nodes if other is not node), node]
        self._holders = {space: holder for space, holder in self._holders.copy().items() if holder is not node}
        if self._current is node:
            self._current = None
        if call.node is node:
            call.node = None

    def _recover(self, call: _Call, node: Node, connection: Connection, failure: SkeinError | NoResponse) -> None:
        """Prepares the next attempt of a call, or raises its error."""
        code = failure.code if isinstance(failure, SkeinError) else None
        if isinstance(failure, SkeinError) and code not in TRANSIENT_CODES:
            # These rejections precede the lookup of a resent write, so they say nothing about its first attempt.
            if call.sent_to is not None and code in ("unauthenticated", "forbidden", "not_held", "evicted"):
                call.reasons[node.url] = str(failure)
                raise call.error() from failure
            if code not in ("not_held", "evicted"):
                raise failure
        call.failed(node, failure)
        # A closing node may have applied a write before it failed to store it.
        if call.request.is_write and code in (None, "closed"):
            call.sent_to, call.node = connection.node_id, node
            if not call.request.is_retryable:
                raise call.error() from failure
        is_silent = isinstance(failure, NoResponse) and failure.is_silent
        if is_silent or code in ("catching_up", "closed", "evicted"):
            self._leave(call, node)
        if isinstance(failure, SkeinError) and code in ("catching_up", "closed", "evicted", "not_held"):
            call.rejections[node] = failure
        else:
            call.back_off()

    def _await_own_writes(self, call: _Call, node: Node, connection: Connection) -> Connection:
        """
        Waits until the node has the writes to the call's space that other nodes have acknowledged to this client, and
        returns a connection to it. Fails with `replica_behind` if they do not arrive.
        """
        space = call.request.space
        end = time.monotonic() + min(CATCH_UP_S, self.timeout_ms / 1000)
        while space is not None and (version := self._writes.unconfirmed(space, connection.node_id)):
            request = Request("GET", path("visibility"), query={"space": space, "token": version})
            try:
                with node.send(connection, request, self._patience_s(call)) as response:
                    is_here = json.loads(response.read())["here"]
            except SkeinError as rejection:
                if rejection.code not in ("not_found", "replica_behind"):
                    raise
                is_here = False
            if is_here:
                self._writes.confirm(space, connection.node_id, version)
            elif time.monotonic() >= end:
                raise _replica_behind(node, space, version)
            else:
                pause(0.05)
            connection = node.connect(self._patience_s(call))
        return connection


class _Call:
    """The attempts at one request."""

    def __init__(self, request: Request, timeout_ms: int) -> None:
        self.request = request
        self.sent_to: str | None = None
        """The id of the node that may have applied the write. No other node may receive it."""
        self.node: Node | None = None
        """The address to which the write was sent, until that address fails."""
        self.rejections: dict[Node, SkeinError] = {}
        """The nodes that cannot serve the request. They are skipped until all others have been tried."""
        self.reasons: dict[str, str] = {}
        """The last failure at each address."""
        self.has_failed = False
        self._timeout_ms = timeout_ms
        self._started = time.monotonic()
        self._sent_at = 0.0
        self._deadline = 0.0
        """When no attempt of the write can be applied any more, by `time.monotonic`."""
        self._extra_s = 0.0
        """How much more time than usual the write is given, because earlier attempts were late."""
        self._pause_s = 0.05
        self._rejection: SkeinError | None = None

    @property
    def left_s(self) -> float:
        return self._started + self._timeout_ms / 1000 - time.monotonic()

    @property
    def is_expired(self) -> bool:
        return self.left_s <= 0

    def next_attempt(self, node: Node, patience_s: float) -> Request:
        """Returns the request to send. A deadline keeps a frozen node from applying a write after it was given up."""
        if not self.request.has_deadline:
            return self.request
        allowed_s = min(patience_s, SILENCE_S) + self._extra_s
        self._sent_at = time.monotonic()
        self._deadline = max(self._deadline, self._sent_at + allowed_s)
        deadline_ms = int(1000 * (time.time() + node.clock_offset_s + allowed_s))
        return self.request._replace(headers={**self.request.headers, "skein-deadline": str(deadline_ms)})

    def failed(self, node: Node, failure: SkeinError | NoResponse) -> None:
        """Records a failed attempt. The time for which a live node kept the first attempt waiting does not count."""
        if isinstance(failure, SkeinError) and failure.code == "deadline_exceeded":
            self._extra_s += time.monotonic() - self._sent_at
            node.clock_offset_s = failure.details["at"] / 1000 - time.time()
        if not self.has_failed:
            excused_until = node.heard_at
            # A busy node soon forgets an idempotency key, so only the wait for a write concern may delay a resend.
            if "idempotency-key" in self.request.headers and isinstance(failure, NoResponse):
                wait_s = self.request.wait_ms / 1000 if "wait" in self.request.query else 0
                excused_until = min(excused_until, self._started + wait_s)
            self._started = max(self._started, excused_until)
        self.has_failed = True
        self.reasons[node.url] = str(failure)
        # A transient rejection by a holder says more than `not_held` from another node.
        if self._rejection is None or getattr(failure, "code", None) != "not_held":
            self._rejection = failure if isinstance(failure, SkeinError) else None

    def back_off(self) -> None:
        """Pauses before the next attempt, or raises the call's error if its time is up."""
        pause(max(0, min(self._pause_s * random.uniform(0.5, 1), self.left_s)))
        self._pause_s = min(2 * self._pause_s, MAX_BACKOFF_S)
        if self.is_expired:
            raise self.error()

    def error(self) -> SkeinError:
        """Returns the error with which the call ends. For a write that was sent, first waits for its deadline."""
        reasons = "; ".join(f"{url}: {reason}" for url, reason in self.reasons.items())
        if self.sent_to is not None:
            pause(max(0, self._deadline - time.monotonic()))
            return _outcome_unknown(f"the write was sent, but its node did not confirm it ({reasons})", {})
        problem = {
            "code": "peer_unreachable",
            "detail": f"no node responded within {self._timeout_ms} ms ({reasons}). "
            "Start one with `skein up`, or correct the address.",
            "state": "unchanged",
            "retryable": True,
        }
        return self._rejection or SkeinError(503, problem)


class _OwnWrites:
    """The newest writes that each node has acknowledged to this client, by space."""

    def __init__(self) -> None:
        self._dots: dict[str, dict[str, dict[str, int]]] = {}
        """The highest sequence number, by space, node id and origin."""
        self._confirmed: dict[tuple[str, str], str] = {}
        self._locks: dict[int, Lock] = {}

    @property
    def _lock(self) -> Lock:
        # One per process: a forked child would wait for a lock held by a thread that it does not have.
        return self._locks.setdefault(os.getpid(), Lock())

    def add(self, space: str, node_id: str, version: str) -> None:
        """`src/crdt/entry-version.ts` defines the format of a version."""
        with self._lock:
            newest = self._dots.setdefault(space, {}).setdefault(node_id, {})
            for dot in filter(None, version.partition("~")[0].split("_")):
                origin, _, seq = dot.partition("-")
                newest[origin] = max(newest.get(origin, 0), int(seq, 36))

    def unconfirmed(self, space: str, node_id: str) -> str:
        """Returns a version that names the writes on the other nodes, or "" if this node is known to have them."""
        newest: dict[str, int] = {}
        with self._lock:
            for other, dots in self._dots.get(space, {}).items():
                if other != node_id:
                    newest.update({origin: max(seq, newest.get(origin, 0)) for origin, seq in dots.items()})
        version = "_".join(f"{origin}-{_base36(seq)}" for origin, seq in sorted(newest.items()))
        return "" if self._confirmed.get((space, node_id)) == version else version

    def confirm(self, space: str, node_id: str, version: str) -> None:
        self._confirmed[space, node_id] = version


def _base36(number: int) -> str:
    return (_base36(number // 36) if number >= 36 else "") + "0123456789abcdefghijklmnopqrstuvwxyz"[number % 36]


def _check_write_concern(request: Request, body: Mapping[str, Any]) -> None:
    """Raises if the node applied a write, but responded before the write was as durable as requested."""
    wait = request.query.get("wait")
    if body.get("durable") is False and wait != "none":
        raise _outcome_unknown("the write was applied, but is not on disk yet, so a crash may lose it", body)
    if not body.get("reached", {}).get("met", True):
        problem = {
            "code": "replication_timeout",
            "detail": f"the write was applied, but did not meet wait={wait} in time. Do not send it again.",
            "state": "the write is durable on its node, and is still being replicated",
            "details": {**body, **body["reached"]},
        }
        raise SkeinError(202, problem)


def _outcome_unknown(detail: str, details: Mapping[str, Any]) -> SkeinError:
    problem = {
        "code": "outcome_unknown",
        "detail": detail,
        "state": "unknown: the write was applied once, or not at all",
        "action": "Repeat the write only if applying it twice is harmless, as with `set`. A read that lacks the write "
        "proves nothing until the node that received it is back and has synced.",
        "details": details,
    }
    return SkeinError(503, problem)


def _replica_behind(node: Node, space: str, version: str) -> SkeinError:
    problem = {
        "code": "replica_behind",
        "detail": f"the client has moved to {node.url}, which has not received this client's earlier writes to space "
        f"{space}. They arrive when the node that acknowledged them returns. To read without them, use a new client.",
        "state": "unchanged",
        "retryable": True,
        "details": {"space": space, "version": version},
    }
    return SkeinError(503, problem)
