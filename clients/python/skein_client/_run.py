"""
A run of a transaction's function notes the version of each entry that it reads, and buffers its writes.
`src/handles/transaction-run.ts` has the same rules.
"""

import time
from collections.abc import Generator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from ._errors import SkeinError, VersionMismatchError, error_of, invalid
from ._values import JsonForm

_ANY_VERSION = "*"
_EMPTY_DIGEST = "0" * 14

_enclosing: ContextVar[tuple[Run, ...]] = ContextVar("skein_runs", default=())


class Run:
    def __init__(self, named: Mapping[str, str] | None = None, guarded: object = None, is_update: bool = False) -> None:
        self.is_update = is_update
        self.writes: list[JsonForm] = []
        self.result: Any = None
        """What the function has returned."""
        self.failure: Exception | None = None
        self.has_ended = False
        self.started = self._answered = time.monotonic()
        """When the run began, moved forward by the time for which it has waited for its node."""
        self.pending_reads = 0
        self.retry: dict[str, list[str]] | None = None
        """Set if the transaction is contended: the field `retry` of its commit."""
        self.guarded = guarded
        """Identifies the space whose own handles the function must not use."""
        self._named = named
        """The versions that the caller has named. Another run cannot help if one of them is stale."""
        self._read: dict[str, str] = {}
        self._torn_key: str | None = None
        """An entry of which the function has seen two states."""

    @property
    def has_read(self) -> bool:
        return bool(self._read)

    @contextmanager
    def running(self) -> Generator[None]:
        """Encloses the function, and keeps its exception. A cancellation propagates."""
        token = _enclosing.set((*_enclosing.get(), self))
        try:
            yield
        except BaseException as error:
            self.writes, self.result, self.has_ended = [], None, True
            if not isinstance(error, Exception):
                raise
            self.failure = error
        finally:
            _enclosing.reset(token)

    @contextmanager
    def awaiting_node(self) -> Generator[None]:
        """A request may wait behind its client's commits, which does not make the function slow."""
        sent = time.monotonic()
        try:
            yield
        finally:
            now = time.monotonic()
            self.started += now - max(sent, self._answered)
            self._answered = now

    def check_open(self) -> None:
        if self.has_ended:
            raise invalid("the transaction has ended, and its handles can no longer be used")

    def note_read(self, key: str, version: str) -> None:
        if not self.has_ended and not _is_same_state(self._read.setdefault(key, version), version):
            self._torn_key = key

    def keys(self) -> dict[str, bool]:
        """Returns the keys that the run has used, and whether it writes each."""
        return {**dict.fromkeys(self._read, False), **{write.value["key"]: True for write in self.writes}}

    def writes_to(self, key: str) -> list[JsonForm]:
        return [write for write in self.writes if write.value["key"] == key]

    def versions(self) -> Mapping[str, str] | None:
        """Returns the condition of the commit, if it has one. Raises `version_mismatch` if no state can meet it."""
        if not self._read:
            return self._named
        if self._torn_key is not None:
            raise _changed(self._torn_key)
        for key, named in (self._named or {}).items():
            if key in self._read and not _meets(self._read[key], named):
                raise _changed(key)
        return {**(self._named or {}), **self._read}

    def stale_key(self, error: VersionMismatchError) -> str | None:
        """Returns the key of the stale read, if that is why the commit was rejected, and another run may succeed."""
        key = str(error.details.get("key"))
        if key not in self._read:
            return None
        named = (self._named or {}).get(key)
        return key if named is None or (named == _ANY_VERSION and _meets(self._read[key], named)) else None


def reject_if_guarded(space: object) -> None:
    """Raises if the caller is inside the function of a `transact` or an `update` on this space."""
    for run in _enclosing.get():
        if run.guarded != space or run.has_ended:
            continue
        if run.is_update:
            raise invalid(
                "the function of update may run again, so it must not use the space: to read or write several entries, "
                "use space.transact; for a call that may be repeated, use space.as_(local=True)"
            )
        raise invalid(
            "inside transact, every read and write must go through its argument tx; for a call that is no part of "
            "the transaction, use space.as_(local=True)"
        )


@contextmanager
def unguarded() -> Generator[None]:
    """For a transaction's own requests. A connection that one of them opens must not inherit the guard either."""
    token = _enclosing.set(())
    try:
        yield
    finally:
        _enclosing.reset(token)


def _changed(key: str) -> SkeinError:
    return error_of("version_mismatch", f"{key} has changed since it was read", {"key": key})


def _meets(read: str, named: str) -> bool:
    return not _is_same_state(read, "") if named == _ANY_VERSION else _is_same_state(read, named)


def _is_same_state(a: str, b: str) -> bool:
    return _digest_of(a) == _digest_of(b)


def _digest_of(version: str) -> str:
    """A version may be quoted as an ETag."""
    return str(version).strip('"').rpartition("~")[2] or _EMPTY_DIGEST
