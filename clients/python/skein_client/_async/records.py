"""Reads of records, and the updates that are based on them. `src/handles/record-update.ts` has the same rules."""

from collections.abc import Callable, Iterator, Sequence
from copy import deepcopy
from functools import partial
from typing import Any, Literal, Self

from .._errors import error_of, invalid
from .._fields import Fields, fields_of, set_arguments, update_arguments, with_fields
from .._generated_types import QueryRow
from .._results import LiveLeave, LiveReady, LiveReset, Read
from .._run import Run
from .._scope import Scope
from .._values import JsonForm, is_mapping, omit_none
from .._view import View
from . import driver
from .access import AsyncAccess, AsyncReceipt
from .transactions import AsyncBufferedAccess, commit_when_current

AsyncUpdater = Callable[[dict[str, Any] | None], driver.MaybeAwaitable[Fields | None]]
"""Receives the record, or None if there is none. Returns the fields to set, or None to write nothing."""


def read_fields(key: str, entry: dict[str, Any] | None, empty: object) -> dict[str, Any]:
    """Returns the fields of a `Read`."""
    found = entry or {"key": key, "version": ""}
    return {"value": empty, "concurrent": [], **found, "exists": entry is not None}


class AsyncUpdatable(View):
    without_turn: bool | None
    """After `update`: True if it went ahead without its turn. False does not rule out a second winner."""

    def __init__(self, fields: dict[str, Any], access: AsyncAccess, select: Sequence[str] | None = None) -> None:
        super().__init__(fields)
        self._access = access
        self._select = select or ()

    def __reduce__(self) -> tuple[Any, ...]:
        """A copy or a pickle has the data, but not the client."""
        return Read if "exists" in self._fields else QueryRow, (self._fields,)

    def update(self, fields: Fields | AsyncUpdater) -> driver.Pending[Self]:
        """
        Sets fields on the basis of this read, and returns the read, whose `value` and `version` have advanced. Raises
        `VersionMismatchError` if the record has changed since. A change on a node that cannot be reached is only
        revealed by a later merge, as a conflict.

        A field that is named gets exactly that value, as with `dict.update`. Only what differs is written.

        A function receives the whole record, and is a transaction on it: it runs again if the record has changed. It
        must not use the space itself.
        """
        if callable(fields):
            return self._access.reading(partial(self._decide, fields))
        self._access.check_usable()
        arguments = update_arguments(fields)
        for name in {path.partition(".")[0] for path in self._select}.difference(self._select):
            if is_mapping(arguments["fields"].get(name)):
                problem = f"update would replace {name}, of which this row has only a part"
                raise invalid(f"{problem}: select all of it, or pass a function")
        return self._write(fields, self._fields, arguments)

    def _write(self, fields: Fields, basis: dict[str, Any], arguments: dict[str, Any]) -> driver.Pending[Self]:
        """`basis` is a state of this read, which another update may have advanced since."""
        value = with_fields(basis["value"], fields_of(fields)) or None
        if not isinstance(self._access, AsyncBufferedAccess):
            return self._send(arguments, value, basis)
        self._access.add(basis["key"], "record", "set", arguments)
        return driver.completed(self._advance(value=value))

    async def _send(self, arguments: dict[str, Any], value: object, basis: dict[str, Any]) -> Self:
        receipt = await self._based_on(basis).run(basis["key"], "record", "set", arguments)
        return self._advance(value=value, version=receipt.version, withoutTurn=receipt.without_turn)

    async def _decline(self, basis: dict[str, Any]) -> Self:
        if isinstance(self._access, AsyncBufferedAccess):
            return self
        access = self._based_on(basis)
        receipt = await access.write(access.scope.write_call("transact", operations=[]), AsyncReceipt)
        return self._advance(withoutTurn=receipt.without_turn)

    def _based_on(self, basis: dict[str, Any]) -> AsyncAccess:
        scope = self._access.scope
        premises = scope.settings.get("basedOn", {})
        others: dict[str, str] = {} if isinstance(premises, str) else premises
        condition = omit_none(basedOn={**others, basis["key"]: basis["version"]}, retry=basis.get("retry"))
        return AsyncAccess(Scope(scope.core, scope.space, scope.definition, {**scope.settings, **condition}))

    def _advance(self, **fields: Any) -> Self:
        self._fields = {**self._fields, **fields}
        if "exists" in self._fields:
            self._fields["exists"] = self._fields["value"] is not None
        return self

    async def _decide(self, decide: AsyncUpdater) -> Self:
        key = self._fields["key"]
        basis: dict[str, Any] = {}

        def own_writes() -> int:
            return self._access.count_writes(key) if isinstance(self._access, AsyncBufferedAccess) else 0

        writes_before = own_writes()

        async def work(run: Run) -> Fields | None:
            nonlocal basis
            # A row may lack fields that were not selected, or its value. The function must not take them for absent.
            if basis or writes_before or "exists" not in self._fields:
                with run.awaiting_node():
                    await self._read_again()
            basis = self._fields
            # An enclosing transaction has noted the read, and runs again as a whole.
            if not isinstance(self._access, AsyncBufferedAccess):
                run.note_read(basis["key"], basis["version"])
                run.guarded = (self._access.scope.core, self._access.scope.space)
            argument: Any = deepcopy(basis["value"])
            fields: Fields | None = await driver.result_of(decide(argument))
            written: Any = {} if fields is None else fields_of(fields)
            if with_fields(argument, written) != with_fields(basis["value"], written):
                problem = "the function of update changed its argument, which writes nothing"
                raise invalid(f"{problem}: return the fields, with REMOVE as the value of one to remove")
            if fields is not None:
                run.writes.append(JsonForm({"key": basis["key"]}))  # The retry queue needs only the key.
            return fields

        def start() -> Run:
            run = Run(is_update=True)
            with run.running():
                run.result = work(run)
            return run

        async def commit(run: Run) -> None:
            if own_writes() > writes_before:
                raise invalid(f"the transaction wrote {key} during an update of it: await one update before the next")
            retried = {**basis, "retry": run.retry}
            if run.result is None:
                await self._decline(retried)
            else:
                await self._write(run.result, retried, update_arguments(run.result))

        await commit_when_current(self._access.scope, start(), start, commit)
        return self

    async def _read_again(self) -> None:
        key = self._fields["key"]
        read = read_fields(key, await self._access.get(key, "record"), None)
        self._select = ()
        row = {name: field for name, field in self._fields.items() if name != "isLarge"}
        self._fields = read if "exists" in row else {**row, "value": read["value"], "version": read["version"]}


class AsyncRecordRead(AsyncUpdatable, Read[dict[str, Any] | None]):
    """The state of a record. `value` is None if it does not exist, and `update` then creates it."""


async def create_record(access: AsyncAccess, key: str, fields: Fields, ttl_ms: int | None) -> AsyncRecordRead:
    arguments = {**set_arguments(fields), **omit_none(ttlMs=ttl_ms)}
    # A record without fields does not exist, so every caller would succeed.
    if not arguments["fields"]:
        raise invalid('create needs at least one field, as in create({"status": "new"})')
    if isinstance(access, AsyncBufferedAccess):
        writes_before = access.count_writes(key)
        if await access.get(key, "record") or access.count_writes(key) > writes_before:
            raise error_of("version_mismatch", f"{key} already exists", {"key": key, "exists": True})
    absent = read_fields(key, None, None)
    return await AsyncRecordRead(absent, access)._write(fields, absent, arguments)  # pyright: ignore[reportPrivateUsage]


class AsyncRow(AsyncUpdatable, QueryRow):
    """A record that matches a query. `in` and `[]` are those of its `value`."""

    def __contains__(self, field: str) -> bool:
        return field in self.value

    def __getitem__(self, field: str) -> Any:
        return self.value[field]


class AsyncLiveRow(AsyncRow):
    """A record that matches: one of the initial rows, one that has begun to match, or one whose value has changed."""

    kind: Literal["row", "enter", "update"]
    digest: str
    token: str


AsyncLiveEvent = AsyncLiveRow | LiveLeave | LiveReady | LiveReset


class AsyncQueryPage(View):
    """It acts as the list of its `rows`, unless more rows follow, which `len` or a loop would leave out unnoticed."""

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

    def __init__(
        self, fields: dict[str, Any], access: AsyncAccess, limit: int | None, select: Sequence[str] | None
    ) -> None:
        super().__init__(fields)
        self._limit = limit
        self.rows = [AsyncRow(row, access, select) for row in fields["rows"]]

    def _advice(self) -> str:
        return "use its rows, and pass its cursor to the same query for the next page"

    def _all_rows(self) -> list[AsyncRow]:
        if self.cursor is not None and len(self.rows) != self._limit:
            raise self._misuse(f"has only the first {len(self.rows)} rows")
        return self.rows

    def __bool__(self) -> bool:
        return bool(self.rows or self._all_rows())

    def __len__(self) -> int:
        return len(self._all_rows())

    def __iter__(self) -> Iterator[AsyncRow]:
        return iter(self._all_rows())

    def __getitem__(self, at: int) -> AsyncRow:
        return self._all_rows()[at]

    def __repr__(self) -> str:
        return f"{super().__repr__()[:-1]}, rows={self.rows!r})"
