"""
The data types with which the framework adapters store an agent's conversation. A conversation has one of two forms:

- A log of messages (`_async/log.py`), which is read as one `LogBatch` for each append.
- A chain of snapshots of the agent's state, such as LangGraph's checkpoints (`_async/snapshots.py`). A `CheckpointRef`
  identifies a `Snapshot`, and each `Result` is a write that leads to the next one.

The types are defined here because `_sync` is generated from `_async`, and both must use the same classes.
`docs/internals/conversations.md` describes the stored entries.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from ._texts import StoredText, path_of
from .types import PurgeResult

Serialized = Sequence[str]
"""The type of a value, and its text."""

_inverse = str.maketrans("0123456789abcdef", "fedcba9876543210")


class LogBatch(NamedTuple):
    """The items written by one call of `append`."""

    items: list[Any]
    agent: str | None
    at_ms: int
    name: str
    after: str | None
    """The last entry that its writer had seen."""
    version: str


class CheckpointRef(NamedTuple):
    thread: str
    namespace: str
    id: str

    @property
    def key(self) -> str:
        """Ids start with a timestamp. They are inverted so that an ascending listing returns the newest first."""
        return f"checkpoints/{path_of(self.thread, self.namespace, self.id.translate(_inverse))}"[:-1]


class Snapshot(NamedTuple):
    ref: CheckpointRef
    parent: str | None
    row: Mapping[str, Any]
    """The stored entry. Its `base` is the first snapshot of the chain that shares pieces."""
    state: Mapping[str, Any]
    """Everything that was stored besides the values."""
    values: Mapping[str, tuple[str, StoredText]]
    """The type of each value and its text. `Snapshots.load` reads them."""
    pieces: frozenset[str]


@dataclass
class Step:
    """What a writer knows of a snapshot that it has read, or for which it has been given results."""

    has_successor: bool | None = None
    """Whether its results are all ordinary. A special result, such as an interrupt or an error, can end the run."""
    has_child: bool = False
    """Its successor has been sent, and can carry no further results."""
    is_shared: bool = False
    """The snapshot has been read, so runs on several hosts may be going on from it."""
    is_time_travel: bool = False
    """The caller has asked for the snapshot by its id, although the thread was elsewhere."""
    head_id: str | None = None
    """The id in the head that a successor replaces, if that is not the snapshot's own."""
    lines: Sequence[str] = ()
    """An excerpt of the snapshot's messages."""
    added_lines: Sequence[str] = ()
    """An excerpt of the messages in its results."""


class Result(NamedTuple):
    """A write that a task made between one snapshot and the next."""

    path: str
    task: str
    number: int
    """Ordinary results are numbered from 0. Each kind of special result has its own negative number."""
    name: str
    value: Serialized


class ConversationPurge(PurgeResult):
    spared_tasks: list[str]
    """
    The ids of tasks that the conversation names, and that are not erased: they do not name the conversation in turn, or
    are effects, or the caller may not read them.
    """
