"""Reads, and the updates that are based on them. `src/crdt/handles/record-update.ts` has the same rules."""

from __future__ import annotations

import enum
import json
import random
import time
from collections.abc import Callable, Mapping, Sequence
from copy import deepcopy
from typing import TYPE_CHECKING, Any, Final

from .http import JSON, SkeinError, pause
from .values import dumps, loads

if TYPE_CHECKING:
    from .client import Space

RETRY_TIMEOUT_S = 30.0
"""For how long after its first rejection the function form of `update` tries again. Untuned, like its backoff."""
INITIAL_BACKOFF_S = 0.002
MAX_BACKOFF_S = 0.5
BACKOFF_GROWTH = 1.3
"""The node keeps its place in the queue only during short pauses, and the turns of a dozen other nodes may come first."""


class _Sentinel(enum.Enum):
    REMOVE = "REMOVE"


REMOVE: Final = _Sentinel.REMOVE
"""As the value of a field in `set` or `update`, removes that field. None is an ordinary value, JSON's null."""

Fields = Mapping[str, JSON]
"""Fields to set. Nested dictionaries are merged field by field."""

Updater = Callable[[Any], Fields | None]
"""Receives the record, or None if there is none. Returns the fields to set, or None to write nothing."""

Versions = Mapping[str, str]
"""The versions of entries, by key."""


class BaseRead(dict[str, Any]):
    """What `Read` and `AsyncRead` share. A copy or a pickle of one is a plain dictionary."""

    confirmed: bool | None = None
    """After `update`: True if the write had its turn, and False if another node may have won too."""

    def __init__(self, space: Space, response: Mapping[str, Any]) -> None:
        super().__init__(response)
        self._space = space

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)

    def _check_updatable(self) -> None:
        if self.get("kind", "row") not in ("row", "enter", "update"):
            raise TypeError(f"update needs a read, and a {self['kind']} event is none: use space.record(key).update")

    def _write(
        self,
        fields: Fields,
        reason: str | None,
        based_on: Versions | None,
        local: bool,
        basis: Mapping[str, Any] | None = None,
    ) -> None:
        """`basis` is an earlier state of this read, from before another update may have advanced it."""
        basis = basis or dict(self)
        versions = {**based_on, basis["key"]: basis["version"]} if based_on else basis["version"]
        written = self._space.set(basis["key"], fields, reason=reason, based_on=versions, local=local)
        super().update(value=_with_fields(basis.get("value"), fields) or None, version=written["version"])
        self.confirmed = written.get("confirmed")
        if "exists" in self:
            self["exists"] = self["value"] is not None

    def _read_again(self, local: bool) -> None:
        read = self._space.record(self["key"]).get(local=local)
        for name in ("isLarge", "concurrent", "conflicts"):
            self.pop(name, None)
        is_entry = "type" in self or "exists" in self
        super().update(read if is_entry else {"value": read["value"], "version": read["version"]})


class Read(BaseRead):
    """
    A dictionary as the node returns it, whose `update` writes to the node.

    An entry has `key`, `type`, `value`, `version` and `by`, and also `concurrent` and `conflicts` if there are any. A
    row of a query has `key`, `value` and `version`. With `isLarge`, its `value` is too large for a response and is
    empty: use `select`. With `invalid`, the record violates its schema. An event of a live query of the kind `row`,
    `enter` or `update` is a row too.
    """

    def update(  # type: ignore[override]
        self,
        fields: Fields | Updater,
        *,
        reason: str | None = None,
        based_on: Versions | None = None,
        local: bool = False,
    ) -> Read:
        """
        Sets fields of the record on the basis of this read, and returns the read, whose `value` and `version` have
        advanced. Raises `version_mismatch` if the record has changed since, or one of the other entries in `based_on`.
        A change on a node that cannot be reached, or that `local` keeps from being asked, becomes a conflict instead.

        A function receives the whole record, and is called again for as long as the record changes under it.
        """
        self._check_updatable()
        if not callable(fields):
            self._write(fields, reason, based_on, local)
            return self
        attempts = Attempts(self, reason, based_on, local)
        while True:
            value = attempts.next_value()
            if attempts.finish(value, fields(value)):
                return self


class Attempts:
    """The steps of the function form of `update`. The caller runs the function between them."""

    def __init__(self, read: BaseRead, reason: str | None, based_on: Versions | None, local: bool) -> None:
        self._read = read
        self._local = local
        self._options = reason, based_on
        self._basis = dict(read)
        self._end: float | None = None
        self._backoff_s = INITIAL_BACKOFF_S

    def next_value(self) -> JSON:
        """Returns the function's argument."""
        if self._end is not None:
            pause(random.uniform(0, self._backoff_s))
            self._backoff_s = min(BACKOFF_GROWTH * self._backoff_s, MAX_BACKOFF_S)
        # A row may lack fields that were not selected, or its whole value. The function must not take them for absent.
        if self._end is not None or "exists" not in self._read:
            self._read._read_again(self._local)
        self._basis = dict(self._read)
        return deepcopy(self._basis.get("value"))

    def finish(self, argument: JSON, fields: Fields | None) -> bool:
        """Writes what the function returned. Returns False if the write was stale, and another attempt is due."""
        written = {} if fields is None else _checked(fields)
        if _with_fields(argument, written) != _with_fields(self._basis.get("value"), written):
            raise TypeError("the function of update changed its argument, which writes nothing: return the fields")
        if fields is None:
            return True
        try:
            self._read._write(fields, *self._options, self._local, self._basis)
        except SkeinError as error:
            self._end = self._end or time.monotonic() + RETRY_TIMEOUT_S
            is_stale = error.code == "version_mismatch" and error.details.get("key") == self._read["key"]
            if not is_stale or time.monotonic() > self._end:
                raise
            return False
        return True


def check_updater(decide: object) -> None:
    if not callable(decide):
        raise TypeError("update needs a read: pass a function, call it on the result of get(), or use space.set")


def set_operation(fields: Fields) -> dict[str, JSON]:
    """Returns the operation `set`, which lists the fields to remove separately."""
    unset: list[Sequence[str]] = []

    def kept(fields: Fields, path: Sequence[str]) -> dict[str, JSON]:
        unset.extend([*path, name] for name, field in fields.items() if field is REMOVE)
        return {
            name: kept(field, [*path, name]) if isinstance(field, Mapping) else field
            for name, field in fields.items()
            if field is not REMOVE
        }

    operation = {"type": "record", "op": "set", "fields": kept(_checked(fields), [])}
    return {**operation, "unset": unset} if unset else operation


def _checked(fields: object) -> Fields:
    if not isinstance(fields, Mapping):
        raise TypeError(f"fields must be a dictionary, not {type(fields).__name__}")
    return fields


def _with_fields(value: JSON, fields: JSON) -> JSON:
    """Returns what `set(fields)` makes of a value. It shares nothing with `fields`, which the caller may change."""
    if not isinstance(fields, Mapping):
        return loads(dumps(fields))
    merged = dict(value) if isinstance(value, dict) else {}
    for key, field in fields.items():
        name = key if isinstance(key, str) else json.dumps(key)
        if field is REMOVE:
            merged.pop(name, None)
        else:
            merged[name] = _with_fields(merged.get(name), field)
    return merged
