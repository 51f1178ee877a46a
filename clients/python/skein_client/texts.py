"""
Stores texts of any size in a space. A long text is split into pieces: immutable, content-addressed entries. A text that
only grew, such as a list of messages, shares all pieces but the last with its previous version.
`docs/internals/conversations.md` describes the keys.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from hashlib import sha256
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
"""Maximum characters stored inline in one entry. `limits.valueBytes` holds 65,000 characters of four bytes."""
FILE_CHARACTERS = 230_000
"""Size of a piece of a base64 file, at one byte per character. Three pieces fit in a transaction."""
TRANSACTION_BYTES = 700_000
"""Maximum bytes of pieces per transaction. With the entry that refers to them, it stays below `limits.deltaBytes`."""
PIECES_PER_TRANSACTION = 250
"""Maximum pieces per transaction. Each takes up to three of its `limits.transactOperations`."""
UNUSED = "~unused-"
"""Precedes the digest in the key that marks a piece for deletion."""
CACHE_CHARACTERS = 50_000_000
"""Capacity of this process's cache of pieces. Untuned."""
DELETIONS_PER_TRANSACTION = 500
"""Maximum deletions per transaction. Untuned."""
NAME_CHARACTERS = 80
"""Maximum length of an encoded name in a key. With five names, a key stays below `limits.keyBytes`."""


_file = re.compile(r" ([A-Za-z0-9+/]{65536,})")
_lock = Lock()
_recent: dict[str, str] = {}
"""Recently written or read pieces, by digest. Pieces are immutable, so the cache is never stale."""


def digest_of(text: str) -> str:
    return sha256(text.encode()).hexdigest()


@lru_cache
def path_of(*names: str) -> str:
    """Joins names into a key path. A long name is replaced by `#` and its digest, which no encoded name can match."""
    encoded = [quote(name, safe="!~*'()") for name in names]
    parts = zip(names, encoded, strict=True)
    return "".join(f"{part if len(part) <= NAME_CHARACTERS else '#' + digest_of(name)}/" for name, part in parts)


def json_of(value: JSON) -> str:
    try:
        text = json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":"))
    except (TypeError, ValueError) as error:
        raise TypeError(f"Skein stores JSON, and this value is not JSON: {error}") from error
    # A lone surrogate has no UTF-8 encoding, so it must be escaped.
    return text if _is_well_formed(text) else json.dumps(value, separators=(",", ":"))


def _is_well_formed(text: str) -> bool:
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

    def add(self, text: str, max_inline: int = INLINE_CHARACTERS) -> StoredText:
        """Returns what to store in place of the text, which is split if it is longer than `max_inline`."""
        if len(text) <= max_inline:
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
        *,
        first: Sequence[Mapping[str, JSON]] = (),
        required: Iterable[str] = (),
        based_on: Mapping[str, str] | None = None,
        **options: Any,
    ) -> None:
        """
        Writes the pieces, then the entries that refer to them, so a reader finds either the whole text or nothing. The
        first transaction also applies the operations in `first`. Each transaction fails unless the entries in
        `required`, and those that `first` has written, still exist. `based_on` is the precondition of the last one.
        """
        existing = dict.fromkeys(required, "*")
        batch: list[str] = []
        size = 0
        for digest, piece in self._pieces.items():
            _cache(digest, piece)
            size += len(piece.encode())
            if size > TRANSACTION_BYTES or len(batch) == PIECES_PER_TRANSACTION:
                # Wait for the disk, or a node that restarts before the last transaction could lose these pieces.
                self._transact(first, batch, (), {"based_on": existing})
                existing, first = {**existing, **{operation["key"]: "*" for operation in first}}, ()
                batch, size = [], len(piece.encode())
                options = {}  # The graph may have stopped in the meantime, so no later write can be assumed.
            batch.append(digest)
        if batch or operations:
            self._transact(first, batch, operations, {**options, "based_on": {**existing, **(based_on or {})}})

    def _transact(
        self,
        first: Sequence[Mapping[str, JSON]],
        digests: Sequence[str],
        operations: Sequence[Mapping[str, JSON]],
        options: Mapping[str, Any],
    ) -> None:
        pieces: list[Mapping[str, JSON]] = [
            {"key": self._prefix + digest, "type": "register", "op": "set", "value": self._pieces[digest]}
            for digest in digests
        ]
        if not isinstance(self._space, GroupCommit) or not digests:
            self._space.transact([*first, *pieces, *operations], **options)
            return
        # Snapshots are pruned. Setting an equal value writes nothing, which saves storing a file twice. But only a new
        # write survives a concurrent deletion, so marked pieces are deleted and written again.
        marks = [{"key": self._prefix + UNUSED + digest, "op": "delete"} for digest in digests]
        # A mark is a counter, so this empty write fails with `type_mismatch` if it exists. `based_on` would instead
        # store each mark as a premise, although a concurrent marking is harmless.
        unmarked = [{"key": mark["key"], "type": "set", "op": "remove", "values": []} for mark in marks]
        deletions = [{"key": self._prefix + digest, "op": "delete"} for digest in digests]
        rewrite = [*first, *marks, *deletions, *pieces, *operations]
        self._space.transact([*first, *unmarked, *pieces, *operations], otherwise=rewrite, **options)


def _pieces_of(text: str) -> list[str]:
    """
    Splits a text into pieces whose size grows with the square root of their offset. An append rewrites half a piece on
    average and the list of all digests, and this size keeps their sum small at any length. A base64 file that follows a
    space splits into the same pieces wherever it occurs.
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
    _cache(digest, str(entry["value"]))
    return str(entry["value"])


def _cache(digest: str, piece: str) -> None:
    with _lock:
        _recent[digest] = piece
        if len(_recent) % 100 == 0:
            size = sum(map(len, _recent.values()))
            while size > CACHE_CHARACTERS:
                size -= len(_recent.pop(next(iter(_recent))))


def delete_keys(space: Space, keys: Iterable[str]) -> None:
    remaining = list(keys)
    while remaining:
        batch, remaining = remaining[:DELETIONS_PER_TRANSACTION], remaining[DELETIONS_PER_TRANSACTION:]
        space.transact([{"key": key, "op": "delete"} for key in batch])


def delete_all(space: Space, *prefixes: str) -> None:
    delete_keys(space, [entry["key"] for prefix in prefixes for entry in space.list(prefix)])
