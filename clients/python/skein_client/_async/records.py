"""Reads of records, and the updates that are based on them. `src/crdt/handles/record-update.ts` has the same rules."""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from copy import deepcopy
from typing import Any, Literal

from typing_extensions import Self

from .._errors import VersionMismatchError, invalid
from .._fields import Fields, fields_of, set_arguments, with_fields
from .._generated_types import QueryRow
from .._results import LiveLeave, LiveReady, LiveReset, Read
from .._scope import reject_inside_transaction
from .._view import View
from . import driver
from .access import AsyncAccess

RETRY_TIMEOUT_S = 30.0
"""For how long after its first rejection the function form of `update` tries again. Untuned, like its backoff."""
_INITIAL_BACKOFF_S = 0.002
_MAX_BACKOFF_S = 0.5
_BACKOFF_GROWTH = 1.3
"""
The node keeps its place in the queue only during short pauses, and the turns of a dozen other nodes may come first.
"""

AsyncUpdater = Callable[[dict[str, Any] | None], driver.MaybeAwaitable[Fields | None]]
"""Receives the record, or None if there is none. Returns the fields to set, or None to write nothing."""


def read_fields(key: str, entry: dict[str, Any] | None, empty: object) -> dict[str, Any]:
    """Returns the fields of a `Read`."""
    found = entry or {"key": key, "version": ""}
    return {"value": empty, "concurrent": [], **found, "exists": entry is not None}


class AsyncUpdatable(View):
    without_turn: bool | None
    """After `update`: True if it went ahead without its turn. False does not rule out a second winner."""

    def __init__(self, fields: dict[str, Any], access: AsyncAccess) -> None:
        super().__init__(fields)
        self._access = access

    def __reduce__(self) -> tuple[Any, ...]:
        """A copy or a pickle has the data, but not the client."""
        return Read if "exists" in self else QueryRow, (self._fields,)

    def update(self, fields: Fields | AsyncUpdater) -> driver.Pending[Self]:
        """
        Sets fields on the basis of this read, and returns the read, whose `value` and `version` have advanced. Raises
        `VersionMismatchError` if the record has changed since. A change on a node that cannot be reached is only
        revealed by a later merge, as a conflict.

        A function receives the whole record, and is called again for as long as the record changes under it.
        """
        reject_inside_transaction()
        return self._decide(fields) if callable(fields) else self._write(fields, self._fields)

    async def _write(self, fields: Fields, basis: dict[str, Any]) -> Self:
        """`basis` is a state of this read, which another update may have advanced since."""
        key, scope = basis["key"], self._access.scope
        premises = scope.settings.get("basedOn", {})
        others: dict[str, str] = {} if isinstance(premises, str) else premises
        based_on = {**others, key: basis["version"]}
        arguments = set_arguments(fields)
        value = with_fields(basis["value"], fields_of(fields)) or None
        receipt = await AsyncAccess(scope.with_settings({"based_on": based_on})).run(key, "record", "set", arguments)
        self._fields = {**self._fields, "value": value, "version": receipt.version, "withoutTurn": receipt.without_turn}
        if "exists" in self:
            self._fields["exists"] = value is not None
        return self

    async def _decide(self, decide: AsyncUpdater) -> Self:
        # A row may lack fields that were not selected, or its whole value. The function must not take them for absent.
        if "exists" not in self:
            await self._read_again()
        end: float | None = None
        backoff_s = _INITIAL_BACKOFF_S
        while True:
            basis: dict[str, Any] = self._fields
            argument: Any = deepcopy(basis["value"])
            fields = await driver.result_of(decide(argument))
            written: Any = {} if fields is None else fields_of(fields)
            if with_fields(argument, written) != with_fields(basis["value"], written):
                raise invalid("the function of update changed its argument, which writes nothing: return the fields")
            if fields is None:
                return self
            try:
                return await self._write(fields, basis)
            except VersionMismatchError as error:
                end = end or time.monotonic() + RETRY_TIMEOUT_S
                if error.details.get("key") != basis["key"] or time.monotonic() > end:
                    raise
            await driver.sleep(random.uniform(0, backoff_s))
            backoff_s = min(_BACKOFF_GROWTH * backoff_s, _MAX_BACKOFF_S)
            await self._read_again()

    async def _read_again(self) -> None:
        read = read_fields(self["key"], await self._access.get(self["key"], "record"), None)
        row = {name: field for name, field in self._fields.items() if name != "isLarge"}
        self._fields = read if "exists" in self else {**row, "value": read["value"], "version": read["version"]}


class AsyncRecordRead(AsyncUpdatable, Read[dict[str, Any] | None]):
    """The state of a record. `value` is None if it does not exist, and `update` then creates it."""


class AsyncRow(AsyncUpdatable, QueryRow):
    """A record that matches a query."""


class AsyncLiveRow(AsyncRow):
    """A record that matches: one of the initial rows, one that has begun to match, or one whose value has changed."""

    kind: Literal["row", "enter", "update"]
    digest: str
    token: str


AsyncLiveEvent = AsyncLiveRow | LiveLeave | LiveReady | LiveReset


class AsyncQueryPage(View):
    cursor: str | None
    """Set if there are more rows. Pass it to the same query."""
    index: str | None
    """The index that was used."""
    scanned: int
    """The number of rows that were examined."""
    building: str | None
    """A better index that is not ready yet."""
    missing_fields: list[str] | None
    """The fields that the query names, but that no examined record has."""

    def __init__(self, fields: dict[str, Any], access: AsyncAccess) -> None:
        super().__init__(fields)
        self.rows = [AsyncRow(row, access) for row in fields["rows"]]

    def __repr__(self) -> str:
        return f"{super().__repr__()[:-1]}, rows={self.rows!r})"
