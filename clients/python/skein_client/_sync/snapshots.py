# Generated from _async/snapshots.py by `npm run docs`. Do not edit.
"""
Snapshots of a thread's state, each derived from its parent. Unchanged values are not stored again, and for a text that
grew only the tail is stored. `docs/internals/conversations.md` describes the entries.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Callable, Collection, Container, Mapping, Sequence
from contextlib import suppress
from itertools import groupby, islice
from os.path import commonprefix
from typing import Any

from .._conversations import CheckpointRef, Result, Serialized, Snapshot
from .._errors import NotFoundError, VersionMismatchError, error_of
from .._generated import PAGE_ITEMS
from .._scope import HasScope, scope_of
from .._texts import PIECES_PER_TRANSACTION, UNUSED, StoredText, digests_in, json_of, path_of
from .._values import Value, omit_none
from .access import Access
from .texts import Texts, Operation, delete_all, delete_keys, deletion, read_text, setting, transact

REPEATED_CHARACTERS = 4_000
"""Longer values are stored once, and later snapshots refer to them. Untuned."""
MAX_CACHED_THREADS = 100
"""Maximum threads whose last snapshot is cached as the base of the next one. Untuned."""
BARRIER_MS = 2_000
"""How long pruning waits for members that appear alive. It does not wait for unreachable ones. Untuned."""
MAX_ATTEMPTS = 3
"""Maximum attempts to store a snapshot while its thread keeps being deleted. Untuned."""


class Snapshots:
    """The snapshots in a space, which may come from `connect` or from `connect_async`. Thread-safe."""

    def __init__(self, space: HasScope) -> None:
        self._access = Access(scope_of(space))
        self._last: dict[tuple[str, str], Snapshot] = {}
        self._reached: dict[tuple[str, str], tuple[str, bool]] = {}
        """
        For each thread and namespace, the newest snapshot for which the graph has reported results, and whether all of
        them are ordinary. A special result, such as an interrupt or an error, can end the run.
        """

    def put(
        self,
        ref: CheckpointRef,
        parent: str | None,
        state: Mapping[str, Value],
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
            entry = self._access.get(ref._replace(id=parent).key, None)
            before = None if entry is None else self._read(entry["value"])
        for attempt in range(1, MAX_ATTEMPTS + 1):
            try:
                return self._put(ref, parent, before if parent else None, (state, values, changed, is_followed))
            except VersionMismatchError:
                if attempt == MAX_ATTEMPTS:
                    raise
                before = None  # The pieces that this snapshot refers to were deleted.

    def _put(
        self, ref: CheckpointRef, parent: str | None, before: Snapshot | None, content: tuple[Any, ...]
    ) -> None:
        state, values, changed, is_followed = content
        base = before and before.row.get("base")
        earlier: Mapping[str, tuple[str, StoredText]] = before.values if before and base else {}
        known = digests_in(*(text for _, text in earlier.values()))
        texts = Texts(self._access, _parts(ref), known, is_pruned=True)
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
        creation: Operation = {"key": mark, "type": "list", "op": "insert", "at": 0, "values": [ref.id]}
        first = [] if required else [creation]
        # If the graph has already advanced, a later snapshot follows, and persisting that one persists this one too.
        reached = self._reached.get(ref[:2], ("", False))
        is_followed = (is_followed and ref.id != reached[0]) or (ref.id, False) < reached
        texts.write([setting(ref.key, row)], first=first, required=required, is_followed=is_followed)
        pieces = digests_in(stored_state, *(text for _, text in stored.values()))
        self._cache(Snapshot(ref, parent, row, state, stored, pieces))

    def _cache(self, snapshot: Snapshot) -> None:
        self._last.pop(snapshot.ref[:2], None)
        self._last[snapshot.ref[:2]] = snapshot
        _drop_oldest(self._last)

    def get(self, thread: str, namespace: str = "", id: str | None = None) -> Snapshot | None:
        """Returns the newest snapshot, or the one with this id."""
        if id is None:
            return next(self.list(thread, namespace, page_size=1), None)
        entry = self._access.get(CheckpointRef(thread, namespace, id).key, None)
        return None if entry is None else self._snapshot(entry["value"])

    def list(self, *names: str, page_size: int = PAGE_ITEMS) -> Iterator[Snapshot]:
        """Yields the snapshots of a thread, of one of its namespaces, or of all threads; newest first per namespace."""
        for entry in self._access.entries(f"checkpoints/{path_of(*names)}", page_size):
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
        if self._access.get(ref.key, None) is not None:
            detail = f"checkpoint {ref.id} of thread {ref.thread} refers to pieces that were deleted"
            raise error_of("checkpoint_incomplete", detail, omit_none(**ref._asdict(), parent=row.get("parent")))

    def _read(self, row: Mapping[str, Any]) -> Snapshot | None:
        """Returns None if pieces of the state are missing."""
        ref = CheckpointRef(row["thread"], row["namespace"], row["id"])
        try:
            state = json.loads(read_text(self._access, _parts(ref), row["state"]))
        except NotFoundError:
            return None
        values = dict(state.pop("values"))
        pieces = digests_in(row["state"], *(text for _, text in values.values()))
        return Snapshot(ref, row.get("parent"), row, state, values, pieces)

    def load(self, snapshot: Snapshot) -> dict[str, Serialized]:
        """Reads the values. Raises `NotFoundError` if pieces are missing: see `check_deleted`."""
        self._cache(snapshot)
        parts = _parts(snapshot.ref)
        return {
            name: (kind, read_text(self._access, parts, text)) for name, (kind, text) in snapshot.values.items()
        }

    def heads(self, thread: str, namespace: str = "") -> Sequence[Snapshot]:
        """
        Returns the last snapshot of each branch, newest first. More than one means that the thread was forked, either
        deliberately or by two agents that continued it concurrently.
        """
        found = [snapshot for snapshot in self.list(thread, namespace)]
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
            texts = Texts(self._access, _parts(ref), is_pruned=True)
            operations: list[Operation] = []
            based_on: dict[str, str] = {}
            for group in [*special, ordinary] if ordinary else special:
                first = min(group[0][0], end)
                text = json_of([[index, name, *value] for index, name, value in group])
                end_of_group = max(0, group[-1][0] + 1)
                row = {"task": task, "path": path, "end": end_of_group, "writes": texts.add(text)}
                operations.append(setting(f"{prefix}{first}", row))
                if first >= 0:
                    based_on[f"{prefix}{first}"] = ""
            with suppress(VersionMismatchError):
                # The next snapshot waits for the disk. If ordinary results are lost before then, the task reruns.
                return texts.write(operations, based_on=based_on, is_followed=not special)
            end = max([entry["value"]["end"] for entry in self._access.entries(prefix)])

    def with_results(
        self, snapshots: Iterable[Snapshot], batch_size: int
    ) -> Iterator[tuple[Snapshot, Sequence[Any]]]:
        """Yields each snapshot with the rows of its results, which are read in batches of `batch_size` snapshots."""
        for batch in _neighbours(snapshots, batch_size):
            rows: dict[str, list[Any]] = {f"writes/{path_of(*snapshot.ref)}": [] for snapshot in batch}
            # Ids start with a timestamp, so the common prefix of neighbours matches few other snapshots.
            for entry in self._access.entries(commonprefix(list(rows))):
                rows.get(entry["key"].rsplit("/", 2)[0] + "/", []).append(entry["value"])
            for pair in zip(batch, rows.values(), strict=True):
                yield pair

    def results(self, ref: CheckpointRef, rows: Sequence[Any] | None = None) -> Sequence[Result]:
        """Returns the results in the order in which their tasks were planned."""
        found: list[Result] = []
        if rows is None:
            rows = [entry["value"] for entry in self._access.entries(f"writes/{path_of(*ref)}")]
        for row in rows:
            for index, name, *value in json.loads(read_text(self._access, _parts(ref), row["writes"])):
                found.append(Result(row["path"], row["task"], index, name, value))
        return sorted(found)

    def prune(
        self, thread: str, keep: int, rebuilt: Callable[[Snapshot], Collection[str]] = lambda _: ()
    ) -> None:
        """
        Deletes all but the last `keep` snapshots of each namespace, and the data that only the deleted ones need.
        `rebuilt` names the values of a snapshot that the graph rebuilds from its ancestors, which are retained back to
        one that has the full value.

        A host that has not seen this pruning may continue from a deleted snapshot and refer to its pieces. Pieces are
        therefore only marked, and a later pruning deletes them once no such host can remain.
        """
        parts = f"parts/{path_of(thread)}"
        # Read the marks first: a mark that changes from here on protects its piece.
        marks = [mark for mark in self._access.entries(parts + UNUSED)]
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
        unused = set[str]().union(*(references[key] for key in keys))
        unused = unused.difference(*(references[key] for key in references.keys() - keys))
        for batch in _batches(unused):
            marking = {"type": "counter", "op": "incr", "by": 1}
            transact(self._access, [{"key": parts + UNUSED + piece, **marking} for piece in batch])
        delete_keys(self._access, keys)
        protected = unused.union(*references.values())
        marked = {mark["key"].removeprefix(parts + UNUSED): mark for mark in marks}
        self._sweep(thread, {piece: mark["version"] for piece, mark in marked.items() if piece not in protected})

    def _sweep(self, thread: str, due: Mapping[str, str]) -> None:
        """Deletes marked pieces that no snapshot refers to. `due` has the version of each mark."""
        barrier = self._access.find("barrier", timeoutMs=BARRIER_MS) if due else None
        if barrier is None or barrier["missing"]:
            return
        # No host can start to refer to these pieces without writing them again, and all earlier references are here.
        found, results = self._thread(thread)
        parts = f"parts/{path_of(thread)}"
        for batch in _batches(set(due).difference(*(snapshot.pieces for snapshot in found), *results.values())):
            marks = {parts + UNUSED + piece: due[piece] for piece in batch}
            keys = [*marks, *(parts + piece for piece in batch)]
            # If a piece was written or marked again, the next pruning deletes the others.
            with suppress(VersionMismatchError):
                transact(self._access, [deletion(key) for key in keys], marks)

    def _thread(self, thread: str) -> tuple[Sequence[Snapshot], Mapping[str, frozenset[str]]]:
        """Returns all snapshots, incomplete ones without state, and the pieces of each entry with results."""
        found: list[Snapshot] = []
        for entry in self._access.entries(f"checkpoints/{path_of(thread)}"):
            row = entry["value"]
            ref = CheckpointRef(thread, row["namespace"], row["id"])
            found.append(
                self._read(row) or Snapshot(ref, row.get("parent"), row, {}, {}, digests_in(row["state"]))
            )
        rows = self._access.entries(f"writes/{path_of(thread)}")
        return found, {entry["key"]: digests_in(entry["value"]["writes"]) for entry in rows}

    def delete(self, thread: str) -> None:
        for key in [key for key in self._last.copy() if key[0] == thread]:
            self._last.pop(key, None)
        delete_all(self._access, *(f"{kind}/{path_of(thread)}" for kind in ("checkpoints", "writes", "parts")))


def _neighbours(snapshots: Iterable[Snapshot], size: int) -> Iterator[Sequence[Snapshot]]:
    """Yields batches of at most `size` successive snapshots, each batch from one namespace of one thread."""
    batch: list[Snapshot] = []
    for snapshot in snapshots:
        if batch and batch[0].ref[:2] != snapshot.ref[:2]:
            yield batch
            batch = []
        batch.append(snapshot)
        if len(batch) == size:
            yield batch
            batch = []
    if batch:
        yield batch


def _batches(pieces: Collection[str]) -> Sequence[Sequence[str]]:
    ordered = list(pieces)
    return [ordered[at : at + PIECES_PER_TRANSACTION] for at in range(0, len(ordered), PIECES_PER_TRANSACTION)]


def _drop_oldest(threads: dict[Any, Any]) -> None:
    if len(threads) > MAX_CACHED_THREADS:
        threads.pop(list(threads)[0], None)  # noqa: RUF015 - one step, whatever other threads do


def _parts(ref: CheckpointRef) -> str:
    return f"parts/{path_of(ref.thread)}"
