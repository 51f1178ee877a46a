"""The results for which the node has no schema. `_generated_types.py` has the others."""

from collections.abc import Iterator
from typing import Any, Generic, Literal, TypeVar

from ._generated_types import Attribution, ConcurrentValue, Presence
from ._view import Outcome, View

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
    """The state of an entry. Truth, `==`, `in`, `len`, `[]` and iteration are those of its `value`."""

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

    def __bool__(self) -> bool:
        return bool(self.value)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, View) and "exists" in other._fields:
            other = other._fields["value"]
        return bool(self._fields["value"] == other)

    def __contains__(self, item: object) -> bool:
        return item in self._fields["value"]

    def __len__(self) -> int:
        return len(self._fields["value"])

    def __getitem__(self, at: str | int | slice) -> Any:
        return self._fields["value"][at]

    def __iter__(self) -> Iterator[Any]:
        # `dict(read)` would take the name of each field for a pair.
        if isinstance(self.value, dict):
            raise TypeError("a read of fields is not iterable: use its value")
        items: Iterator[Any] = iter(self._fields["value"])
        return items


class ClaimState(Outcome):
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


class Undone(Outcome):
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


class PresenceSnapshot(Outcome):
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
