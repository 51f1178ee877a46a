"""
Watches that survive reconnection. The session's loop fills a subscription's queue, and a reader on any thread drains
it. Subclasses define the request for each new connection, and what to do about a slow reader.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Protocol

from .._errors import SkeinError, error_of_problem
from .._generated import WATCH_BUFFER
from .._values import min_size, omit_none
from .calls import Call, Signal, call_of
from .stream import Stream

Event = dict[str, Any]

_RETRY_S = 0.25
"""The pause before a space is watched again that does not exist yet, or whose holders are down."""
_MAX_EVENTS = 8192
_MAX_BYTES = 8 * 2**20
"""Limits on the queued events of a plain watch, and on the approximate size of their values."""
_WINDOW_EVENTS = 512
"""Maximum events of a live query that are queued or in transit."""
_INITIAL_TOKEN = "w0"
"""Denotes the beginning of a space."""
_RESTART_TOKEN = "q0"
"""A live query that resumes from this token starts over."""


class SubscriptionHost(Protocol):
    """What a subscription needs of its session."""

    loop: asyncio.AbstractEventLoop
    main: Stream

    def post(self, function: Callable[..., object], *arguments: object) -> None: ...
    def find_holder(self, origin: Stream, error: SkeinError, use: Callable[[Stream | None], None]) -> None: ...
    def unsubscribed(self, subscription: Subscription) -> None: ...


class Subscription:
    """The reader may use the public attributes, `take` and `close`. Everything else runs on the session's loop."""

    def __init__(self, host: SubscriptionHost, arguments: Mapping[str, Any]) -> None:
        self.space: str | None = arguments.get("space")
        self.events: deque[Event] = deque()
        self.changed = Signal()
        self.is_ready = False
        """Whether the node has started the watch, so that every later change is reported."""
        self.is_over = False
        self.error: SkeinError | None = None
        self._host = host
        self._arguments = arguments
        self._stream: Stream | None = None
        self._had_holder = False
        """Whether a holder has served the watch. It then waits if all holders are down."""
        self._call: Call | None = None
        """The request for the watch on this connection."""
        self._id = 0
        self._retry: asyncio.Handle | None = None

    def take(self) -> Event | None:
        try:
            return self.events.popleft()
        except IndexError:
            return None

    def close(self) -> None:
        self.is_over = True
        self.events.clear()
        self._host.post(self.end, None)

    def move_to(self, stream: Stream) -> None:
        self._leave_stream()
        if self.is_over:
            return
        self._stream = stream
        self._had_holder |= stream is not self._host.main
        stream.subscribers[self] = None
        if stream.state == "idle":
            stream.dial()
        self._subscribe()

    def connected(self) -> None:
        self._subscribe()

    def disconnected(self) -> None:
        if self._call is not None:
            self._interrupted()
        self._unsubscribe()

    def timed_out(self, error: SkeinError) -> None:
        if not self.is_ready:
            self.end(error)

    def end(self, error: SkeinError | None) -> None:
        if not self.is_over:
            self.error, self.is_over = error, True
        self._leave_stream()
        self._host.unsubscribed(self)
        self.changed.notify()

    def received(self, message: Mapping[str, Any]) -> None:
        if self.is_over:
            return
        if "end" in message:
            error = error_of_problem(message["problem"]) if "problem" in message else None
            # The watch of a closing node resumes over the next connection.
            if message["end"] != "closing" and (error is None or error.code != "closed"):
                self.end(error)
            return
        call = self._call
        for event in _events_of(message):
            # After a pause or a restart, the node sends the remaining events again.
            if self._call is call:
                self._on_event(event)
        self.changed.notify()

    def _subscribe(self) -> None:
        stream = self._stream
        if stream is None or stream.state != "connected" or self._call is not None or self.is_over:
            return
        if (call := self._request()) is not None:
            call.wake = lambda: self._on_response(stream, call)
            self._call, self._id = call, stream.watch(self, call)

    def _unsubscribe(self) -> None:
        if self._retry is not None:
            self._retry.cancel()
        if self._stream is not None and self._call is not None:
            self._stream.unwatch(self._id, is_open=self._call.error is None)
        self._call = None

    def _leave_stream(self) -> None:
        self._unsubscribe()
        if self._stream is not None:
            self._stream.subscribers.pop(self, None)
        self._stream = None

    def _on_response(self, stream: Stream, call: Call) -> None:
        if call is not self._call:
            return
        error = call.error
        if error is None:
            self._started(call.response)
        # A holder does not pass the watch on, so that two nodes with outdated lists cannot pass it back and forth.
        elif error.code == "not_held" and stream is self._host.main:
            self._leave_stream()
            self._host.find_holder(stream, error, lambda holder: self._use_holder(holder, error))
        elif error.code == "not_found" or (error.code == "catching_up" and self.is_ready):
            self._unsubscribe()
            if error.code == "not_found":
                self._missing()
            self._retry = self._host.loop.call_later(_RETRY_S, self._subscribe)
        else:
            self.end(error)
        self.changed.notify()

    def _use_holder(self, holder: Stream | None, error: SkeinError) -> None:
        if holder is not None:
            self.move_to(holder)
        elif self._had_holder:
            self._retry = self._host.loop.call_later(_RETRY_S, self.move_to, self._host.main)
        else:
            self.end(error)

    def _watch_call(self, operation: str = "watch", **more: Any) -> Call:
        return call_of(operation, omit_none(**{**self._arguments, **more}), "connection")

    def _request(self) -> Call | None:
        """Returns the request that starts the watch, or None while it is paused."""
        return self._watch_call()

    def _started(self, response: Mapping[str, Any]) -> None:
        self.is_ready = True

    def _interrupted(self) -> None:
        """The connection was lost after the watch was requested, whether or not the node had confirmed it."""

    def _missing(self) -> None:
        """The node does not have the space yet."""
        self.is_ready = True

    def _on_event(self, event: Event) -> None:
        raise NotImplementedError


class Changes(Subscription):
    """
    Resumes from the token of the last event, so delivery is at-least-once. While its queue is full, it unsubscribes.
    The reader therefore sees a `gap` only if the node's log has been pruned, or the node has a different history.
    """

    def __init__(self, host: SubscriptionHost, arguments: Mapping[str, Any]) -> None:
        super().__init__(host, arguments)
        self._token: str | None = arguments.get("since")
        self._is_paused = False
        self._is_position_lost = False
        # Each of these is written by one thread.
        self._queued_bytes = 0
        self._taken_bytes = 0

    def take(self) -> Event | None:
        event = super().take()
        if event is not None:
            self._taken_bytes += min_size(event.get("value"))
        if self._is_paused and self._fill <= 0.5:
            self._host.post(self._resume)
        return event

    @property
    def _fill(self) -> float:
        return max(len(self.events) / _MAX_EVENTS, (self._queued_bytes - self._taken_bytes) / _MAX_BYTES)

    def _resume(self) -> None:
        if self._is_paused and self._fill <= 0.5:
            self._is_paused = False
            self._subscribe()

    def _request(self) -> Call | None:
        return None if self._is_paused else self._watch_call(groups=True, since=self._token)

    def _started(self, response: Mapping[str, Any]) -> None:
        if self._is_position_lost:
            self.events.append({"kind": "gap", "space": self.space, "cause": "restored", "token": response["token"]})
        self._token = self._token or response["token"]
        self._is_position_lost = False
        self.is_ready = True

    def _interrupted(self) -> None:
        # The node has not reported where the watch began.
        self._is_position_lost |= self._token is None

    def _missing(self) -> None:
        self._is_position_lost |= self._token not in (None, _INITIAL_TOKEN)
        self._token = _INITIAL_TOKEN
        self.is_ready = True

    def _on_event(self, event: Event) -> None:
        self._token = event["token"]
        if event["kind"] == "gap" and event["cause"] == "slow":
            self._unsubscribe()
            return self._subscribe()
        if self._arguments.get("remote") and event.get("local"):
            return
        self._queued_bytes += min_size(event.get("value"))
        self.events.append(event)
        if self._fill >= 1:
            self._is_paused = True
            self._unsubscribe()
            # The reader may have emptied the queue before it could see the pause.
            self._resume()


class LiveQuery(Subscription):
    """
    If the node cannot resume the query, it sends all rows again, and the reader gets only those that differ from what
    it holds. The node sends only the events for which it has credit, and coalesces the changes for a slow reader.
    """

    def __init__(self, host: SubscriptionHost, arguments: Mapping[str, Any]) -> None:
        super().__init__(host, arguments)
        self._token: str | None = arguments.get("since")
        self._is_initial = bool(arguments.get("initial"))
        self._digests: dict[str, str] | None = {} if self._is_initial and self._token is None else None
        """The digest of each row that the reader holds, if that is known."""
        self._unconfirmed: set[str] = set()
        """While the node sends all rows again: those that it has not mentioned yet."""
        self._has_delivered_ready = False
        self._credit = 0

    def take(self) -> Event | None:
        event = super().take()
        if self._spare_credit >= _WINDOW_EVENTS // 2:
            self._host.post(self._grant_credit)
        return event

    @property
    def _spare_credit(self) -> int:
        return _WINDOW_EVENTS - len(self.events) - self._credit

    def _grant_credit(self) -> None:
        events = self._spare_credit
        # The node ignores credit until it has confirmed the watch.
        if self._stream is not None and self._call is not None and self._call.is_done and events >= _WINDOW_EVENTS // 2:
            self._credit += events
            self._stream.control("credit", watch=self._id, events=events)

    def _request(self) -> Call:
        self._credit = max(0, _WINDOW_EVENTS - len(self.events))
        initial = self._is_initial or self._digests is not None
        call = self._watch_call(initial=initial, since=self._token, credit=self._credit, local=None)
        # The first rows are a read. A query that resumes must not fail for that, and shows what its node has.
        call.sees_own_writes = self._is_initial and self._token is None and not self._arguments.get("local")
        return call

    def _started(self, response: Mapping[str, Any]) -> None:
        # A new query without initial rows reports changes only from its `ready` on.
        self.is_ready |= self._is_initial or "since" in self._arguments
        self._grant_credit()

    def _missing(self) -> None:
        if self._token is not None:
            self._on_reset()
        self._digests = self._digests or {}
        self._on_ready({"kind": "ready", "token": _RESTART_TOKEN})
        self._token = _RESTART_TOKEN

    def _on_event(self, event: Event) -> None:
        self._credit -= 1
        self._token = event["token"]
        if event["kind"] == "reset":
            self._on_reset()
        elif event["kind"] == "ready":
            self._on_ready(event)
        elif event["kind"] == "leave":
            self._on_leave(event["key"], event["token"])
        else:
            self._on_row(event)
        self._grant_credit()

    def _on_reset(self) -> None:
        if self._digests is not None:
            self._unconfirmed = set(self._digests)
            return
        self._digests = {} if self._is_initial else None
        self._has_delivered_ready = False
        self.events.append({"kind": "reset", "token": _RESTART_TOKEN})

    def _on_ready(self, ready: Event) -> None:
        while self._unconfirmed:
            self._on_leave(self._unconfirmed.pop(), _RESTART_TOKEN)
        if not self._has_delivered_ready:
            self.events.append(ready)
        self._has_delivered_ready = self.is_ready = True

    def _on_leave(self, key: str, token: str) -> None:
        if self._digests is not None:
            self._digests.pop(key, None)
        self._unconfirmed.discard(key)
        self.events.append({"kind": "leave", "key": key, "token": token})

    def _on_row(self, row: Event) -> None:
        before = None
        if self._digests is not None:
            before = self._digests.get(row["key"])
            self._digests[row["key"]] = row["digest"]
        self._unconfirmed.discard(row["key"])
        if row["kind"] != "row" or (before is None and not self._has_delivered_ready):
            self.events.append(row)
        elif before != row["digest"]:
            self.events.append({**row, "kind": "enter" if before is None else "update"})


class ConflictChanges(Subscription):
    """The events during a disconnection, or beyond the reader's queue, are lost. The reader gets a `gap` instead."""

    _has_begun = False

    def _request(self) -> Call:
        return self._watch_call("watchConflicts")

    def _started(self, response: Mapping[str, Any]) -> None:
        if self._has_begun:
            self._on_event({"change": "gap"})
        self._has_begun = self.is_ready = True

    def _interrupted(self) -> None:
        self._has_begun = True

    def _on_event(self, event: Event) -> None:
        if len(self.events) >= WATCH_BUFFER:
            self.events.clear()
            self.events.append({"change": "gap"})
        self.events.append(event)


class PresenceChanges(Subscription):
    """Restarts with a snapshot on each connection, and if the reader falls behind."""

    def _on_event(self, event: Event) -> None:
        if event["kind"] == "snapshot":
            self.events.clear()
        elif len(self.events) >= WATCH_BUFFER:
            self._unsubscribe()
            return self._subscribe()
        self.events.append(event)


def _events_of(message: Mapping[str, Any]) -> Iterator[Event]:
    """Expands the compact form of similar changes, which has their shared fields once."""
    if "event" in message:
        yield message["event"]
    for key, at, seq, position, *value in message.get("rows", ()):
        event = {"kind": "change", **message["like"], "key": key, "at": at, "deleted": False, "conflict": False}
        origin = event.pop("origin")
        event["dot"] = {"origin": origin, "seq": seq}
        event["token"] = f"{event['token']}{position}.{origin}-{_base36(seq)}"
        if value:
            event["value"] = value[0]
        yield event


def _base36(number: int) -> str:
    return (_base36(number // 36) if number >= 36 else "") + "0123456789abcdefghijklmnopqrstuvwxyz"[number % 36]
