"""
A client on one event loop. Its main stream serves all calls, except those for a space that its node does not hold.
These follow the `not_held` error to another of the client's nodes, never to an address that a node has named.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import suppress
from typing import Any

from .._errors import SkeinError, error_of
from .calls import Call, Signal
from .nodes import Node
from .own_writes import OwnWrites
from .stream import Stream
from .subscriptions import Subscription

Rejected = tuple[Stream, SkeinError, Callable[[Stream | None], None]]
"""The stream that got a `not_held` error, the error, and what to do with a holder."""


class Session:
    """Only the constructor and `post` may be called from another thread."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        nodes: Sequence[Node],
        timeout_ms: int,
        own_writes: OwnWrites,
        on_connection: Callable[[str, SkeinError | None], object],
    ) -> None:
        self.loop = loop
        self.timeout_ms = timeout_ms
        self.own_writes = own_writes
        self.main = Stream(self, nodes, has_other_nodes=len(nodes) > 1)
        self.is_closed = False
        self.closed = Signal()
        self._nodes = nodes
        self._on_connection = on_connection
        self._others: list[Stream] = []
        """One stream for each node, from the first `not_held` error on."""
        self._holders: dict[str, Stream] = {}
        self._direct: set[str] = set()
        """The spaces whose calls skip the main stream."""
        self._rejected: deque[Rejected] = deque()
        self._subscriptions: set[Subscription] = set()
        self._close_timer: asyncio.Handle | None = None
        self._lifetime = self._live()
        self.post(self._resume_lifetime)

    def post(self, function: Callable[..., object], *arguments: object) -> None:
        """Calls a function on the loop, unless that has been closed."""
        with suppress(RuntimeError):
            self.loop.call_soon_threadsafe(function, *arguments)

    async def _live(self) -> AsyncGenerator[None]:
        """
        `asyncio.run` closes generators only after its tasks have ended, which may still make calls when cancelled.
        """
        try:
            yield
        finally:
            self._end()

    def _resume_lifetime(self) -> None:
        with suppress(StopIteration, StopAsyncIteration):
            self._lifetime.asend(None).send(None)

    # Calls

    def submit(self, call: Call) -> None:
        if self._is_closing:
            call.settle(None, error_of("closed", "the client is closed"))
        else:
            self._stream_for(call.space).submit(call)

    def cancel(self, call: Call) -> None:
        """
        The caller no longer waits. A call that was not sent never is. One that was sent is applied at most once, and
        before the client's later writes.
        """
        if call.is_cancelled:
            return
        call.is_cancelled = True
        if call.response is not None:
            return self._undo(call, call.response)
        call.settle(None, error_of("aborted", "the call was stopped"))
        for stream in (self.main, *self._others):
            stream.stop_waiting(call)

    def abort(self, call: Call) -> None:
        """Like `cancel`, for a caller that still waits, and so takes a response that has already arrived."""
        if not call.is_done:
            self.cancel(call)

    def _undo(self, call: Call, response: Any) -> None:
        if call.undo is not None and not self.is_closed and (undo := call.undo(response)) is not None:
            self._stream_for(undo.space).submit(undo)

    def responded(self, stream: Stream, call: Call, response: Any, error: SkeinError | None) -> None:
        if call.is_cancelled:
            if error is None:
                self._undo(call, response)
        elif error is None or error.code != "not_held" or call.kind == "connection":
            call.settle(response, error)
        elif call.is_forwarded:
            # The holder has dropped the space since. The next call looks for another.
            self._forget_holder(str(call.space))
            call.settle(None, error)
        else:
            call.is_forwarded = True
            self.find_holder(stream, error, lambda holder: holder.submit(call) if holder else call.settle(None, error))

    # Watches

    def subscribe(self, subscription: Subscription) -> None:
        if self._is_closing:
            subscription.end(error_of("closed", "the client is closed"))
        else:
            self._subscriptions.add(subscription)
            subscription.move_to(self._stream_for(subscription.space))

    def unsubscribed(self, subscription: Subscription) -> None:
        self._subscriptions.discard(subscription)

    # Holders

    def _stream_for(self, space: str | None) -> Stream:
        if space is None or space not in self._holders:
            return self.main
        # A direct call could otherwise overtake an earlier one that the main node has yet to reject.
        if space in self._direct or (not self._rejected and not self.main.requests.has_space(space)):
            self._direct.add(space)
            return self._holders[space]
        return self.main

    def _forget_holder(self, space: str) -> None:
        self._holders.pop(space, None)
        self._direct.discard(space)

    def served_by_holders(self) -> list[str]:
        return list(self._holders)

    def find_holder(self, origin: Stream, error: SkeinError, use: Callable[[Stream | None], None]) -> None:
        """
        Calls `use` with the stream of a holder, or with None if none is reachable, in the order of the rejections.
        """
        if not self._others and len(self._nodes) > 1:
            self._others = [Stream(self, [node], has_other_nodes=True) for node in self._nodes]
        for stream in self._others:
            if stream.state == "idle":
                stream.dial()
        self._rejected.append((origin, error, use))
        self._forward()

    def _forward(self) -> None:
        while self._rejected:
            origin, error, use = self._rejected[0]
            space = str(error.details.get("space"))
            if self._holders.get(space) is origin:
                self._forget_holder(space)
            ids = [holder.get("node") for holder in error.details.get("holders", ())]
            others = [stream for stream in self._others if stream is not origin]
            candidates = (stream for stream in others if stream.state == "connected" and stream.node in ids)
            if (holder := self._holders.get(space) or next(candidates, None)) is not None:
                self._holders[space] = holder
            # Wait for each node's first response only. Otherwise a node that is down would delay every rejected call.
            elif not all(stream.has_dialled for stream in others):
                return
            self._rejected.popleft()
            use(holder)

    def stream_connected(self, stream: Stream) -> None:
        if stream is self.main:
            self._on_connection(stream.node, None)
        self._forward()

    def stream_failed(self, stream: Stream, error: SkeinError, is_leaving: bool) -> None:
        if stream is self.main:
            self._on_connection(stream.node, error)
        elif is_leaving:
            # The calls and watches of a failed holder start over.
            for space in [space for space, holder in self._holders.items() if holder is stream]:
                self._forget_holder(space)
            for call in stream.withdraw(error):
                call.is_forwarded = False
                self.main.submit(call)
            for subscription in [each for each in self._subscriptions if each in stream.subscribers]:
                subscription.move_to(self.main)
        self._forward()

    # Shutdown

    @property
    def _is_closing(self) -> bool:
        return self._close_timer is not None or self.is_closed

    def close(self, timeout_ms: int) -> None:
        """Rejects new calls, ends the watches, waits up to `timeout_ms` for pending calls, and fails the rest."""
        if self._is_closing:
            return
        self._close_timer = self.loop.call_later(timeout_ms / 1000, self._resume_lifetime)
        for subscription in list(self._subscriptions):
            subscription.end(None)
        self.progressed()

    def progressed(self) -> None:
        if self._close_timer is None or self.is_closed or self._rejected:
            return
        if all(stream.requests.is_empty for stream in (self.main, *self._others)):
            self._close_timer.cancel()
            self._close_timer = self.loop.call_soon(self._resume_lifetime)

    def _end(self) -> None:
        self.is_closed = True
        for subscription in list(self._subscriptions):
            subscription.end(error_of("closed", "the event loop of this watch has ended"))
        while self._rejected:
            self._rejected.popleft()[2](None)
        for stream in (self.main, *self._others):
            stream.close()
        self.closed.notify()
