"""
Snapshots of a thread's state, each derived from its parent. Unchanged values are not stored again, and for a text that
grew only the tail is stored. `docs/internals/conversations.md` describes the entries.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from itertools import groupby, islice
from os.path import commonprefix
from typing import TYPE_CHECKING, Any, NamedTuple

from .group_commit import GroupCommit
from .http import JSON, SkeinError, omit_none
from .texts import (
    PIECES_PER_TRANSACTION,
    UNUSED,
    StoredText,
    Texts,
    delete_all,
    delete_keys,
    json_of,
    path_of,
    read_text,
)

if TYPE_CHECKING:
    from .client import Space

Serialized = Sequence[str]
"""The type of a value, and its text."""

REPEATED_CHARACTERS = 4_000
"""Longer values are stored once, and later snapshots refer to them. Untuned."""
MAX_CACHED_THREADS = 100
"""Maximum threads whose last snapshot is cached as the base of the next one. Untuned."""
BARRIER_MS = 2_000
"""How long pruning waits for members that appear alive. It does not wait for unreachable ones. Untuned."""
MAX_ATTEMPTS = 3
"""Maximum attempts to store a snapshot while its thread keeps being deleted. Untuned."""

_inverse = str.maketrans("0123456789abcdef", "fedcba9876543210")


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


class Result(NamedTuple):
    """A write that a task made between one snapshot and the next."""

    path: str
    task: str
    number: int
    """Ordinary results are numbered from 0. Each kind of special result has its own negative number."""
    name: str
    value: Serialized


class Snapshots:
    """The snapshots in a space. Thread-safe."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._groups: dict[int, GroupCommit] = {}
        self._last: dict[tuple[str, str], Snapshot] = {}
        self._reached: dict[tuple[str, str], tuple[str, bool]] = {}
        """
        For each thread and namespace, the newest snapshot for which the graph has reported results, and whether all of
        them are ordinary. A special result, such as an interrupt or an error, can end the run.
        """

    @property
    def _group(self) -> GroupCommit:
        # One per process: a forked child would wait for a lock held by a thread that it does not have.
        return self._groups.setdefault(os.getpid(), GroupCommit(self._space))

    def put(
        self,
        ref: CheckpointRef,
        parent: str | None,
        state: Mapping[str, JSON],
        values: Mapping[str, Callable[[], Serialized]],
        changed: Container[str],
        is_followed: bool = False,
    ) -> None:
        """
        Stores the values that have `changed` since the parent, and refers to the others. `is_followed` declares that
        another snapshot is certain to follow, so this one does not wait for the disk.
        """
        before = self._last.get(ref[:2])
        if parent is not None and (before is None or before.ref.id != parent):
            entry = self._space.get(ref._replace(id=parent).key)
            before = None if entry is None else self._read(entry["value"])
        for attempt in range(1, MAX_ATTEMPTS + 1):
            try:
                return self._put(ref, parent, before if parent else None, (state, values, changed, is_followed))
            except SkeinError as error:
                if error.code != "version_mismatch" or attempt == MAX_ATTEMPTS:
                    raise
                before = None  # The pieces that this snapshot refers to were deleted.

    def _put(self, ref: CheckpointRef, parent: str | None, before: Snapshot | None, content: tuple[Any, ...]) -> None:
        state, values, changed, is_followed = content
        base = before and before.row.get("base")
        earlier = before.values if before and base else {}
        texts = Texts(self._group, _parts(ref), _pieces(*(text for _, text in earlier.values())))
        stored: dict[str, tuple[str, StoredText]] = {}
        for name, serialize in values.items():
            if name in earlier and name not in changed:
                stored[name] = earlier[name]
            else:
                kind, text = serialize()
                stored[name] = (kind, texts.add(text, REPEATED_CHARACTERS))
        stored_state = texts.add(json_of({**state, "values": list(stored.items())}))
        row = omit_none(**ref._asdict(), parent=parent, base=base or ref.id, state=stored_state)
        # The marker entry exists until the thread is deleted. Another host may also have pruned the parent.
        mark = f"{_parts(ref)}~{row['base']}"
        required = [mark, before.ref.key] if before and base else []
        creation = [] if required else [{"key": mark, "type": "list", "op": "insert", "at": 0, "values": [ref.id]}]
        # If the graph has already advanced, a later snapshot follows, and persisting that one persists this one too.
        reached = self._reached.get(ref[:2], ("", False))
        is_followed = (is_followed and ref.id != reached[0]) or (ref.id, False) < reached
        texts.write([_set(ref.key, row)], first=creation, required=required, is_followed=is_followed)
        pieces = _pieces(stored_state, *(text for _, text in stored.values()))
        self._cache(Snapshot(ref, parent, row, state, stored, pieces))

    def _cache(self, snapshot: Snapshot) -> None:
        self._last.pop(snapshot.ref[:2], None)
        self._last[snapshot.ref[:2]] = snapshot
        _drop_oldest(self._last)

    def get(self, thread: str, namespace: str = "", id: str | None = None) -> Snapshot | None:
        """Returns the newest snapshot, or the one with this id."""
        if id is None:
            return next(self.list(thread, namespace, page_size=1), None)
        entry = self._space.get(CheckpointRef(thread, namespace, id).key)
        return None if entry is None else self._snapshot(entry["value"])

    def list(self, *names: str, page_size: int | None = None) -> Iterator[Snapshot]:
        """Yields the snapshots of a thread, of one of its namespaces, or of all threads; newest first per namespace."""
        for entry in self._space.list(f"checkpoints/{path_of(*names)}", page_size=page_size):
            snapshot = self._snapshot(entry["value"])
            if snapshot is not None:
                yield snapshot

    def _snapshot(self, row: Mapping[str, Any]) -> Snapshot | None:
        """Returns None if the snapshot was deleted while it was read."""
        snapshot = self._read(row)
        if snapshot is None:
            self.check_deleted(row)
        return snapshot

    def check_deleted(self, row: Mapping[str, Any]) -> None:
        """Call this if pieces of a snapshot are missing. Fails with `checkpoint_incomplete` if it still exists."""
        ref = CheckpointRef(row["thread"], row["namespace"], row["id"])
        if self._space.get(ref.key) is not None:
            detail = f"checkpoint {ref.id} of thread {ref.thread} refers to pieces that were deleted"
            details = omit_none(**ref._asdict(), parent=row.get("parent"))
            raise SkeinError(410, {"code": "checkpoint_incomplete", "detail": detail, "details": details})

    def _read(self, row: Mapping[str, Any]) -> Snapshot | None:
        """Returns None if pieces of the state are missing."""
        ref = CheckpointRef(row["thread"], row["namespace"], row["id"])
        try:
            state = json.loads(read_text(self._space, _parts(ref), row["state"]))
        except SkeinError as error:
            if error.code != "not_found":
                raise
            return None
        values = dict(state.pop("values"))
        pieces = _pieces(row["state"], *(text for _, text in values.values()))
        return Snapshot(ref, row.get("parent"), row, state, values, pieces)

    def load(self, snapshot: Snapshot) -> dict[str, Serialized]:
        """Reads the values. Fails with `not_found` if pieces are missing: see `check_deleted`."""
        self._cache(snapshot)
        parts = _parts(snapshot.ref)
        return {name: (kind, read_text(self._space, parts, text)) for name, (kind, text) in snapshot.values.items()}

    def heads(self, thread: str, namespace: str = "") -> Sequence[Snapshot]:
        """
        Returns the last snapshot of each branch, newest first. More than one means that the thread was forked, either
        deliberately or by two agents that continued it concurrently.
        """
        found = list(self.list(thread, namespace))
        parents = {snapshot.parent for snapshot in found}
        return [snapshot for snapshot in found if snapshot.ref.id not in parents]

    def add_results(
        self, ref: CheckpointRef, task: str, path: str, results: Sequence[tuple[int, str, Serialized]]
    ) -> None:
        """Stores a task's results. For ordinary results the first write wins, and for special ones the last."""
        special = [[result] for result in results if result[0] < 0]
        before = self._reached.pop(ref[:2], ("", True))
        is_ordinary = not special and (before[1] or before[0] != ref.id)
        self._reached[ref[:2]] = before if before[0] > ref.id else (ref.id, is_ordinary)
        _drop_oldest(self._reached)
        prefix = f"writes/{path_of(*ref, task)}"
        end = 0
        while True:
            # All ordinary results are one entry, so that a reader never sees half of them.
            ordinary = [result for result in results if result[0] >= end]
            texts = Texts(self._group, _parts(ref))
            operations = []
            based_on = {}
            for group in [*special, ordinary] if ordinary else special:
                first = min(group[0][0], end)
                text = json_of([[index, name, *value] for index, name, value in group])
                end_of_group = max(0, group[-1][0] + 1)
                row = {"task": task, "path": path, "end": end_of_group, "writes": texts.add(text)}
                operations.append(_set(f"{prefix}{first}", row))
                if first >= 0:
                    based_on[f"{prefix}{first}"] = ""
            try:
                # The next snapshot waits for the disk. If ordinary results are lost before then, the task reruns.
                return texts.write(operations, based_on=based_on, wait=None if special else "none")
            except SkeinError as error:
                if error.code != "version_mismatch":
                    raise
            end = max(entry["value"]["end"] for entry in self._space.list(prefix))

    def with_results(self, snapshots: Iterable[Snapshot], batch_size: int) -> Iterator[tuple[Snapshot, Sequence[Any]]]:
        """Yields each snapshot with the rows of its results, which are read in batches of `batch_size` snapshots."""
        for _, group in groupby(snapshots, key=lambda snapshot: snapshot.ref[:2]):
            while batch := list(islice(group, batch_size)):
                rows: dict[str, list[Any]] = {f"writes/{path_of(*snapshot.ref)}": [] for snapshot in batch}
                # Ids start with a timestamp, so the common prefix of neighbours matches few other snapshots.
                for entry in self._space.list(commonprefix(list(rows))):
                    rows.get(entry["key"].rsplit("/", 2)[0] + "/", []).append(entry["value"])
                yield from zip(batch, rows.values(), strict=True)

    def results(self, ref: CheckpointRef, rows: Iterable[Any] | None = None) -> Sequence[Result]:
        """Returns the results in the order in which their tasks were planned."""
        found = []
        if rows is None:
            rows = (entry["value"] for entry in self._space.list(f"writes/{path_of(*ref)}"))
        for row in rows:
            for index, name, *value in json.loads(read_text(self._space, _parts(ref), row["writes"])):
                found.append(Result(row["path"], row["task"], index, name, value))
        return sorted(found)

    def prune(self, thread: str, keep: int, rebuilt: Callable[[Snapshot], Iterable[str]] = lambda _: ()) -> None:
        """
        Deletes all but the last `keep` snapshots of each namespace, and the data that only the deleted ones need.
        `rebuilt` names the values of a snapshot that the graph rebuilds from its ancestors, which are retained back to
        one that has the full value.

        A host that has not seen this pruning may continue from a deleted snapshot and refer to its pieces. Pieces are
        therefore only marked, and a later pruning deletes them once no such host can remain.
        """
        parts = f"parts/{path_of(thread)}"
        # Read the marks first: a mark that changes from here on protects its piece.
        marks = list(self._space.list(parts + UNUSED))
        found, results = self._thread(thread)
        by_ref = {snapshot.ref: snapshot for snapshot in found}
        main = [snapshot.ref.id for snapshot in found if snapshot.ref.namespace == ""][:keep]
        kept: set[CheckpointRef] = set()
        for namespace, group in groupby(found, key=lambda snapshot: snapshot.ref.namespace):
            for snapshot in islice(group, keep):
                # A namespace with a colon belongs to one step of the main namespace. Skip it if that step is old.
                if ":" in namespace and main and snapshot.ref.id < main[-1]:
                    continue
                kept.add(snapshot.ref)
                missing = set(rebuilt(snapshot) if snapshot.state else ())
                earlier: Snapshot | None = snapshot
                while earlier is not None and (missing := missing - earlier.values.keys()):
                    earlier = by_ref.get(earlier.ref._replace(id=earlier.parent or ""))
                    kept.update([] if earlier is None else [earlier.ref])
        dropped = [snapshot for snapshot in found if snapshot.ref not in kept]
        paths = tuple(f"writes/{path_of(*snapshot.ref)}" for snapshot in dropped)
        references = {**{snapshot.ref.key: snapshot.pieces for snapshot in found}, **results}
        keys = [*(snapshot.ref.key for snapshot in dropped), *(key for key in results if key.startswith(paths))]
        unused: set[str] = set().union(*(references[key] for key in keys))
        unused = unused.difference(*(references[key] for key in references.keys() - keys))
        for batch in _batches(unused):
            self._space.transact(
                [{"key": parts + UNUSED + piece, "type": "counter", "op": "incr", "by": 1} for piece in batch]
            )
        delete_keys(self._space, keys)
        protected = unused.union(*references.values())
        marked = {mark["key"].removeprefix(parts + UNUSED): mark for mark in marks}
        self._sweep(thread, {piece: mark["version"] for piece, mark in marked.items() if piece not in protected})

    def _sweep(self, thread: str, due: Mapping[str, str]) -> None:
        """Deletes marked pieces that no snapshot refers to. `due` has the version of each mark."""
        if not due or not self._space._barrier(BARRIER_MS):
            return
        # No host can start to refer to these pieces without writing them again, and all earlier references are here.
        found, results = self._thread(thread)
        parts = f"parts/{path_of(thread)}"
        for batch in _batches(set(due).difference(*(snapshot.pieces for snapshot in found), *results.values())):
            marks = {parts + UNUSED + piece: due[piece] for piece in batch}
            keys = [*marks, *(parts + piece for piece in batch)]
            try:
                self._space.transact([{"key": key, "op": "delete"} for key in keys], based_on=marks)
            except SkeinError as error:
                # A piece was written or marked again. The next pruning deletes the others.
                if error.code != "version_mismatch":
                    raise

    def _thread(self, thread: str) -> tuple[Sequence[Snapshot], Mapping[str, frozenset[str]]]:
        """Returns all snapshots, incomplete ones without state, and the pieces of each entry with results."""
        found = []
        for entry in self._space.list(f"checkpoints/{path_of(thread)}"):
            row = entry["value"]
            ref = CheckpointRef(thread, row["namespace"], row["id"])
            found.append(self._read(row) or Snapshot(ref, row.get("parent"), row, {}, {}, _pieces(row["state"])))
        rows = self._space.list(f"writes/{path_of(thread)}")
        return found, {entry["key"]: _pieces(entry["value"]["writes"]) for entry in rows}

    def delete(self, thread: str) -> None:
        for key in [key for key in self._last if key[0] == thread]:
            self._last.pop(key, None)
        delete_all(self._space, *(f"{kind}/{path_of(thread)}" for kind in ("checkpoints", "writes", "parts")))


def _batches(pieces: Iterable[str]) -> Iterator[Sequence[str]]:
    remaining = iter(pieces)
    while batch := list(islice(remaining, PIECES_PER_TRANSACTION)):
        yield batch


def _drop_oldest(threads: dict[Any, Any]) -> None:
    if len(threads) > MAX_CACHED_THREADS:
        threads.pop(list(threads)[0], None)  # noqa: RUF015 - one step, whatever other threads do


def _parts(ref: CheckpointRef) -> str:
    return f"parts/{path_of(ref.thread)}"


def _pieces(*texts: StoredText) -> frozenset[str]:
    return frozenset(digest for text in texts if not isinstance(text, str) for digest in text)


def _set(key: str, value: JSON) -> dict[str, JSON]:
    return {"key": key, "type": "register", "op": "set", "value": value}
