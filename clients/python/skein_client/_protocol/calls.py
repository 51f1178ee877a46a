"""What a caller hands to a session. A call is encoded at once, so later changes to its arguments have no effect."""

import re
from collections.abc import Callable, Generator, Mapping
from contextlib import contextmanager
from typing import Any, Literal

from .._errors import SkeinError, error_of
from .._generated import REQUEST_BYTES, REQUEST_PARTS, WRITES_WITH_DEADLINE, Repetition, repetition_of
from .._values import dumps

_MAX_CALL_BYTES = REQUEST_BYTES - 4096
"""Leaves room in the frame for the fields that depend on the connection."""

Kind = Repetition | Literal["connection"]
"""What happens to a request if its connection is lost. One of the kind `connection`, such as `watch`, is discarded."""


class Call:
    """A request, or one row of a group of writes, with its outcome."""

    head: bytes | None = None
    """Set for a row: the space and the settings, which adjacent rows must share to be sent as one group."""
    wake: Callable[[], object] | None = None
    """Called once, on the session's loop, when the outcome is known."""
    undo: Callable[[Any], Call | None] | None = None
    """Receives the response to a cancelled call, and returns a call that gives back what it has acquired."""
    retry: bytes | None = None
    """The field `retry` of a commit. It is sent only to a node that accepts it."""
    defined_in: int | None = None
    """The generation of the space beyond which this write would escape the definition of its handle."""
    response: Any = None
    error: SkeinError | None = None
    is_done = False
    is_cancelled = False
    is_wait = False
    """Whether the node may hold the request for long, because it has a `waitMs`."""
    is_forwarded = False
    """Whether a node has rejected the call with `not_held`. It is not forwarded a second time."""
    queued_ms = 0
    """When the call was queued, by the clock of its stream."""

    def __init__(self, operation: str, kind: Kind, text: bytes, space: str | None) -> None:
        self.operation = operation
        self.kind: Kind = kind
        self.text = text
        self.space = space
        self.has_deadline = kind == "numbered" and operation in WRITES_WITH_DEADLINE
        self.sees_own_writes = False

    def settle(self, response: Any, error: SkeinError | None = None) -> None:
        if self.is_done:
            return
        self.response, self.error, self.is_done = response, error, True
        if self.wake is not None:
            self.wake()

    def result(self) -> Any:
        if self.error is not None:
            # Calls may share a failure, but not its traceback.
            raise error_of(self.error.code, self.error.message, self.error.details)
        return self.response


def call_of(operation: str, arguments: Mapping[str, Any], kind: Kind | None = None) -> Call:
    """Raises `invalid_argument` or `too_large` for arguments that cannot be sent."""
    kind = kind or repetition_of(operation, arguments)
    if kind == "numbered" and "idempotencyKey" in arguments:
        kind = "same-node"
    fields = {"do": operation, **arguments}
    retry = fields.pop("retry", None) if operation in WRITES_WITH_DEADLINE else None
    text = dumps(fields)[1:-1]
    # The node would close the connection each time that such a request was sent.
    if len(text) > _MAX_CALL_BYTES or (len(text) > REQUEST_PARTS and _count_parts(text) > REQUEST_PARTS):
        raise error_of(
            "too_large",
            f"a request must have at most {_MAX_CALL_BYTES} bytes and {REQUEST_PARTS} fields and items, and this one "
            f"has {len(text)} bytes: split it into several calls",
        )
    call = Call(operation, kind, text, arguments.get("space"))
    # It only saves work, so it must not make a request too large.
    call.retry = dumps(retry) if retry and len(text) < REQUEST_PARTS // 2 else None
    call.is_wait = bool(arguments.get("waitMs"))
    # A deletion removes only what its node has.
    call.sees_own_writes = (kind == "read" and not arguments.get("local")) or operation == "delete"
    return call


def row_of(space: str, head: bytes, row: bytes) -> Call:
    """Returns a write to one entry that may share a request with others."""
    call = Call("ops", "numbered", row, space)
    call.head = head
    return call


def _count_parts(text: bytes) -> int:
    structure = re.sub(rb'"[^"\\]*(?:\\.[^"\\]*)*"', b"", text)
    return 16 + sum(map(structure.count, (b",", b"[", b"{")))


class Signal:
    """Wakes the threads and coroutines that wait for a condition. Any thread may use it."""

    def __init__(self) -> None:
        self.listeners: set[Callable[[], object]] = set()

    def notify(self) -> None:
        for listener in self.listeners.copy():
            listener()


class Stop(Signal):
    """Ends `tasks.work`. `set` may be called from any thread."""

    _is_set = False

    def set(self) -> None:
        self._is_set = True
        self.notify()

    def is_set(self) -> bool:
        return self._is_set

    @contextmanager
    def calling(self, listener: Callable[[], object]) -> Generator[None]:
        """Calls the listener if this is set before the block ends."""
        self.listeners.add(listener)
        try:
            if self._is_set:
                listener()
            yield
        finally:
            self.listeners.discard(listener)
