"""
The requests of a stream that have no response yet, in the order in which they were made. They are kept across
connections, and resent in that order. This module has no I/O and no clock.
"""

from collections import deque
from collections.abc import Callable, Iterable

from .._generated import CLIENT_FRAME_CHARACTERS, SESSION_RESPONSES, STREAM_REQUESTS
from .calls import Call, Kind

_MAX_GROUP_WRITES = 64
_MAX_GROUP_BYTES = 65_536
"""A group amortizes the cost of a request, and the node starts on it while the next is encoded."""
_MAX_WAITS = STREAM_REQUESTS - 24
"""The remaining requests of a connection are kept for heartbeats, and for the writes that would end the waits."""


class Request:
    """One call, or a group of writes with consecutive numbers."""

    was_sent = False
    """Whether the node may have executed the request, over this connection or an earlier one."""
    is_repeated = False
    """Whether an earlier attempt may have been executed, so that a rejection does not prove that nothing changed."""
    own_writes = ""
    """The version of the client's own writes that the latest attempt waits for."""
    first_sent_at = 0.0
    sent_at = 0.0
    deadline = 0.0
    extra_s = 0.0
    """How much more time than usual the write is given, because earlier attempts were late."""

    def __init__(self, id: int, calls: list[Call], number: int | None) -> None:
        self.id = id
        self.calls = calls
        self.first = first = calls[0]
        self.kind: Kind = first.kind
        self.number = number
        rows = b",".join([call.text for call in calls])
        fields = rows if first.head is None else b'"do":"ops",%b,"rows":[%b]' % (first.head, rows)
        self.text = b'"id":%d,%b%b' % (id, b"" if number is None else b'"once":%d,' % number, fields)

    @property
    def is_bound_to_node(self) -> bool:
        """Whether the request may have changed something that no other node must change again."""
        return self.was_sent and self.kind in ("numbered", "same-node", "never")


class Requests:
    def __init__(self) -> None:
        self.in_flight: dict[int, Request] = {}
        """The requests that were sent over this connection, and await a response."""
        self._all: dict[int, Request] = {}
        self._controls: deque[Request] = deque()
        """These go first, so that a watch sees the writes that were made after it."""
        self._unsent: deque[Request] = deque()
        self._calls: deque[Call] = deque()
        """These get their ids and numbers when they are sent, so that cancelling one leaves no trace."""
        self._waits: set[int] = set()
        """The ids of the requests that wait at the node, such as for a task."""
        self._excess_waits: deque[Call] = deque()
        """Later calls overtake these."""
        self._unconfirmed: dict[int, None] = {}
        """The numbers of the writes that may be resent, in ascending order."""
        self._last_id = 0
        self._last_number = 0

    @property
    def is_empty(self) -> bool:
        has_calls = self._calls or self._excess_waits
        return not has_calls and all(request.kind == "connection" for request in self._all.values())

    @property
    def has_unsent(self) -> bool:
        return bool(self._calls or self._excess_waits or self._unsent or self._controls)

    @property
    def confirmed(self) -> int:
        """The number up to which no write will be resent."""
        return next(iter(self._unconfirmed), self._last_number + 1) - 1

    def has_space(self, space: str) -> bool:
        """Whether a call for this space is pending."""
        firsts = (request.first for request in self._all.values())
        return any(call.space == space for call in (*firsts, *self._calls))

    def next_id(self) -> int:
        self._last_id += 1
        return self._last_id

    def add(self, call: Call) -> None:
        self._calls.append(call)

    def add_control(self, call: Call) -> int:
        self._controls.append(self._register([call]))
        return self._last_id

    def frame(self, text_of: Callable[[Request], bytes]) -> list[bytes]:
        """Takes the messages of the next frame. `text_of` adds to a request what depends on the connection."""
        messages: list[bytes] = []
        size = 0
        while self._controls or (len(self.in_flight) < STREAM_REQUESTS and (self._unsent or self._prepare_next())):
            queue = self._controls or self._unsent
            size += len(queue[0].text)
            if messages and size > CLIENT_FRAME_CHARACTERS // 2:
                break
            request = queue.popleft()
            if all(call.is_cancelled for call in request.calls):
                self.remove(request)
                continue
            messages.append(text_of(request))
            request.was_sent = True
            self.in_flight[request.id] = request
        return messages

    def _prepare_next(self) -> bool:
        """
        Makes a request of the next call, and of the rows that can join it. Returns False if there is none to send.
        """
        waiting, excess = self._calls, self._excess_waits
        may_wait = len(self._waits) < _MAX_WAITS
        while waiting or (may_wait and excess):
            if may_wait and excess:
                waiting.appendleft(excess.popleft())
            if waiting[0].is_cancelled:
                waiting.popleft()
            elif waiting[0].is_wait and not may_wait:
                excess.append(waiting.popleft())
            else:
                break
        # The node keeps the response to each write until it is confirmed, up to a limit.
        if not waiting or self._last_number - self.confirmed >= SESSION_RESPONSES // 2:
            return False
        calls = [waiting.popleft()]
        head, defined_in, size = calls[0].head, calls[0].defined_in, len(calls[0].text)
        while head is not None and waiting and waiting[0].head == head and waiting[0].defined_in == defined_in:
            size += len(waiting[0].text)
            if len(calls) == _MAX_GROUP_WRITES or size > _MAX_GROUP_BYTES:
                break
            if not (call := waiting.popleft()).is_cancelled:
                calls.append(call)
        self._unsent.append(self._register(calls))
        return True

    def _register(self, calls: list[Call]) -> Request:
        number = None
        if calls[0].kind == "numbered":
            number = self._last_number + 1
            self._last_number += len(calls)
            self._unconfirmed[number] = None
        request = Request(self.next_id(), calls, number)
        self._all[request.id] = request
        if request.first.is_wait:
            self._waits.add(request.id)
        return request

    def remove(self, request: Request) -> None:
        self._all.pop(request.id, None)
        self._waits.discard(request.id)
        self.in_flight.pop(request.id, None)
        if request.number is not None:
            self._unconfirmed.pop(request.number, None)

    def requeue(self, requests: Iterable[Request]) -> None:
        """Queues requests again that the node has not executed in their latest attempt."""
        for request in list(requests):
            self.in_flight.pop(request.id, None)
            request.was_sent = request.is_repeated
        unsent = [request for request in self._all.values() if request.id not in self.in_flight]
        self._controls = deque(request for request in unsent if request.kind == "connection")
        self._unsent = deque(request for request in unsent if request.kind != "connection")

    def lose_connection(self) -> None:
        for request in self.in_flight.values():
            request.is_repeated = True
        self.requeue(self.in_flight.values())
        self.take(lambda request: request.kind == "connection")

    def take(self, matches: Callable[[Request], bool]) -> list[Request]:
        """Removes the requests that match."""
        taken = [request for request in self._all.values() if matches(request)]
        for request in taken:
            self.remove(request)
        self.requeue(())
        return taken

    def take_calls(self, queued_before_ms: float = float("inf")) -> list[Call]:
        """Removes calls that have not become requests yet."""
        taken: list[Call] = []
        for calls in (self._excess_waits, self._calls):
            while calls and calls[0].queued_ms < queued_before_ms:
                taken.append(calls.popleft())
        return taken
