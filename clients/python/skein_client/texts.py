"""
Texts of any size in a space. A longer text is split into pieces: entries that are named by their digest and never
change. So a text that only grew, such as a list of messages, shares all pieces but the last with the one before.
`docs/internals/conversations.md` describes the keys.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from hashlib import sha256
from itertools import repeat
from math import sqrt
from threading import Lock
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from .group_commit import GroupCommit
from .http import JSON, SkeinError

if TYPE_CHECKING:
    from .client import Space

StoredText = str | list[str]
"""The text itself, or the digests of its pieces."""

INLINE_CHARACTERS = 50_000
"""Of texts that stand in one entry. Each takes at most four bytes, and `limits.valueBytes` holds 65,000 of those."""
FILE_CHARACTERS = 230_000
"""Of a piece in base64, in which each takes one byte. Three of them fit into a transaction."""
TRANSACTION_BYTES = 700_000
"""Of the pieces in one transaction. With the entry that needs them, it stays below `limits.deltaBytes`."""
PIECES_AT_ONCE = 250
"""In one transaction. Each takes up to three of its `limits.transactOperations`."""
UNUSED = "~unused-"
"""Stands before a digest in the key that marks a piece for deletion."""
REMEMBERED_CHARACTERS = 50_000_000
"""Of pieces that this program need not read again. A guess."""
DELETED_AT_ONCE = 500
"""A guess."""
NAME_CHARACTERS = 80
"""Of an encoded name in a key. With five names, a key stays below `limits.keyBytes`."""
MISSING = "~00000000000000"
"""The version of every entry that does not exist."""


_file = re.compile(r" ([A-Za-z0-9+/]{65536,})")
_lock = Lock()
_recent: dict[str, str] = {}
"""Pieces that were written or read last, by their digests. A piece never changes."""


def digest_of(text: str) -> str:
    return sha256(text.encode()).hexdigest()


@lru_cache
def path_of(*names: str) -> str:
    """Joins names to a part of a key. A long name is replaced by its digest, which no other name can look like."""
    encoded = [quote(name, safe="!~*'()") for name in names]
    parts = zip(names, encoded, strict=True)
    return "".join(f"{part if len(part) <= NAME_CHARACTERS else '#' + digest_of(name)}/" for name, part in parts)


def json_of(value: JSON) -> str:
    try:
        text = json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":"))
    except (TypeError, ValueError) as error:
        raise TypeError(f"Skein stores JSON, and this is none: {error}") from error
    # Half of a character outside of the basic plane has no bytes of its own, only an escape.
    return text if _is_whole(text) else json.dumps(value, separators=(",", ":"))


def _is_whole(text: str) -> bool:
    try:
        return bool(text.encode()) or True
    except UnicodeEncodeError:
        return False


class Texts:
    """The long texts of one write."""

    def __init__(self, space: Space | GroupCommit, prefix: str, known: Iterable[str] = ()) -> None:
        self._space = space
        self._prefix = prefix
        self._known = frozenset(known)
        """Digests of pieces that need not be written again."""
        self._pieces: dict[str, str] = {}

    def add(self, text: str, most: int = INLINE_CHARACTERS) -> StoredText:
        """Returns what to store in the place of the text. If it has more than `most` characters, it is split."""
        if len(text) <= most:
            return text
        pieces = _pieces_of(text)
        digests = [digest_of(piece) for piece in pieces]
        self._pieces.update(
            (name, piece) for name, piece in zip(digests, pieces, strict=True) if name not in self._known
        )
        return digests

    def write(
        self,
        operations: Sequence[Mapping[str, JSON]],
        checks: Iterator[Sequence[Mapping[str, JSON]]] = repeat(()),
        **options: Any,
    ) -> None:
        """
        Writes the pieces, and at last the entries that need them. So a reader finds either the whole text or nothing.
        Each transaction begins with the next operations of `checks`, which can make it fail.
        """
        batch: list[str] = []
        size = 0
        for digest, piece in self._pieces.items():
            _remember(digest, piece)
            size += len(piece.encode())
            if size > TRANSACTION_BYTES or len(batch) == PIECES_AT_ONCE:
                # If this did not wait for the disk, a node that restarts before the last transaction could lose it.
                self._transact(next(checks), batch, (), {})
                batch, size = [], len(piece.encode())
                options = {}  # Meanwhile the program may have stopped, and nothing follows this write.
            batch.append(digest)
        if batch or operations:
            self._transact(next(checks), batch, operations, options)

    def _transact(
        self,
        checks: Sequence[Mapping[str, JSON]],
        digests: Sequence[str],
        operations: Sequence[Mapping[str, JSON]],
        options: Mapping[str, Any],
    ) -> None:
        pieces: list[Mapping[str, JSON]] = [
            {"key": self._prefix + digest, "type": "register", "op": "set", "value": self._pieces[digest]}
            for digest in digests
        ]
        if not isinstance(self._space, GroupCommit) or not digests:
            self._space.transact([*checks, *pieces, *operations], **options)
            return
        # Snapshots are pruned. Setting an equal value writes nothing, which saves storing a file twice. But only a new
        # write survives a concurrent deletion, so marked pieces are deleted and written again.
        marks = [{"key": self._prefix + UNUSED + digest, "op": "delete"} for digest in digests]
        unmarked = [{**mark, "ifMatch": MISSING} for mark in marks]
        deletions = [{"key": self._prefix + digest, "op": "delete"} for digest in digests]
        anew = [*checks, *marks, *deletions, *pieces, *operations]
        self._space.transact([*checks, *unmarked, *pieces, *operations], otherwise=anew, **options)


def _pieces_of(text: str) -> list[str]:
    """
    Pieces grow with the square root of their distance from the start. A change at the end stores half a piece again and
    the digests of all, and this makes the sum of both small for texts of any length. A file in base64 after a space has
    the same pieces wherever it stands.
    """
    pieces: list[str] = []
    start = 0
    for start_of_file, end_of_file in [*(found.span(1) for found in _file.finditer(text)), (len(text), len(text))]:
        while start < end_of_file:
            length = FILE_CHARACTERS
            end = end_of_file
            if start < start_of_file:
                length, end = min(INLINE_CHARACTERS, max(1_000, round(20 * sqrt(start)))), start_of_file
            pieces.append(text[start : min(start + length, end)])
            start += len(pieces[-1])
    return pieces


def read_text(space: Space, prefix: str, stored: StoredText) -> str:
    """Fails with `not_found` if pieces were deleted."""
    if isinstance(stored, str):
        return stored
    return "".join(_recent.get(digest) or _piece(space, prefix, digest) for digest in stored)


def _piece(space: Space, prefix: str, digest: str) -> str:
    entry = space.get(prefix + digest)
    if entry is None:
        raise SkeinError(404, {"code": "not_found", "detail": f"{prefix}{digest} was deleted"})
    _remember(digest, str(entry["value"]))
    return str(entry["value"])


def _remember(digest: str, piece: str) -> None:
    with _lock:
        _recent[digest] = piece
        if len(_recent) % 100 == 0:
            size = sum(map(len, _recent.values()))
            while size > REMEMBERED_CHARACTERS:
                size -= len(_recent.pop(next(iter(_recent))))


def delete_keys(space: Space, keys: Iterable[str]) -> None:
    remaining = list(keys)
    while remaining:
        some, remaining = remaining[:DELETED_AT_ONCE], remaining[DELETED_AT_ONCE:]
        space.transact([{"key": key, "op": "delete"} for key in some])


def delete_all(space: Space, *prefixes: str) -> None:
    delete_keys(space, [entry["key"] for prefix in prefixes for entry in space.list(prefix)])
