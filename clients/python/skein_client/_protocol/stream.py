"""
The state of a client across connections. A stream moves to the next of its nodes when one fails, sends the requests of
one turn of the event loop in one frame, and resumes watches. `packages/client/reconnecting-session.ts` has the same
rules.

No write is applied twice. Writes are numbered, and the node keeps each response until the client confirms it. A write
that got no response is resent only to that node. If the client reaches another, the write fails with `outcome_unknown`.

A write that was given up must not run after the client's later writes, as it would on a frozen node that wakes. Each
write to entries therefore has a deadline, and the client uses another node only once those deadlines have passed.

No request waits forever for a node. A node sends something every second, so a silent one has failed.
"""

import asyncio
import secrets
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Literal, Protocol

from .._errors import SkeinError, error_of, error_of_problem
from .._generated import STREAM_KEEPALIVE_MS, WAIT_MS
from .calls import Call, call_of
from .link import Link
from .nodes import Node, Rotation
from .own_writes import OwnWrites
from .requests import Request, Requests

_TICK_MS = 250
"""
The stream's clock advances by this much at each firing of a timer. It therefore stands still while the loop is blocked
or the process suspended, which must not count as silence of the node.
"""
_MIN_SILENCE_MS = 2.25 * STREAM_KEEPALIVE_MS
_MAX_SILENCE_MS = 30_000
"""
A node has failed after one missed keepalive if there is another, and otherwise after the timeout, within these bounds.
"""
_CATCH_UP_PATIENCE_MS = 1_000
"""How long a request waits for a node that is catching up, if there is another."""
_LATE_RETRY_MS = 50
"""The delay before a late write is resent, in which the responses to the requests behind it arrive."""


class Subscriber(Protocol):
    """What a stream tells a watch."""

    def connected(self) -> None: ...
    def disconnected(self) -> None: ...
    def received(self, message: Mapping[str, Any]) -> None: ...
    def timed_out(self, error: SkeinError) -> None: ...
    def end(self, error: SkeinError | None) -> None: ...


class StreamOwner(Protocol):
    """What a stream needs of its session."""

    loop: asyncio.AbstractEventLoop
    timeout_ms: int
    own_writes: OwnWrites

    def stream_connected(self, stream: Stream) -> None: ...
    def stream_failed(self, stream: Stream, error: SkeinError, is_leaving: bool) -> None: ...
    def responded(self, stream: Stream, call: Call, response: Any, error: SkeinError | None) -> None: ...
    def progressed(self) -> None: ...


class Stream:
    def __init__(self, owner: StreamOwner, nodes: Sequence[Node], has_other_nodes: bool) -> None:
        self.state: Literal["idle", "dialling", "connected", "disconnected", "closed"] = "idle"
        """An idle stream is new, or all its nodes have refused it. Its next request dials."""
        self.node = ""
        """The id of the node that was connected last."""
        self.has_dialled = False
        self.subscribers: dict[Subscriber, None] = {}
        self.requests = Requests()
        self._owner = owner
        self._loop = owner.loop
        self._name = secrets.token_hex(12)
        self._nodes = Rotation(nodes)
        self._has_other_nodes = has_other_nodes
        self._watches: dict[int, Subscriber] = {}
        """By their ids on this connection."""
        self._link: Link | None = None
        self._dialling: asyncio.Task[None] | None = None
        self._ticker: asyncio.Handle | None = None
        self._redial: asyncio.Handle | None = None
        self._flushing: asyncio.Handle | None = None
        self._reported: int | None = None
        """What was last confirmed over this connection. None until the session has been opened on it."""
        self._takes_deadlines = False
        self._takes_retries = False
        self._takes_definitions = False
        self._clock_offset_s = 0.0
        """How far the node's clock is ahead of `time.time`."""
        # These are by `time.monotonic`, because deadlines need real time.
        self._heard_at = 0.0
        self._throttled_until = 0.0
        # These are by the stream's clock.
        self._now_ms = 0
        self._heard_ms = 0
        self._served_ms = 0
        self._connected_ms = 0

    # Connections

    def dial(self) -> None:
        if self.state not in ("idle", "disconnected"):
            return
        if self.state == "idle":
            self._nodes.reset()
        self.state = "dialling"
        self._ticker = self._ticker or self._loop.call_later(_TICK_MS / 1000, self._tick)
        self._dialling = self._loop.create_task(self._open())
        self._dialling.add_done_callback(self._opened)

    async def _open(self) -> None:
        target, token = await self._nodes.current.resolve()
        self._heard_ms = self._now_ms
        self._reported = None
        self._link = Link(target, token, self)
        try:
            await self._link.open()
        except OSError as error:
            message = f"cannot reach the node at {target.address}: {error}"
            raise error_of("peer_unreachable", message, {"node": target.address}) from error

    def _opened(self, dialling: asyncio.Task[None]) -> None:
        error = asyncio.CancelledError() if dialling.cancelled() else dialling.exception()
        if error is not None and dialling is self._dialling:
            self._lose(error if isinstance(error, SkeinError) else error_of("peer_unreachable", repr(error)))

    def heard(self) -> None:
        self._heard_ms = self._now_ms
        self._heard_at = time.monotonic()
        if self.state == "connected":
            self._served_ms = self._now_ms

    def drained(self) -> None:
        self._schedule_flush()

    def ended(self, error: SkeinError) -> None:
        # The same node is dialled once more. If only the connection failed or the token expired, the writes in flight
        # then get their responses, which no other node has.
        self._lose(error, is_leaving=self.state != "connected")

    def _tick(self) -> None:
        """Gives up a silent node, and fails the calls that have waited too long for any node."""
        self._ticker = self._loop.call_later(_TICK_MS / 1000, self._tick)
        self._now_ms += _TICK_MS
        timeout_ms = self._owner.timeout_ms
        # The limit grows with each round in which no node answered in time, because they may all be slow.
        with_others_ms = _MIN_SILENCE_MS * (1 + self._nodes.rounds)
        patience_ms = with_others_ms if self._has_other_nodes else max(_MIN_SILENCE_MS, timeout_ms)
        silence_ms = self._now_ms - self._heard_ms
        if self._link is not None and silence_ms > min(patience_ms, _MAX_SILENCE_MS):
            self._lose(error_of("peer_lost", f"{self._link.address} was silent for {silence_ms} ms"))
        if self.state == "connected":
            self._confirm()
        elif self._now_ms - self._served_ms > timeout_ms:
            error = self._nodes.timeout_error(timeout_ms)
            self._fail_all(error, self._now_ms - timeout_ms)
            for subscriber in list(self.subscribers):
                subscriber.timed_out(error)

    def _on_hello(self, hello: Mapping[str, Any]) -> None:
        is_another = self.node not in ("", hello["node"])
        self.node = str(hello["node"])
        self._takes_deadlines = hello.get("deadlines") is True
        self._takes_retries = hello.get("retries") is True
        self._takes_definitions = hello.get("definitions") is True
        self._clock_offset_s = hello["at"] / 1000 - time.time()
        self._nodes.reset()
        self._connected_ms = self._served_ms = self._now_ms
        if is_another:
            message = f"the client reconnected to a different node, {self.node}, which may not have this write"
            self._fail_where(lambda request: request.is_bound_to_node, error_of("outcome_unknown", message))
        self.state = "connected"
        self.has_dialled = True
        for subscriber in list(self.subscribers):
            subscriber.connected()
        self._owner.stream_connected(self)

    def _lose(self, error: SkeinError, is_leaving: bool = True) -> None:
        self._hang_up()
        self.requests.lose_connection()
        self._fail_where(lambda request: request.kind == "never" and request.was_sent, error)
        if is_leaving:
            self._nodes.skip(error)
        self.state = "idle" if self._nodes.is_rejected else "disconnected"
        self.has_dialled = True
        for subscriber in list(self.subscribers):
            subscriber.disconnected()
        self._owner.stream_failed(self, error, is_leaving)
        if self.state == "disconnected":
            self._redial = self._loop.call_later(self._nodes.backoff_s(), self.dial)
        elif self.state == "idle":
            self._fail_all(error)
            for subscriber in list(self.subscribers):
                subscriber.end(error)

    def _hang_up(self) -> None:
        for pending in (self._dialling, self._redial, self._flushing):
            if pending is not None:
                pending.cancel()
        if self._link is not None:
            self._link.close()
        self._link = self._dialling = self._redial = self._flushing = None
        self._watches.clear()
        deadline = max((request.deadline for request in self.requests.in_flight.values()), default=0)
        self._owner.own_writes.unanswered(self._name, self.node, deadline)

    def close(self) -> None:
        """Fails the calls that are still pending."""
        if self.state == "connected" and self.requests.is_empty:
            self._confirm()
        self.state = "closed"
        self._hang_up()
        if self._ticker is not None:
            self._ticker.cancel()
        self._fail_all(error_of("closed", "the client was closed"))

    # Sending

    def submit(self, call: Call) -> None:
        call.queued_ms = self._now_ms
        self.requests.add(call)
        if self.state == "idle":
            self.dial()
        self._schedule_flush()

    def control(self, operation: str, **arguments: Any) -> None:
        """Sends a request that concerns only this connection, and ignores its response."""
        if self.state == "connected":
            self.requests.add_control(call_of(operation, arguments, "connection"))
            self._schedule_flush()

    def stop_waiting(self, call: Call) -> None:
        """Ends the node's wait for a cancelled call, such as that for a task."""
        if call.kind != "numbered":
            for request in self.requests.in_flight.values():
                if request.first is call:
                    return self.control("cancel", request=request.id)

    def watch(self, subscriber: Subscriber, call: Call) -> int:
        """Requests a watch over this connection, and returns its id."""
        call.queued_ms = self._now_ms
        id = self.requests.add_control(call)
        self._watches[id] = subscriber
        self._schedule_flush()
        return id

    def unwatch(self, id: int, is_open: bool) -> None:
        if self._watches.pop(id, None) is not None and is_open:
            self.control("unwatch", watch=id)

    def _schedule_flush(self) -> None:
        if self._flushing is None and self.state == "connected" and self.requests.has_unsent:
            self._flushing = self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flushing = None
        not_before = max(self._throttled_until, self._owner.own_writes.not_before(self._name, self.node))
        if (delay_s := not_before - time.monotonic()) > 0:
            self._flushing = self._loop.call_later(delay_s, self._flush)
            return
        while self._link is not None and not self._link.is_full and (messages := self.requests.frame(self._text_of)):
            self._link.send(b"[%b]" % b",".join([*self._confirmation(), *messages]))

    def _text_of(self, request: Request) -> bytes:
        """Adds to a request what depends on the connection."""
        call, fields = request.first, request.text
        now = request.sent_at = time.monotonic()
        request.first_sent_at = request.first_sent_at or now
        if call.retry and self._takes_retries:
            fields = b'"retry":%b,%b' % (call.retry, fields)
        if call.defined_in is not None and call.has_deadline and self._takes_definitions:
            fields = b'"definedIn":%d,%b' % (call.defined_in, fields)
        if call.sees_own_writes and call.space is not None:
            request.own_writes = self._owner.own_writes.missing(call.space, self.node)
            if request.own_writes:
                fields = b'"ownWrites":"%b",%b' % (request.own_writes.encode(), fields)
        if call.has_deadline and self._takes_deadlines:
            # The deadline passes when the client would give up a silent node, so that it does not delay the failover.
            # A loop that was blocked has not read the latest keepalive.
            heard_at = max(self._heard_at, now - STREAM_KEEPALIVE_MS / 1000)
            request.deadline = heard_at + _MIN_SILENCE_MS / 1000 + request.extra_s
            at_node_ms = 1000 * (time.time() + self._clock_offset_s + request.deadline - now)
            fields = b'"deadline":%d,%b' % (int(at_node_ms), fields)
        return b"{%b}" % fields

    def _confirmation(self) -> list[bytes]:
        """Returns the message, if one is due, that opens the session or lets the node discard responses."""
        reported, confirmed = self._reported, self.requests.confirmed
        self._reported = confirmed
        if reported is None:
            fields = b'"do":"session","session":"%b","confirmed":%d' % (self._name.encode(), confirmed)
        elif reported != confirmed:
            fields = b'"do":"confirm","upTo":%d' % confirmed
        else:
            return []
        return [b'{"id":%d,%b}' % (self.requests.next_id(), fields)]

    def _confirm(self) -> None:
        if self._link is not None and self._reported is not None:
            for message in self._confirmation():
                self._link.send(b"[%b]" % message)

    # Receiving

    def received(self, messages: list[dict[str, Any]]) -> None:
        retries: list[Request] = []
        unready: SkeinError | None = None
        is_closing = False
        for message in messages:
            if (request := self.requests.in_flight.get(message.get("id", -1))) is not None:
                error = error_of_problem(message["problem"]) if "problem" in message else None
                if error is None:
                    self._on_response(request, message["ok"])
                elif error.code == "closed":
                    is_closing = True
                elif self._may_retry(request, error):
                    retries.append(request)
                    waited_ms = self._now_ms - max(request.first.queued_ms, self._connected_ms)
                    unready = error if error.code == "catching_up" and waited_ms > _CATCH_UP_PATIENCE_MS else unready
                else:
                    self._on_rejection(request, error)
            elif (subscriber := self._watches.get(message.get("watch", -1))) is not None:
                subscriber.received(message)
            elif "hello" in message and self.state == "dialling":
                self._on_hello(message["hello"])
            elif message.get("drained") is True and not is_closing:
                retries = list(self.requests.in_flight.values())
                is_closing = True
        if retries:
            self.requests.requeue(retries)
        if self.state != "connected":
            return
        if is_closing:
            self.ended(error_of("peer_lost", "the node is closing"))
        elif unready is not None and self._has_other_nodes and not self._has_write_in_flight():
            self._lose(unready)
        else:
            self._schedule_flush()
        self._owner.progressed()

    def _has_write_in_flight(self) -> bool:
        """A node that is catching up is left only between writes, so that their outcomes stay known."""
        return any(request.is_bound_to_node for request in self.requests.in_flight.values())

    def _may_retry(self, request: Request, error: SkeinError) -> bool:
        """Returns whether a rejection is temporary, and if so delays all requests for as long as the node asks."""
        delay_ms = error.details.get("retryAfterMs") if error.code in ("rate_limited", "catching_up") else None
        if error.code == "catching_up" and self._now_ms - request.first.queued_ms > self._owner.timeout_ms:
            return False
        if error.code == "deadline_exceeded":
            delay_ms = _LATE_RETRY_MS
            self._on_late(request, error.details.get("at"))
        if not isinstance(delay_ms, (int, float)):
            return False
        self._throttled_until = max(self._throttled_until, time.monotonic() + min(max(1, delay_ms), WAIT_MS) / 1000)
        return True

    def _on_late(self, request: Request, node_time_ms: float | None) -> None:
        """
        Gives the next attempt of a late write as much more time as this one took, so that a slow node makes progress.
        """
        request.extra_s = min(request.extra_s + time.monotonic() - request.sent_at, WAIT_MS / 1000)
        # Without the time, the request was merely behind a late write.
        if node_time_ms is not None and request.first.has_deadline:
            self._clock_offset_s = max(self._clock_offset_s, node_time_ms / 1000 - time.time())
            # The node may have applied the first writes of a group in time.
            request.is_repeated = True

    def _on_response(self, request: Request, response: Any) -> None:
        self.requests.remove(request)
        if request.first.head is None:
            self._note(request, [response])
            return self._owner.responded(self, request.first, response, None)
        # Until a group is durable, a crash can also take back its rejections.
        is_durable = response["durable"]
        rows: list[dict[str, Any]] = [
            response["others"][str(at)] if is_durable else {"durable": False} for at in range(len(request.calls))
        ]
        self._note(request, rows)
        for call, row in zip(request.calls, rows, strict=True):
            self._owner.responded(self, call, row, error_of_problem(row["problem"]) if "problem" in row else None)

    def _on_rejection(self, request: Request, error: SkeinError) -> None:
        self.requests.remove(request)
        if error.code == "not_found":
            self._note(request, [])
        # With these errors the node has not looked for an earlier attempt of the write, which it may have applied.
        is_unserved = error.code in ("not_held", "catching_up", "rate_limited")
        if is_unserved and request.is_repeated and request.is_bound_to_node:
            return _fail([request], error)
        for call in request.calls:
            self._owner.responded(self, call, None, error)

    def _note(self, request: Request, responses: Sequence[Mapping[str, Any]]) -> None:
        """Records what a request has shown of the client's own writes."""
        own_writes, space = self._owner.own_writes, request.first.space
        if request.kind == "read":
            if space is not None and request.own_writes:
                own_writes.arrived(space, self.node, request.own_writes)
        elif request.kind != "connection" and responses and responses[0].get("durable") is not False:
            # An action on a conflict need not name its space, but the response does.
            if isinstance(space := space or responses[0].get("space"), str):
                own_writes.acknowledged(space, self.node, responses, request.first_sent_at)

    # Failures

    def withdraw(self, error: SkeinError) -> list[Call]:
        """Fails the writes that only this node could answer, and returns all other calls, in order."""
        self._fail_where(lambda request: request.is_bound_to_node, error)
        calls = [call for request in self.requests.take(lambda _: True) for call in request.calls]
        return calls + self.requests.take_calls()

    def _fail_where(self, matches: Callable[[Request], bool], error: SkeinError) -> None:
        _fail(self.requests.take(matches), error)

    def _fail_all(self, error: SkeinError, queued_before_ms: float = float("inf")) -> None:
        self._fail_where(lambda request: request.first.queued_ms < queued_before_ms, error)
        for call in self.requests.take_calls(queued_before_ms):
            call.settle(None, error)
        self._owner.progressed()


def _fail(requests: Iterable[Request], error: SkeinError) -> None:
    """A change that was sent fails with `outcome_unknown` whatever the error, because the node may have applied it."""
    unknown = error_of("outcome_unknown", f"the write was sent, but got no response: {error}")
    for request in requests:
        may_be_applied = request.was_sent and request.kind not in ("read", "connection")
        for call in request.calls:
            call.settle(None, unknown if may_be_applied and error.code != unknown.code else error)
