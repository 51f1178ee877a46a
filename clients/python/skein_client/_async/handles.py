"""The handles of entries. A handle holds no copy of its entry. `_writes.py` has the operations of each type."""

import time
from base64 import b64decode
from collections.abc import AsyncGenerator, Callable
from functools import partial
from typing import Any, Literal, overload

from .._errors import BudgetExceededError, ClaimHeldError, SkeinError, StaleFenceError, error_of, invalid
from .._fields import Fields
from .._generated import PAGE_ITEMS
from .._generated_types import AuthorRun, BudgetValue, HistoryItem, Sibling, TextVersion, WatchEvent
from .._leases import DEFAULT_LEASE_MS, ClaimLease, Hold, lease_clock
from .._results import ClaimState, Read
from .._scope import check_key
from .._values import Value
from .._writes import (
    BudgetWrites,
    ClaimWrites,
    CounterWrites,
    DocWrites,
    EntryWrites,
    FlagWrites,
    ListWrites,
    LogWrites,
    RecordWrites,
    RegisterWrites,
    SetWrites,
    TextWrites,
)
from . import driver
from .access import (
    AsyncAccess,
    AsyncClaimReceipt,
    AsyncCounterReceipt,
    AsyncReceipt,
    AsyncReservationReceipt,
    AsyncUndoReceipt,
    check_durable,
)
from .blocks import block
from .records import AsyncRecordRead, AsyncUpdater, create_record, read_fields
from .watches import AsyncWatch, watch_changes

_HELD_RETRY_S = 0.1
_RIGHTS_RETRY_S = 0.125
"""A retry must come soon, before the node may pass on the rights that it has received."""


class AsyncHandle[T](EntryWrites[driver.Pending[AsyncReceipt]]):
    """What the handles of all types share. `T` is the type of the entry's value."""

    def __init__(self, access: AsyncAccess, key: str) -> None:
        super().__init__(access, check_key(key))
        self._access = access

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.key!r} in {self._access.scope.space!r}; get() reads it>"

    async def get(self, *, after: str | None = None, timeout_ms: int | None = None) -> Read[T]:
        """
        Reads the entry. Raises `TypeMismatchError` if it has another type. `after` is a version from another node, for
        which the read waits up to `timeout_ms`.
        """
        entry = await self._access.get(self.key, self._type, after=after, timeoutMs=timeout_ms)
        fields = read_fields(self.key, entry, None)
        return Read({**fields, "value": self._value_of(fields["value"])})

    def _value_of(self, stored: Any) -> Any:
        """Returns the `value` of a read. `stored` is None if the entry does not exist."""
        return stored

    async def siblings(self, *, after: str | None = None, timeout_ms: int | None = None) -> list[Sibling]:
        """Returns every live value of the entry, with its writer, time and expiry."""
        entry = await self._access.get(self.key, self._type, siblings=True, after=after, timeoutMs=timeout_ms)
        return [Sibling(sibling) for sibling in entry["siblings"]] if entry else []

    async def history(self) -> list[HistoryItem]:
        """Returns all changes of the entry that remain in the node's log, oldest first."""
        return await history_of(self._access, self.key)

    def watch(self, *, since: str | None = None, values: bool = False, remote: bool = False) -> AsyncWatch[WatchEvent]:
        """Watches the changes of this entry, from now on or after the event whose token is `since`."""
        self._access.reject_if_buffered("watch")
        return watch_changes(self._access.scope, key=self.key, since=since, values=values, remote=remote)


async def history_of(access: AsyncAccess, key: str) -> list[HistoryItem]:
    pages = access.pages("history", key=check_key(key), limit=PAGE_ITEMS, local=access.scope.local)
    return [HistoryItem(item) async for page in pages for item in page["items"]]


class AsyncRegisterHandle(AsyncHandle[Any], RegisterWrites[driver.Pending[AsyncReceipt]]):
    """One value, which is replaced as a whole."""


class AsyncRecordHandle(AsyncHandle[dict[str, Any] | None], RecordWrites[driver.Pending[AsyncReceipt]]):
    """A JSON object whose fields merge independently, at any depth."""

    async def get(self, *, after: str | None = None, timeout_ms: int | None = None) -> AsyncRecordRead:
        """Reads the record. The result's `update` writes on the basis of this read."""
        entry = await self._access.get(self.key, self._type, after=after, timeoutMs=timeout_ms)
        return AsyncRecordRead(read_fields(self.key, entry, None), self._access)

    def create(self, fields: Fields, *, ttl_ms: int | None = None) -> driver.Pending[AsyncRecordRead]:
        """
        Creates the record, and returns it. Raises `VersionMismatchError` if it exists. Of several callers whose nodes
        can reach each other, exactly one succeeds.
        """
        return self._access.reading(partial(create_record, self._access, self.key, fields, ttl_ms))

    def update(self, decide: AsyncUpdater) -> driver.Pending[AsyncRecordRead]:
        """
        Reads the record, and sets the fields that `decide` returns for it. If the record changes in between, it does
        both again. Returns the record as it then is.
        """
        if not callable(decide):
            raise invalid(
                "update needs a read: call update(lambda old: fields) or get().update(fields), or set(fields) to write "
                "without a condition"
            )
        return self._access.reading(partial(self._update, decide))

    async def _update(self, decide: AsyncUpdater) -> AsyncRecordRead:
        read = await self.get()
        return await read.update(decide)


class AsyncCounterHandle(
    AsyncHandle[int], CounterWrites[driver.Pending[AsyncReceipt], driver.Pending[AsyncCounterReceipt]]
):
    """The sum of all increments."""

    def _value_of(self, stored: Any) -> Any:
        return stored or 0


class AsyncFlagHandle(AsyncHandle[bool], FlagWrites[driver.Pending[AsyncReceipt]]):
    """A boolean, which is False until it is enabled."""

    def _value_of(self, stored: Any) -> Any:
        return bool(stored)


class AsyncItemsHandle(AsyncHandle[list[Any]]):
    def _value_of(self, stored: Any) -> Any:
        return list(stored or ())


class AsyncSetHandle(AsyncItemsHandle, SetWrites[driver.Pending[AsyncReceipt]]):
    """Distinct values, compared by content. They are read as a list, because they need not be hashable."""

    def _advice(self) -> str:
        return f"{super()._advice()}, or call has(value)"

    async def has(self, value: Value) -> bool:
        """Reports whether the value is an element, without reading the others."""
        return await self._access.has_element(self.key, value)


class AsyncListHandle(AsyncItemsHandle, ListWrites[driver.Pending[AsyncReceipt]]):
    """A sequence whose order the writers choose."""


class AsyncLogHandle(AsyncItemsHandle, LogWrites[driver.Pending[AsyncReceipt]]):
    """An append-only sequence. Concurrent items are all kept, in the same order on every node."""

    async def newest(self, count: int, *, after: str | None = None, timeout_ms: int | None = None) -> list[Value]:
        """Reads the last `count` items, oldest first, without reading the rest of the log."""
        # Without a count, the node would respond with the whole log.
        entry = await self._access.get(self.key, self._type, newest=count or 0, after=after, timeoutMs=timeout_ms)
        return list(entry["value"]) if entry else []


class AsyncClaimHandle(
    AsyncHandle[ClaimState], ClaimWrites[driver.Pending[AsyncReceipt], driver.Pending[AsyncClaimReceipt]]
):
    """A lease with a fencing token."""

    def _value_of(self, stored: Any) -> Any:
        return ClaimState(stored or {"holder": None, "fence": 0, "until": 0})

    @block
    async def hold(self, *, ttl_ms: int = DEFAULT_LEASE_MS, wait_ms: float = 0) -> AsyncGenerator[Hold]:
        """
        Acquires the claim for a `with` block, renews it meanwhile, and then releases it. Raises `ClaimHeldError` if
        it is still held after `wait_ms`, under whatever name.

        If the claim is lost, the block raises `StaleFenceError`. With asyncio it is cancelled first. A blocking one
        must check `is_lost` as it works.
        """
        self._access.reject_if_buffered("hold")
        lease = await self._acquire_within(wait_ms, ttl_ms)
        # The response may have taken longer than the claim lasts.
        if lease.is_lost:
            lease = await self._regain(lease, ttl_ms)
        interrupt = driver.Interrupt()
        try:
            with driver.background(partial(lease.keep, self._access.scope, ttl_ms, interrupt.fire)):
                yield lease
            if lease.is_lost:
                raise lease.error()
        except BaseException as error:
            try:
                interrupt.end(error)
            finally:
                await self._release_lease(lease, is_failed=True)
            raise
        interrupt.end(None)
        await self._release_lease(lease, is_failed=False)

    async def _acquire_within(self, wait_ms: float, ttl_ms: int) -> ClaimLease:
        deadline = time.monotonic() + wait_ms / 1000
        while True:
            try:
                return await self._request_lease("acquire", ttl_ms)
            except ClaimHeldError as error:
                if wait_ms == 0:
                    message = f"{error.message}; to wait, call hold(wait_ms=60_000)"
                    raise error_of(error.code, message, error.details) from None
                if time.monotonic() >= deadline:
                    raise
            await driver.sleep(_HELD_RETRY_S)

    async def _regain(self, lease: ClaimLease, ttl_ms: int) -> ClaimLease:
        try:
            renewed = await self._request_lease("renew", ttl_ms, fence=lease.fence)
        except StaleFenceError:
            return await self._request_lease("acquire", ttl_ms)
        renewed.without_turn |= lease.without_turn
        return renewed

    async def _request_lease(self, operation: str, ttl_ms: int, **arguments: int) -> ClaimLease:
        claim_call = partial(self._access.scope.entry_call, self.key, "claim")
        call = claim_call(operation, {**arguments, "ttlMs": ttl_ms})
        call.undo = lambda granted: claim_call("release", {"fence": granted["result"]["fence"]})
        until = lease_clock() + ttl_ms / 1000
        return ClaimLease(self.key, check_durable(await self._access.send(call)), until)

    async def _release_lease(self, lease: ClaimLease, is_failed: bool) -> None:
        """A claim that is not released expires. Only `stale_fence` matters, since it reveals a loss during the work."""
        try:
            if not lease.is_lost:
                await self.release(lease.fence)
        except SkeinError as error:
            if isinstance(error, StaleFenceError) and not is_failed:
                raise


class AsyncBudgetHandle(
    AsyncHandle[BudgetValue], BudgetWrites[driver.Pending[AsyncReceipt], driver.Pending[AsyncReservationReceipt]]
):
    """An amount that a fleet shares and cannot overspend."""

    def _value_of(self, stored: Any) -> Any:
        amounts = ("granted", "spent", "held", "revoked", "available", "spendable", "stranded", "overspent")
        return BudgetValue(stored or {**dict.fromkeys(amounts, 0), "rights": {}, "reservations": {}})

    def spend(self, amount: int, *, wait_ms: int = 0) -> driver.Pending[AsyncReceipt]:
        """
        Spends, or raises `BudgetExceededError`. It waits a few seconds, or `wait_ms`, for the rights of other nodes.
        """
        return self._spend(partial(super().spend, amount), wait_ms)

    def reserve(
        self, amount: int, *, ttl_ms: int | None = None, wait_ms: int = 0
    ) -> driver.Pending[AsyncReservationReceipt]:
        """
        Reserves an amount for a cost that is not known yet. The node refunds it after `ttl_ms`, unless it is settled.
        """
        return self._spend(partial(super().reserve, amount, ttl_ms=ttl_ms), wait_ms)

    def _spend[T](self, write: Callable[[], driver.Pending[T]], wait_ms: int) -> driver.Pending[T]:
        if wait_ms == 0:
            return write()
        self._access.reject_if_buffered("wait_ms")
        self._access.check_usable()
        return _with_rights(write, wait_ms)


async def _with_rights[T](write: Callable[[], driver.Pending[T]], wait_ms: int) -> T:
    """Repeats a write while the fleet has enough, but this node does not. Each rejection makes it ask its peers."""
    end = time.monotonic() + wait_ms / 1000
    while True:
        try:
            return await write()
        except BudgetExceededError as error:
            asked = error.details.get("asked", 0)
            if error.details.get("inFleet", asked) < asked or time.monotonic() >= end:
                raise
        await driver.sleep(_RIGHTS_RETRY_S)


class AsyncTextHandle(TextWrites[driver.Pending[AsyncReceipt], driver.Pending[AsyncUndoReceipt]], AsyncHandle[str]):
    """A Yjs document that agents and people edit."""

    def _value_of(self, stored: Any) -> Any:
        return stored or ""

    @overload
    async def read(
        self, *, format: Literal["text", "markdown"] = ..., fragment: str | None = ..., version_name: str | None = ...
    ) -> str: ...
    @overload
    async def read(
        self, *, format: Literal["yjs"], fragment: str | None = ..., version_name: str | None = ...
    ) -> bytes: ...
    async def read(
        self, *, format: str = "text", fragment: str | None = None, version_name: str | None = None
    ) -> str | bytes:
        """Returns the content, or that of a named version. Raises `NotFoundError` if there is none."""
        query = {"format": format, "fragment": fragment, "versionName": version_name, "local": self._access.scope.local}
        response = await self._access.request("readText", key=self.key, **query)
        return b64decode(response["content"]) if format == "yjs" else str(response["content"])

    async def versions(self) -> list[TextVersion]:
        """Lists the named versions, oldest first."""
        response = await self._access.find("versions", key=self.key, local=self._access.scope.local)
        return [TextVersion(version) for version in response["versions"]] if response else []

    async def authors(self) -> list[AuthorRun]:
        """Returns who wrote which part, in document order."""
        response = await self._access.find("authors", key=self.key, local=self._access.scope.local)
        return [AuthorRun(run) for run in response["runs"]] if response else []


class AsyncDocHandle(AsyncHandle[dict[str, Any]], DocWrites[driver.Pending[AsyncReceipt]]):
    """An Automerge document."""

    def _value_of(self, stored: Any) -> Any:
        return {} if stored is None else stored
