"""The results for which the node has no schema. `_generated_types.py` has the others."""

from typing import Any, Generic, Literal, TypeVar

from ._generated_types import Attribution, ConcurrentValue, Presence
from ._view import View

__all__ = [
    "ClaimState",
    "ConflictGap",
    "Held",
    "LiveLeave",
    "LiveReady",
    "LiveReset",
    "PresenceEvent",
    "PresenceLeave",
    "PresenceSnapshot",
    "PresenceUpdate",
    "Read",
    "Reserved",
    "Undone",
]

T = TypeVar("T")


class Read(View, Generic[T]):
    """The state of an entry."""

    key: str
    value: T
    exists: bool
    """False if the entry does not exist. `value` is then the empty value of its type."""
    concurrent: list[ConcurrentValue]
    """Concurrent writes that `value` does not show, the most recent first."""
    conflicts: list[str] | None
    """The ids of the open conflicts that involve the entry."""
    by: Attribution | None
    """The last writer."""
    version: str
    """Pass it as `based_on` to a write that depends on this read. Empty if the entry does not exist."""


class ClaimState(View):
    holder: str | None
    fence: int
    until: int


class Held(View):
    holder: str
    fence: int
    """The fencing token, which increases with each new holder."""
    until: int


class Reserved(View):
    id: str


class Undone(View):
    edits: int


class LiveLeave(View):
    """The record no longer matches, was deleted or has expired."""

    kind: Literal["leave"]
    key: str
    token: str


class LiveReady(View):
    """The reader has the whole result."""

    kind: Literal["ready"]
    missing_fields: list[str] | None
    token: str


class LiveReset(View):
    """The query starts over. The reader must discard its rows."""

    kind: Literal["reset"]
    token: str


class ConflictGap(View):
    """Events were lost: list the conflicts again."""

    change: Literal["gap"]


class PresenceSnapshot(View):
    kind: Literal["snapshot"]
    present: list[Presence]


class PresenceUpdate(View):
    kind: Literal["update"]
    agent: str
    node: str
    value: Any


class PresenceLeave(View):
    kind: Literal["leave"]
    agent: str
    node: str


PresenceEvent = PresenceSnapshot | PresenceUpdate | PresenceLeave
