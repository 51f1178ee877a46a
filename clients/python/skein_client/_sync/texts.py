# Generated from _async/texts.py by `npm run docs`. Do not edit.
"""Reads and writes the texts that `_texts.py` describes, for logs and snapshots."""

from collections.abc import Iterable, Mapping, Sequence

from .._errors import TypeMismatchError, error_of
from .._texts import (
    DELETIONS_PER_TRANSACTION,
    INLINE_CHARACTERS,
    PIECES_PER_TRANSACTION,
    TRANSACTION_BYTES,
    UNUSED,
    StoredText,
    cache_piece,
    cached_piece,
    digest_of,
    pieces_of,
)
from .._values import Value, omit_none
from .access import Access, check_durable

Operation = Mapping[str, Value]
"""An operation of a transaction, as in docs/reference/stream.md."""


class Texts:
    """
    The long texts of one write. `is_pruned` says that pieces under the prefix may be marked for deletion. With
    `is_anew`, a piece is written even if it exists, and so survives a concurrent deletion.
    """

    def __init__(
        self,
        access: Access,
        prefix: str,
        known: Iterable[str] = (),
        *,
        is_pruned: bool = False,
        is_anew: bool = False,
    ) -> None:
        self._access = access
        self._prefix = prefix
        self._known = frozenset(known)
        """Digests of pieces that need not be written again."""
        self._is_pruned = is_pruned
        self._is_anew = is_anew
        self._pieces: dict[str, str] = {}

    def add(self, text: str, max_inline: int = INLINE_CHARACTERS) -> StoredText:
        """Returns what to store in place of the text, which is split if it is longer than `max_inline`."""
        if len(text) <= max_inline:
            return text
        pieces = pieces_of(text)
        digests = [digest_of(piece) for piece in pieces]
        self._pieces.update(
            (name, piece) for name, piece in zip(digests, pieces, strict=True) if name not in self._known
        )
        return digests

    def write(
        self,
        operations: Sequence[Operation],
        *,
        first: Sequence[Operation] = (),
        required: Iterable[str] = (),
        based_on: Mapping[str, str] | None = None,
        is_followed: bool = False,
        settings: Mapping[str, Value] = {},
    ) -> None:
        """
        Writes the pieces, then the entries that refer to them, so a reader finds either the whole text or nothing. The
        first transaction also applies the operations in `first`. Each transaction fails unless the entries in
        `required`, and those that `first` has written, still exist. `based_on` is the precondition of the last one,
        and `settings` are further fields of its request.
        """
        existing = dict.fromkeys(required, "*")
        batch: list[str] = []
        size = 0
        for digest, piece in self._pieces.items():
            cache_piece(digest, piece)
            size += len(piece.encode())
            if size > TRANSACTION_BYTES or len(batch) == PIECES_PER_TRANSACTION:
                # Wait for the disk, or a node that restarts before the last transaction could lose these pieces.
                self._transact(first, batch, (), existing, is_followed=False)
                existing, first = {**existing, **{operation["key"]: "*" for operation in first}}, ()
                batch, size = [], len(piece.encode())
                is_followed = False  # The graph may have stopped in the meantime, so no later write can be assumed.
            batch.append(digest)
        if batch or operations:
            self._transact(first, batch, operations, {**existing, **(based_on or {})}, is_followed, **settings)

    def _transact(
        self,
        first: Sequence[Operation],
        digests: Sequence[str],
        operations: Sequence[Operation],
        based_on: Mapping[str, str],
        is_followed: bool,
        **settings: Value,
    ) -> None:
        pieces = [setting(self._prefix + digest, self._pieces[digest]) for digest in digests]
        if self._is_anew:
            first = [*first, *(deletion(piece["key"]) for piece in pieces)]
        # Setting an equal value writes nothing, which saves storing a file twice. But only a new write survives a
        # concurrent deletion, so marked pieces are deleted and written again.
        marks = [self._prefix + UNUSED + digest for digest in digests] if self._is_pruned else []
        # A mark is a counter, so this empty write fails with `type_mismatch` if it exists. `based_on` would instead
        # store each mark as a premise, although a concurrent marking is harmless.
        unmarked: list[Operation] = [{"key": mark, "type": "set", "op": "remove", "values": []} for mark in marks]
        try:
            transact(self._access, [*first, *unmarked, *pieces, *operations], based_on, is_followed, **settings)
        except TypeMismatchError:
            if not marks:
                raise
            deletions = map(deletion, [*marks, *(piece["key"] for piece in pieces)])
            transact(self._access, [*first, *deletions, *pieces, *operations], based_on, is_followed, **settings)


def read_text(access: Access, prefix: str, stored: StoredText) -> str:
    """Raises `NotFoundError` if pieces were deleted."""
    if isinstance(stored, str):
        return stored
    return "".join([cached_piece(digest) or _read_piece(access, prefix, digest) for digest in stored])


def _read_piece(access: Access, prefix: str, digest: str) -> str:
    entry = access.get(prefix + digest, None)
    if entry is None:
        raise error_of("not_found", f"{prefix}{digest} was deleted")
    cache_piece(digest, str(entry["value"]))
    return str(entry["value"])


def setting(key: str, value: Value) -> Operation:
    return {"key": key, "type": "register", "op": "set", "value": value}


def deletion(key: str) -> Operation:
    return {"key": key, "op": "delete"}


def transact(
    access: Access,
    operations: Sequence[Operation],
    based_on: Mapping[str, str] | None = None,
    is_followed: bool = False,
    **settings: Value,
) -> None:
    """
    Two winners of `based_on` must be harmless, because they are no conflict. `is_followed` declares that a later write
    will wait for the disk, which makes this one durable too.
    """
    if based_on:
        settings |= {"basedOn": based_on, "allowRaces": True}
    settings |= omit_none(durability="memory" if is_followed else None)
    check_durable(access.send(access.scope.write_call("transact", operations=operations, **settings)))


def delete_keys(access: Access, keys: Sequence[str], **settings: Value) -> None:
    for start in range(0, len(keys), DELETIONS_PER_TRANSACTION):
        transact(access, [deletion(key) for key in keys[start : start + DELETIONS_PER_TRANSACTION]], **settings)


def delete_all(access: Access, *prefixes: str, **settings: Value) -> None:
    keys = [entry["key"] for prefix in prefixes for entry in access.entries(prefix)]
    delete_keys(access, keys, **settings)
