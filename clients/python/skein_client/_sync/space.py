# Generated from _async/space.py by `npm run docs`. Do not edit.
"""A space: handles for its entries, transactions, queries and watches."""

import builtins
from collections.abc import Iterator, Awaitable, Callable, Mapping, Sequence
from datetime import datetime
from functools import cached_property, partial
from typing import Any, Literal, Unpack, overload

from .. import types
from .._arguments import names_of, since_ms
from .._errors import SkeinError, error_of
from .._generated import PAGE_ITEMS
from .._protocol.subscriptions import Event, LiveQuery
from .._scope import HasScope, PurgeOptions, Scope, WriteSettings, check_key
from .._warnings import warn_of_missing_fields
from . import driver
from .access import Access
from .entries import Entries, Transaction, run_transaction
from .handles import history_of
from .listings import listing
from .memory import Memory
from .presence import Presence
from .purges import purge
from .records import LiveEvent, LiveRow, QueryPage, Row
from .tasks import Tasks
from .watches import Watch, watch_changes

Where = Mapping[str, Any]
"""Conditions by field: a value, or a dictionary with `eq`, `ne`, `in`, `gt`, `gte`, `lt`, `lte` or `exists`."""


class Space(HasScope, Entries):
    """A named set of entries. The first write creates it."""

    def __init__(self, scope: Scope) -> None:
        super().__init__(scope)
        self.name = scope.space
        self._access = Access(scope)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name!r}>"

    def as_(self, **settings: Unpack[WriteSettings]) -> Space:
        """Returns the same space with other settings for writes. `local` also applies to reads of entries."""
        return Space(self._scope.with_settings(settings))

    @property
    def tasks(self) -> Tasks:
        return Tasks(self._access)

    @property
    def presence(self) -> Presence:
        return Presence(self._access)

    @cached_property
    def memory(self) -> Memory:
        return Memory(self._access)

    @overload
    def transact[T](
        self, work: Callable[[Transaction], Awaitable[T]], **settings: Unpack[WriteSettings]
    ) -> driver.Pending[T]: ...
    @overload
    def transact[T](
        self, work: Callable[[Transaction], T], **settings: Unpack[WriteSettings]
    ) -> driver.Pending[T]: ...
    def transact(self, work: Callable[[Transaction], object], **settings: Unpack[WriteSettings]) -> Any:
        """
        Runs a transaction, and returns what `work` returns. All writes that it makes through its argument are applied,
        stored and replicated atomically. If it raises, nothing is written.

        The transaction is conditional on what it reads through its argument: if any of that has changed, `work` runs
        again, even if it raised or wrote nothing. It delays no other caller. One that only writes asks no other node.
        """
        return run_transaction(self._scope.with_settings(settings), work)

    def read(
        self, key: str, type: str | None = None, *, after: str | None = None, timeout_ms: int | None = None
    ) -> types.Entry | None:
        """Reads an entry of any type, or of the given one. Returns None if it does not exist."""
        entry = self._access.get(key, type, after=after, timeoutMs=timeout_ms)
        return None if entry is None else types.Entry({"concurrent": [], **entry})

    def has(self, key: str) -> bool:
        try:
            return self._access.find("get", key=check_key(key), local=self._scope.local) is not None
        except SkeinError as error:
            if error.code != "response_too_large":
                raise
            return True

    def history(self, key: str) -> builtins.list[types.HistoryItem]:
        """Returns all changes of an entry that remain in the node's log, oldest first."""
        return history_of(self._access, key)

    def purge(
        self, *, keys: Sequence[str] = (), prefixes: Sequence[str] = (), **options: Unpack[PurgeOptions]
    ) -> types.PurgeResult:
        """
        Deletes the entries with these keys or under these prefixes, and erases their values from the history and the
        files of every node. It includes entries that are already deleted, requires `admin`, and cannot be undone.
        Raises `NotFoundError` if nothing matches.
        """
        return types.PurgeResult(purge(self._access, keys, prefixes, options))

    def undo(
        self,
        *,
        by: str | Sequence[str],
        since: int | datetime,
        until: int | datetime | None = None,
        key: str | None = None,
        prefix: str | None = None,
        amounts: Sequence[str] = (),
        split: bool = False,
        dry_run: bool = False,
        timeout_ms: int | None = None,
    ) -> types.UndoReport:
        """
        Reverses what the agents in `by`, which has names or patterns such as `sdr-*`, have written since a datetime,
        or a time in milliseconds since the epoch, and keeps the writes of all others. The report lists what a person
        must check. It requires `admin`, and is safe to interrupt and to repeat.
        What the agents wrote from `until` on stays.
        Fails with the code `invalid_operation` if the log does not reach back to `since`, or if `until` is missing
        and the agents have worked again after a revocation or an undo.
        """
        names = by if isinstance(by, str) else [*by]
        selection = {"by": names, "since": since_ms(since), "key": key, "prefix": prefix}
        end = None if until is None else since_ms(until, "until")
        options = {"amounts": names_of(amounts), "split": split, "dryRun": dry_run, "timeoutMs": timeout_ms}
        author = {"agent": self._scope.agent, "reason": self._scope.settings.get("reason")}
        response = self._access.request("undo", **selection, until=end, **options, **author)
        return types.UndoReport(response)

    @listing
    def entries(self, prefix: str = "", *, limit: int | None = None) -> Iterator[types.Entry]:
        """Yields the entries under a prefix in key order, page by page. To select records by fields, use `query`."""
        count = 0
        for entry in self._access.entries(prefix, PAGE_ITEMS if limit is None else limit):
            yield types.Entry({"concurrent": [], **entry})
            if (count := count + 1) == limit:
                return

    def query(
        self,
        prefix: str = "",
        *,
        where: Where | None = None,
        order_by: str | Sequence[str] | None = None,
        order: Literal["asc", "desc"] = "asc",
        select: Sequence[str] | None = None,
        limit: int | None = None,
        cursor: str | None = None,
    ) -> QueryPage:
        """
        Returns a page of the records that match `where`, such as `{"status": "failed", "at": {"gte": 100}}`, sorted by
        `order_by` and then by key. Pass the result's `cursor`, if it has one, for the next page.
        """
        fields = [order_by] if isinstance(order_by, str) else order_by
        query = {"prefix": prefix, "where": _check_where(where), "orderBy": fields, "order": order, "select": select}
        page = self._access.find("query", **query, limit=limit, cursor=cursor, local=self._scope.local)
        result = QueryPage(page or {"rows": [], "index": None, "scanned": 0}, self._access, limit, select)
        for row in result.rows:
            if row.is_large:
                message = f"the row of {row.key} is too large for a response: select less"
                raise error_of("response_too_large", message, {"key": row.key})
        warn_of_missing_fields(result.missing_fields)
        return result

    def first(
        self,
        prefix: str = "",
        *,
        where: Where | None = None,
        order_by: str | Sequence[str] | None = None,
        order: Literal["asc", "desc"] = "asc",
        select: Sequence[str] | None = None,
    ) -> Row | None:
        """Returns the first row of a query, or None if no record matches."""
        page = self.query(prefix, where=where, order_by=order_by, order=order, select=select, limit=1)
        return page.rows[0] if page.rows else None

    def count(self, prefix: str = "", *, where: Where | None = None) -> int:
        """Counts the records that match `where`."""
        response = self._access.find("count", prefix=prefix, where=_check_where(where), local=self._scope.local)
        if response is None:
            return 0
        warn_of_missing_fields(response.get("missingFields"))
        return int(response["count"])

    def create_index(self, fields: Sequence[str], *, prefix: str = "") -> bool:
        """Declares an index, which every node builds in the background. Returns False if it existed."""
        response = self._access.request("createIndex", prefix=prefix, fields=fields, agent=self._scope.agent)
        return bool(response["created"])

    def drop_index(self, fields: Sequence[str], *, prefix: str = "") -> bool:
        """Removes an index from all nodes. Returns False if there was none."""
        response = self._access.find("dropIndex", prefix=prefix, fields=fields, agent=self._scope.agent)
        return bool(response and response["dropped"])

    def indexes(self) -> builtins.list[types.IndexStatus]:
        """Lists the declared indexes, with the progress of those that the node is building."""
        response = self._access.find("indexes")
        return [types.IndexStatus(index) for index in response["indexes"]] if response else []

    @overload
    def watch(
        self, prefix: str = ..., *, since: str | None = ..., values: bool = ..., remote: bool = ...
    ) -> Watch[types.WatchEvent]: ...
    @overload
    def watch(
        self,
        prefix: str = ...,
        *,
        where: Where,
        initial: bool = ...,
        select: Sequence[str] | None = ...,
        since: str | None = ...,
    ) -> Watch[LiveEvent]: ...
    @overload
    def watch(
        self, prefix: str = ..., *, initial: bool, select: Sequence[str] | None = ..., since: str | None = ...
    ) -> Watch[LiveEvent]: ...
    def watch(
        self,
        prefix: str = "",
        *,
        since: str | None = None,
        values: bool | None = None,
        remote: bool | None = None,
        where: Where | None = None,
        initial: bool | None = None,
        select: Sequence[str] | None = None,
    ) -> Watch[Any]:
        """
        Watches the changes under a prefix, from now on or after the event whose token is `since`. An event may be
        delivered twice. After a `gap`, read the entries again. With `values`, an event has its entry's present value,
        and with `remote`, only the changes from other nodes are reported.

        With `where` or `initial`, this is a live query. It yields each current `row` if `initial` is set, then `ready`,
        and then `enter`, `update` or `leave` for each record that changes. After `reset`, the result starts over.
        """
        options = {"prefix": prefix, "since": since, "values": values, "remote": remote, "select": select}
        if where is None and initial is None:
            return watch_changes(self._scope, **options)
        where = _check_where(where) or {}
        query = {**options, "space": self.name, "where": where, "initial": initial, "local": self._scope.local}
        return Watch(self._scope.core, LiveQuery, query, partial(_live_event_of, self._access, select))

    def watch_key(
        self, key: str, *, since: str | None = None, values: bool = False, remote: bool = False
    ) -> Watch[types.WatchEvent]:
        """Watches the changes of one entry."""
        return watch_changes(self._scope, key=check_key(key), since=since, values=values, remote=remote)


def _check_where(where: Where | None) -> Where | None:
    if where is None or hasattr(where, "items"):
        return where
    raise error_of("invalid_argument", 'where must be a dictionary, as in where={"status": "open", "n": {"gte": 2}}')


def _live_event_of(access: Access, select: Sequence[str] | None, event: Event) -> LiveEvent:
    if event["kind"] == "ready":
        warn_of_missing_fields(event.get("missingFields"))
        return types.LiveReady(event)
    if event["kind"] == "reset":
        return types.LiveReset(event)
    return types.LiveLeave(event) if event["kind"] == "leave" else LiveRow(event, access, select)
