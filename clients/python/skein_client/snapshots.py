"""
States of threads, each of which follows from its parent. Values that have not changed are not stored again, and of a
text that grew only the end is stored. `docs/internals/conversations.md` describes the entries.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from itertools import chain, groupby, islice, repeat
from os.path import commonprefix
from typing import TYPE_CHECKING, Any, NamedTuple

from .group_commit import GroupCommit
from .http import JSON, SkeinError, given
from .texts import (
    MISSING,
    PIECES_AT_ONCE,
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
"""Longer values are not repeated in later snapshots, which refer to them. A guess."""
REMEMBERED_THREADS = 100
"""Threads whose last snapshot is remembered, because the next one is based on it. A guess."""
BARRIER_MS = 2_000
"""How long a pruning waits for members that seem alive. It does not wait for absent ones. Untuned."""
MOST_TRIES = 3
"""Of a snapshot whose thread is deleted again and again meanwhile. A guess."""

_inverse = str.maketrans("0123456789abcdef", "fedcba9876543210")


class Place(NamedTuple):
    thread: str
    namespace: str
    id: str

    @property
    def key(self) -> str:
        """Ids begin with the time. Entries are listed in ascending order, and the newest one must come first."""
        return f"checkpoints/{path_of(self.thread, self.namespace, self.id.translate(_inverse))}"[:-1]


class Snapshot(NamedTuple):
    place: Place
    parent: str | None
    row: Mapping[str, Any]
    """The entry. Its `base` is the snapshot with which the shared pieces begin."""
    state: Mapping[str, Any]
    """What was stored beside the values."""
    values: Mapping[str, tuple[str, StoredText]]
    """The type of each value and its text. `Snapshots.load` reads them."""
    pieces: frozenset[str]


class Result(NamedTuple):
    """Something that a task has written after a snapshot, and before the next one."""

    path: str
    task: str
    number: int
    """Ordinary results are numbered from 0. Special ones have a negative number for each kind."""
    name: str
    value: Serialized


class Snapshots:
    """The snapshots in a space. Several threads may use it."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._groups: dict[int, GroupCommit] = {}
        self._last: dict[tuple[str, str], Snapshot] = {}
        self._reached: dict[tuple[str, str], tuple[str, bool]] = {}
        """
        The newest snapshot of each thread and namespace for which a program had results, and whether all are ordinary.
        A special one, such as a question or an error, can end the run.
        """

    @property
    def _group(self) -> GroupCommit:
        # A process that was forked would wait for a thread that it does not have.
        return self._groups.setdefault(os.getpid(), GroupCommit(self._space))

    def put(
        self,
        place: Place,
        parent: str | None,
        state: Mapping[str, JSON],
        values: Mapping[str, Callable[[], Serialized]],
        changed: Container[str],
        is_followed: bool = False,
    ) -> None:
        """
        Stores the values that have `changed` since the parent, and refers to the others. If another snapshot follows in
        any case, this one does not wait for the disk.
        """
        before = self._last.get(place[:2])
        if parent is not None and (before is None or before.place.id != parent):
            entry = self._space.get(place._replace(id=parent).key)
            before = None if entry is None else self._read(entry["value"])
        for tries in range(1, MOST_TRIES + 1):
            try:
                return self._put(place, parent, before if parent else None, (state, values, changed, is_followed))
            except SkeinError as refusal:
                if refusal.code != "version_mismatch" or tries == MOST_TRIES:
                    raise
                before = None  # Somebody deleted the pieces that this snapshot refers to.

    def _put(self, place: Place, parent: str | None, before: Snapshot | None, content: tuple[Any, ...]) -> None:
        state, values, changed, is_followed = content
        base = before and before.row.get("base")
        earlier = before.values if before and base else {}
        texts = Texts(self._group, _parts(place), _pieces(*(text for _, text in earlier.values())))
        stored: dict[str, tuple[str, StoredText]] = {}
        for name, serialize in values.items():
            if name in earlier and name not in changed:
                stored[name] = earlier[name]
            else:
                kind, text = serialize()
                stored[name] = (kind, texts.add(text, REPEATED_CHARACTERS))
        whole = texts.add(json_of({**state, "values": list(stored.items())}))
        row = given(**place._asdict(), parent=parent, base=base or place.id, state=whole)
        # This entry is there as long as nobody deletes the thread. Inserting nothing writes nothing.
        mark = {"key": f"{_parts(place)}~{row['base']}", "type": "list", "op": "insert", "at": 0}
        check = [{**mark, "values": [], "ifMatch": "*"}]
        first = [{**mark, "values": [place.id]}]
        if before and base:
            # Another host may have pruned the thread since. If not, this writes nothing either.
            first = [*check, {**_set(before.place.key, before.row), "ifMatch": "*"}]
        # If the program has gone on, a later snapshot follows. When that one is on the disk, this one is there too.
        reached = self._reached.get(place[:2], ("", False))
        is_followed = (is_followed and place.id != reached[0]) or (place.id, False) < reached
        texts.write([_set(place.key, row)], chain([first], repeat(check)), is_followed=is_followed)
        pieces = _pieces(whole, *(text for _, text in stored.values()))
        self._remember(Snapshot(place, parent, row, state, stored, pieces))

    def _remember(self, snapshot: Snapshot) -> None:
        self._last.pop(snapshot.place[:2], None)
        self._last[snapshot.place[:2]] = snapshot
        _drop_oldest(self._last)

    def get(self, thread: str, namespace: str = "", id: str | None = None) -> Snapshot | None:
        """Returns the newest snapshot, or the one with this id."""
        if id is None:
            return next(self.list(thread, namespace, page_size=1), None)
        entry = self._space.get(Place(thread, namespace, id).key)
        return None if entry is None else self._snapshot(entry["value"])

    def list(self, *names: str, page_size: int | None = None) -> Iterator[Snapshot]:
        """Yields the snapshots of a thread, of a thread and a namespace, or all; in each namespace the newest first."""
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
        place = Place(row["thread"], row["namespace"], row["id"])
        if self._space.get(place.key) is not None:
            detail = f"checkpoint {place.id} of thread {place.thread} refers to pieces that were deleted"
            details = given(**place._asdict(), parent=row.get("parent"))
            raise SkeinError(410, {"code": "checkpoint_incomplete", "detail": detail, "details": details})

    def _read(self, row: Mapping[str, Any]) -> Snapshot | None:
        """Returns None if pieces of the state are missing."""
        place = Place(row["thread"], row["namespace"], row["id"])
        try:
            state = json.loads(read_text(self._space, _parts(place), row["state"]))
        except SkeinError as refusal:
            if refusal.code != "not_found":
                raise
            return None
        values = dict(state.pop("values"))
        pieces = _pieces(row["state"], *(text for _, text in values.values()))
        return Snapshot(place, row.get("parent"), row, state, values, pieces)

    def load(self, snapshot: Snapshot) -> dict[str, Serialized]:
        """Reads the values. Fails with `not_found` if pieces are missing: see `check_deleted`."""
        self._remember(snapshot)
        parts = _parts(snapshot.place)
        return {name: (kind, read_text(self._space, parts, text)) for name, (kind, text) in snapshot.values.items()}

    def heads(self, thread: str, namespace: str = "") -> Sequence[Snapshot]:
        """
        Returns the last snapshot of each branch, the newest first. More than one means that the thread was forked: on
        purpose, or by two agents that continued it at the same time.
        """
        found = list(self.list(thread, namespace))
        parents = {snapshot.parent for snapshot in found}
        return [snapshot for snapshot in found if snapshot.place.id not in parents]

    def add_results(self, place: Place, task: str, path: str, results: Sequence[tuple[int, str, Serialized]]) -> None:
        """Keeps ordinary results of a task as they were written first, and replaces special ones."""
        special = [[result] for result in results if result[0] < 0]
        before = self._reached.pop(place[:2], ("", True))
        is_ordinary = not special and (before[1] or before[0] != place.id)
        self._reached[place[:2]] = before if before[0] > place.id else (place.id, is_ordinary)
        _drop_oldest(self._reached)
        prefix = f"writes/{path_of(*place, task)}"
        end = 0
        while True:
            # All ordinary results are one entry, so that a reader never sees half of them.
            ordinary = [result for result in results if result[0] >= end]
            texts = Texts(self._group, _parts(place))
            operations = []
            for group in [*special, ordinary] if ordinary else special:
                first = min(group[0][0], end)
                text = json_of([[index, name, *value] for index, name, value in group])
                end_of_group = max(0, group[-1][0] + 1)
                row = {"task": task, "path": path, "end": end_of_group, "writes": texts.add(text)}
                operations.append({**_set(f"{prefix}{first}", row), **({"ifMatch": MISSING} if first >= 0 else {})})
            try:
                # The next snapshot waits for the disk. If these are lost before, the task is done again.
                return texts.write(operations, wait=None if special else "none")
            except SkeinError as refusal:
                if refusal.code != "version_mismatch":
                    raise
            end = max(entry["value"]["end"] for entry in self._space.list(prefix))

    def with_results(self, snapshots: Iterable[Snapshot], at_once: int) -> Iterator[tuple[Snapshot, Sequence[Any]]]:
        """Yields each snapshot with the rows of its results, which are read for several at once."""
        for _, group in groupby(snapshots, key=lambda snapshot: snapshot.place[:2]):
            while some := list(islice(group, at_once)):
                rows: dict[str, list[Any]] = {f"writes/{path_of(*snapshot.place)}": [] for snapshot in some}
                # Ids begin with the time, so those of neighbours have a common beginning, and few others have it too.
                for entry in self._space.list(commonprefix(list(rows))):
                    rows.get(entry["key"].rsplit("/", 2)[0] + "/", []).append(entry["value"])
                yield from zip(some, rows.values(), strict=True)

    def results(self, place: Place, rows: Iterable[Any] | None = None) -> Sequence[Result]:
        """Returns the results in the order in which their tasks were planned."""
        found = []
        if rows is None:
            rows = (entry["value"] for entry in self._space.list(f"writes/{path_of(*place)}"))
        for row in rows:
            for index, name, *value in json.loads(read_text(self._space, _parts(place), row["writes"])):
                found.append(Result(row["path"], row["task"], index, name, value))
        return sorted(found)

    def prune(self, thread: str, keep: int, rebuilt: Callable[[Snapshot], Iterable[str]] = lambda _: ()) -> None:
        """
        Deletes all but the last snapshots of each namespace, and what only they needed. `rebuilt` names the values of a
        snapshot that its program rebuilds from earlier ones: those stay too, back to one that has the whole value.
        A host that has not seen this pruning may continue from a deleted snapshot, and refer to its pieces. So they are
        only marked, and a later pruning deletes them once no such host can be left.
        """
        parts = f"parts/{path_of(thread)}"
        # Read the marks first: a mark that changes from here on protects its piece.
        marks = list(self._space.list(f"{parts}~unused"))
        found, results = self._thread(thread)
        by_place = {snapshot.place: snapshot for snapshot in found}
        main = [snapshot.place.id for snapshot in found if snapshot.place.namespace == ""][:keep]
        kept: set[Place] = set()
        for namespace, group in groupby(found, key=lambda snapshot: snapshot.place.namespace):
            for snapshot in islice(group, keep):
                # A namespace with a colon belongs to one step of the main one, which is over.
                if ":" in namespace and main and snapshot.place.id < main[-1]:
                    continue
                kept.add(snapshot.place)
                missing = set(rebuilt(snapshot) if snapshot.state else ())
                earlier: Snapshot | None = snapshot
                while earlier is not None and (missing := missing - earlier.values.keys()):
                    earlier = by_place.get(earlier.place._replace(id=earlier.parent or ""))
                    kept.update([] if earlier is None else [earlier.place])
        dropped = [snapshot for snapshot in found if snapshot.place not in kept]
        paths = tuple(f"writes/{path_of(*snapshot.place)}" for snapshot in dropped)
        named = {**{snapshot.place.key: snapshot.pieces for snapshot in found}, **results}
        keys = [*(snapshot.place.key for snapshot in dropped), *(key for key in results if key.startswith(paths))]
        # Version 0.3 listed unused pieces in entries `~unused/ID`.
        lists = {mark["key"]: mark["value"] for mark in marks if mark["key"].startswith(f"{parts}~unused/")}
        unused: set[str] = set().union(*(named[key] for key in keys), *lists.values())
        unused = unused.difference(*(named[key] for key in named.keys() - keys))
        for batch in _batches(unused):
            self._space.transact(
                [{"key": parts + UNUSED + piece, "type": "counter", "op": "incr", "by": 1} for piece in batch]
            )
        delete_keys(self._space, [*keys, *lists])
        protected = unused.union(*named.values())
        marked = {mark["key"].removeprefix(parts + UNUSED): mark for mark in marks if mark["key"] not in lists}
        self._sweep(thread, {piece: mark["version"] for piece, mark in marked.items() if piece not in protected})

    def _sweep(self, thread: str, due: Mapping[str, str]) -> None:
        """Deletes marked pieces that no snapshot names. `due` has the version of each mark."""
        if not due or not self._space._barrier(BARRIER_MS):
            return
        # No host can start to refer to these pieces without writing them again, and all earlier references are here.
        found, results = self._thread(thread)
        parts = f"parts/{path_of(thread)}"
        for batch in _batches(set(due).difference(*(snapshot.pieces for snapshot in found), *results.values())):
            marks = [{"key": parts + UNUSED + piece, "op": "delete", "ifMatch": due[piece]} for piece in batch]
            try:
                self._space.transact([*marks, *({"key": parts + piece, "op": "delete"} for piece in batch)])
            except SkeinError as refusal:
                # A piece was written or marked again. The next pruning deletes the others.
                if refusal.code != "version_mismatch":
                    raise

    def _thread(self, thread: str) -> tuple[Sequence[Snapshot], Mapping[str, frozenset[str]]]:
        """Returns all snapshots, incomplete ones without state, and the pieces of each entry with results."""
        found = []
        for entry in self._space.list(f"checkpoints/{path_of(thread)}"):
            row = entry["value"]
            place = Place(thread, row["namespace"], row["id"])
            found.append(self._read(row) or Snapshot(place, row.get("parent"), row, {}, {}, _pieces(row["state"])))
        rows = self._space.list(f"writes/{path_of(thread)}")
        return found, {entry["key"]: _pieces(entry["value"]["writes"]) for entry in rows}

    def delete(self, thread: str) -> None:
        for key in [key for key in self._last if key[0] == thread]:
            self._last.pop(key, None)
        delete_all(self._space, *(f"{kind}/{path_of(thread)}" for kind in ("checkpoints", "writes", "parts")))


def _batches(pieces: Iterable[str]) -> Iterator[Sequence[str]]:
    remaining = iter(pieces)
    while batch := list(islice(remaining, PIECES_AT_ONCE)):
        yield batch


def _drop_oldest(threads: dict[Any, Any]) -> None:
    if len(threads) > REMEMBERED_THREADS:
        threads.pop(list(threads)[0], None)  # noqa: RUF015 - one step, whatever other threads do


def _parts(place: Place) -> str:
    return f"parts/{path_of(place.thread)}"


def _pieces(*texts: StoredText) -> frozenset[str]:
    return frozenset(digest for text in texts if not isinstance(text, str) for digest in text)


def _set(key: str, value: JSON) -> dict[str, JSON]:
    return {"key": key, "type": "register", "op": "set", "value": value}
