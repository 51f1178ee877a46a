"""Entries, watches, budgets and conflicts of a node."""

from __future__ import annotations

import json
import os
from collections.abc import Generator, Iterator, Mapping, Sequence
from typing import Any, Literal, TypedDict
from urllib.parse import quote
from uuid import uuid4

from .discovery import default_address, prefer_own_socket
from .http import JSON, Node, Request, SkeinError, Token, omit_none, path
from .memory import Memory
from .nodes import Nodes
from .queries import CountResult, Index, QueryResult, Where, live_events, warn_of_missing_fields
from .reads import Fields, Read, Updater, Versions, check_updater, set_operation
from .tasks import Tasks
from .values import dumps

SCAN_WAIT_MS = 300_000
"""How long a query without an index may take. Untuned."""
MAX_WAIT_MS = 60_000
"""The longest that a node waits for a write concern, as in `limits.waitMs`."""

TextFormat = Literal["text", "markdown"]

BasedOn = str | Mapping[str, str]
"""The version that a write is based on, or such versions by key."""


def _query_text(based_on: BasedOn | None) -> str | None:
    return based_on if based_on is None or isinstance(based_on, str) else json.dumps(dict(based_on))


class _WriteResult(TypedDict):
    version: str
    durable: bool
    changed: bool


class WriteResult(_WriteResult, total=False):
    """
    The result of a write. `durable` is False only with `wait="none"`. A conditional write has `confirmed`, which is
    False if another node may have won too.
    """

    confirmed: bool
    result: Any
    results: list[Any]
    replayed: bool


Operation = Mapping[str, JSON]
"""`{"type": "record", "op": "set", "fields": {...}}`. docs/reference/types.md lists the operations."""


Address = str | tuple[str, Token]
"""The address of a node, or the address and a token for that node."""


def connect(
    node: str | Sequence[Address] | None = None,
    *,
    token: Token | None = None,
    agent: str | None = None,
    timeout_ms: int = 10_000,
) -> Client:
    """
    Returns a client for the node at an address (`http://host:port`, `https:` or `unix:/path/of/node.sock`), or for a
    list of nodes of one fleet. It uses the first that is ready until that one fails, and then moves to the next. A
    request for a space that the node does not hold goes to one that does.

    `node` defaults to SKEIN_NODE, which may list several addresses with commas, or else to the node that the `skein`
    command uses in this directory. `token` defaults to SKEIN_TOKEN, and may be a function that returns the current
    token. Without a token, a node of this user is reached through its socket, and `agent` names the writer. It defaults
    to SKEIN_AGENT, or else to a random name, so that two clients are two agents.

    If no node responds for `timeout_ms`, a call fails with `peer_unreachable`, or with `outcome_unknown` if it has sent
    a write.
    """
    if node is None:
        node = os.environ.get("SKEIN_NODE") or default_address()
    addresses = [address.strip() for address in node.split(",")] if isinstance(node, str) else node
    if not addresses:
        raise ValueError("node must name at least one address")
    if timeout_ms <= 0:
        raise ValueError(f"timeout_ms must be positive, not {timeout_ms}")
    agent = agent or os.environ.get("SKEIN_AGENT") or f"client-{uuid4().hex[:8]}"
    token = token or os.environ.get("SKEIN_TOKEN") or None

    def node_at(address: Address) -> Node:
        url, own_token = (address, token) if isinstance(address, str) else address
        return Node(url if own_token else prefer_own_socket(url), own_token, agent)

    return Client(Nodes([node_at(address) for address in addresses], timeout_ms))


def _local_query(local: bool) -> dict[str, str]:
    return {"local": "true"} if local else {}


def _query_body(
    prefix: str, where: Where | None, order_by: str | Sequence[str], order: str, select: JSON, **paging: JSON
) -> JSON:
    fields = [order_by] if isinstance(order_by, str) else order_by
    return omit_none(prefix=prefix, where=where, orderBy=fields, order=order, select=select, **paging)


class Client:
    """A client for one or more nodes of a fleet. Thread-safe."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self.conflicts = Conflicts(nodes)
        self.memory = Memory(nodes, "memory")

    def space(self, name: str) -> Space:
        return Space(self._nodes, name)

    def status(self) -> dict[str, Any]:
        status: dict[str, Any] = self._nodes.get(None, path("status"))
        return status


class Space:
    """A space, with its entries, tasks and memories."""

    def __init__(self, nodes: Nodes, name: str) -> None:
        self._nodes = nodes
        self.name = name
        self.tasks = Tasks(nodes, name)
        self.memory = Memory(nodes, name)

    def record(self, key: str) -> Record:
        return Record(self, key)

    def budget(self, key: str) -> Budget:
        return Budget(self, key)

    def log(self, key: str) -> AppendLog:
        return AppendLog(self, key)

    def text(self, key: str) -> Text:
        return Text(self, key)

    def get(self, key: str, *, local: bool = False) -> Read | None:
        """
        Returns an entry, or None if it does not exist. With `local`, the node answers from what it has so far, instead
        of failing with `catching_up` or `replica_behind`.
        """
        target = path("spaces", self.name, "entries", key)
        entry = self._nodes.find(self.name, target, _local_query(local))
        return None if entry is None else Read(self, entry)

    def _get_as(self, type: str, key: str, local: bool = False, **query: Any) -> dict[str, Any] | None:
        """Fails with `type_mismatch` if the entry exists, but has another type."""
        target = path("spaces", self.name, "entries", key)
        query = {"type": type, **query, **_local_query(local)}
        entry: dict[str, Any] | None = self._nodes.find(self.name, target, query)
        return entry

    def list(self, prefix: str = "", *, page_size: int | None = None, local: bool = False) -> Iterator[Read]:
        """
        Yields entries in key order. Pages of `page_size` entries are fetched lazily. To select records by their fields,
        use `query`.
        """
        query = {"prefix": prefix, **omit_none(limit=page_size), **_local_query(local)}
        entries = self._nodes.pages(self.name, path("spaces", self.name, "entries"), "entries", query)
        return (Read(self, entry) for entry in entries)

    def query(
        self,
        prefix: str = "",
        *,
        where: Where | None = None,
        order_by: str | Sequence[str] = (),
        order: str = "asc",
        select: Sequence[str] | None = None,
        limit: int | None = None,
        cursor: str | None = None,
        local: bool = False,
    ) -> QueryResult:
        """
        Returns a page of the records that match `where`, such as `{"status": "failed", "at": {"gte": 100}}`, sorted by
        `order_by` and then by key. Pass the result's `cursor`, if it has one, for the next page.
        """
        body = _query_body(prefix, where, order_by, order, select, limit=limit, cursor=cursor)
        result: QueryResult = self._scan("query", body, local) or {"rows": [], "index": None, "scanned": 0}
        result["rows"] = [Read(self, row) for row in result["rows"]]
        return result

    def first(
        self,
        prefix: str = "",
        *,
        where: Where | None = None,
        order_by: str | Sequence[str] = (),
        order: str = "asc",
        select: Sequence[str] | None = None,
        local: bool = False,
    ) -> Read | None:
        """Returns the first row of a query, or None if no record matches."""
        result = self._scan("query", _query_body(prefix, where, order_by, order, select, limit=1), local)
        return Read(self, result["rows"][0]) if result and result["rows"] else None

    def count(self, prefix: str = "", *, where: Where | None = None, local: bool = False) -> CountResult:
        """Counts the records that match `where`."""
        body = omit_none(prefix=prefix, where=where)
        result: CountResult = self._scan("count", body, local) or {"count": 0, "index": None, "scanned": 0}
        return result

    def create_index(self, fields: Sequence[str], *, prefix: str = "") -> bool:
        """Declares an index, which every node builds in the background. Returns False if it existed."""
        body = {"prefix": prefix, "fields": fields}
        response = self._nodes.write(self.name, path("spaces", self.name, "indexes"), body)
        return bool(response["created"])

    def drop_index(self, fields: Sequence[str], *, prefix: str = "") -> bool:
        """Removes an index from all nodes. Returns False if there was none."""
        target, body = path("spaces", self.name, "indexes", "drop"), {"prefix": prefix, "fields": fields}
        response = self._nodes.execute_if_found(Request("POST", target, body, space=self.name, is_write=True))
        return response is not None and bool(response["dropped"])

    def indexes(self) -> Sequence[Index]:
        """Returns the declared indexes, with the progress of those that the node is building."""
        response = self._nodes.find(self.name, path("spaces", self.name, "indexes"))
        return response["indexes"] if response else []

    def _scan(self, operation: str, body: JSON, local: bool) -> Any:
        """Returns None if the space does not exist."""
        target = path("spaces", self.name, operation)
        request = Request("POST", target, body, _local_query(local), wait_ms=SCAN_WAIT_MS, space=self.name)
        result = self._nodes.execute_if_found(request)
        warn_of_missing_fields(result, stacklevel=3)
        return result

    def history(self, key: str) -> Iterator[dict[str, Any]]:
        """Yields who changed an entry, when and why, oldest change first."""
        return self._nodes.pages(self.name, path("spaces", self.name, "entries", key, "history"), "items", {})

    def set(
        self,
        key: str,
        fields: Fields,
        *,
        reason: str | None = None,
        based_on: BasedOn | None = None,
        local: bool = False,
    ) -> WriteResult:
        """Sets fields of a record, whatever they hold now. To write on the basis of a read, call its `update`."""
        return self.write(key, set_operation(fields), reason=reason, based_on=based_on, local=local)

    def write(
        self,
        key: str,
        operation: Operation,
        *,
        reason: str | None = None,
        based_on: BasedOn | None = None,
        local: bool = False,
        ttl_ms: int | None = None,
        wait: str | None = None,
        idempotency_key: str | None = None,
    ) -> WriteResult:
        """
        Applies one operation. Pass your own `idempotency_key` to retry the call on the same node from another process.
        If `wait` names peers that do not confirm within the client's timeout, the call fails with
        `replication_timeout`, but the write remains.

        `based_on` is the `version` of the entry that you read, "" if `get` returned None, or "*" for any existing one.
        A mapping from keys to versions may also name entries that you only read. If one has changed, the call
        fails with `version_mismatch`, and the error has the current `value` and `version`. With `local`, the node asks
        no other node, so several can win.
        """
        target = path("spaces", self.name, "entries", key, "ops")
        options = {"ttlMs": ttl_ms, "wait": wait, "basedOn": _query_text(based_on), **_local_query(local)}
        return self._write("POST", target, operation, reason, idempotency_key, **options)

    def delete(
        self, key: str, *, reason: str | None = None, based_on: BasedOn | None = None, local: bool = False
    ) -> WriteResult:
        target = path("spaces", self.name, "entries", key)
        return self._write("DELETE", target, None, reason, None, basedOn=_query_text(based_on), **_local_query(local))

    def _barrier(self, timeout_ms: int) -> bool:
        """
        Returns whether every member, reachable or not, has this node's state of the space, and this node has all their
        earlier writes.
        """
        query = {"space": self.name, "timeout": timeout_ms}
        response = self._nodes.find(self.name, path("barrier"), query, wait_ms=timeout_ms)
        return response is not None and not response["missing"]

    def transact(
        self,
        operations: Sequence[Operation],
        *,
        reason: str | None = None,
        based_on: Mapping[str, str] | None = None,
        local: bool = False,
        wait: str | None = None,
        durability: str | None = None,
        idempotency_key: str | None = None,
    ) -> WriteResult:
        """
        Applies several operations atomically. Each has a `key`. `based_on` maps keys to the versions that you read, as
        in `write`.
        """
        body = omit_none(operations=list(operations), basedOn=None if based_on is None else dict(based_on))
        target = path("spaces", self.name, "transact")
        options = {"wait": wait, "durability": durability, **_local_query(local)}
        return self._write("POST", target, body, reason, idempotency_key, **options)

    def watch(
        self,
        prefix: str = "",
        *,
        key: str | None = None,
        since: str | None = None,
        values: bool = False,
        remote: bool = False,
        where: Where | None = None,
        initial: bool = False,
        select: Sequence[str] | None = None,
    ) -> Generator[Read, None, None]:
        """
        Yields the changes after this call, or after the event whose token is `since`. Resumes after a lost connection, and may
        deliver an event twice. With `values`, each event carries its entry's `value`, if `get` can read it. With
        `remote`, only changes from other nodes are yielded. An event's `kind` is `change`, or `gap` if events were
        lost: then reread all entries.

        With `where` or `initial`, this is a live query: it yields each current `row` if `initial` is set, then `ready`,
        and then `enter`, `update` or `leave` for each record that changes. After `reset`, the result starts over.
        """
        query = omit_none(space=self.name, prefix=prefix or None, key=key, since=since, select=select)
        query.update({name: "true" for name, is_enabled in (("values", values), ("remote", remote)) if is_enabled})
        if where is not None or initial:
            live = {**query, "where": dumps(where or {}), "initial": json.dumps(initial)}
            events = live_events(self._nodes.events(self.name, path("watch"), live), initial, since is not None)
            return (Read(self, event) for event in events)
        events = self._nodes.events(self.name, path("watch"), query)
        if since is None:
            next(events)  # A generator sends nothing before its first item, but the watch must start at the call.
        return self._changes(events, values)

    def _changes(self, events: Iterator[Any], values: bool) -> Generator[Read, None, None]:
        for event in filter(None, events):
            # The node omits large values and documents.
            if values and event["kind"] == "change" and not event["deleted"] and "value" not in event:
                try:
                    if entry := self.get(event["key"], local=True):
                        event.update(value=entry.get("value"))
                except SkeinError as error:
                    if error.code not in ("response_too_large", "dependency_failed"):
                        raise
            yield Read(self, event)

    def _write(
        self,
        method: str,
        target: str,
        body: JSON,
        reason: str | None,
        idempotency_key: str | None,
        **query: Any,
    ) -> WriteResult:
        request_headers = {"idempotency-key": uuid4().hex if idempotency_key is None else idempotency_key}
        if idempotency_key == "":  # The write is idempotent by itself.
            del request_headers["idempotency-key"]
        if reason is not None:
            request_headers["skein-reason"] = quote(reason, safe="")
        wait_ms = min(self._nodes.timeout_ms, MAX_WAIT_MS)
        query = omit_none(**query, timeout=wait_ms)
        request = Request(method, target, body, query, request_headers, wait_ms, self.name, is_write=True, has_deadline=True)
        written: WriteResult = self._nodes.execute(request)
        return written


class Record:
    """The record under a key, which may not exist yet."""

    def __init__(self, space: Space, key: str) -> None:
        self._space = space
        self.key = key

    def get(self, *, local: bool = False) -> Read:
        """
        Reads the record. If there is none, `exists` is False and `value` is None, and an `update` of that read creates
        it. Fails with `type_mismatch` if the entry has another type.
        """
        entry = self._space._get_as("record", self.key, local)
        absent = {"key": self.key, "value": None, "version": ""}
        return Read(self._space, {**(entry or absent), "exists": entry is not None})

    def update(
        self, decide: Updater, *, reason: str | None = None, based_on: Versions | None = None, local: bool = False
    ) -> Read:
        """
        Reads the record, and sets the fields that `decide` returns for it. If the record changes in between, it does
        both again. Returns the record as it then is.
        """
        check_updater(decide)
        return self.get(local=local).update(decide, reason=reason, based_on=based_on, local=local)


class AppendLog:
    """An entry of the type `log`. Concurrent appends are all kept, in the same order on every node."""

    def __init__(self, space: Space, key: str) -> None:
        self._space = space
        self.key = key

    def append(self, *values: JSON) -> WriteResult:
        return self._space.write(self.key, {"type": "log", "op": "append", "values": list(values)})

    def newest(self, count: int) -> list[Any]:
        """Returns the last `count` items, oldest first."""
        entry = self._space._get_as("log", self.key, newest=count)
        return list(entry["value"]) if entry else []


class Text:
    """A text that several agents and people edit."""

    def __init__(self, space: Space, key: str) -> None:
        self._space = space
        self.key = key

    def read(self, *, format: TextFormat = "text", fragment: str | None = None, version_name: str | None = None) -> str:
        """Returns the content, or that of a named version. Fails with `not_found` if there is none."""
        query = omit_none(format=format, fragment=fragment, versionName=version_name)
        return str(self._space._nodes.get(self._space.name, self._path("text"), query)["content"])

    def replace(
        self,
        find: str,
        text: str,
        *,
        format: TextFormat = "text",
        fragment: str | None = None,
        schema: Sequence[str] | None = None,
    ) -> WriteResult:
        """
        Replaces a passage that occurs exactly once in what `read` returns for this format. An empty passage matches the
        end. For Markdown, `schema` names the editor and its extensions, such as `["tiptap", "table"]`.
        """
        return self._write("replace", find=find, text=text, format=format, fragment=fragment, schema=schema)

    def versions(self) -> list[dict[str, Any]]:
        """Lists the named versions, oldest first."""
        response = self._space._nodes.find(self._space.name, self._path("versions"))
        return list(response["versions"]) if response else []

    def save_version(self, name: str) -> WriteResult:
        return self._write("saveVersion", name=name)

    def restore_version(self, name: str) -> WriteResult:
        """Gives the text the content of a version, by an ordinary edit of only what differs."""
        return self._write("restoreVersion", name=name)

    def delete_version(self, name: str) -> WriteResult:
        return self._write("deleteVersion", name=name)

    def _path(self, resource: str) -> str:
        return path("spaces", self._space.name, "entries", self.key, resource)

    def _write(self, op: str, **arguments: Any) -> WriteResult:
        return self._space.write(self.key, omit_none(type="text", op=op, **arguments))


class Budget:
    """
    An amount that a fleet shares and cannot overspend. A call waits a few seconds for escrow rights that other
    nodes hold.
    """

    def __init__(self, space: Space, key: str) -> None:
        self._space = space
        self.key = key

    def get(self) -> dict[str, Any] | None:
        """Returns `available`, `spendable`, `spent` and the other amounts, or None before the first grant."""
        entry = self._space._get_as("budget", self.key)
        return entry and entry.get("value")

    def grant(self, amount: int) -> None:
        """Adds to the budget, on every call."""
        self._do("grant", amount)

    def grant_once(self, amount: int, *, local: bool = False) -> WriteResult:
        """Creates the budget with this amount, and does nothing if it exists. Every node may call it at every start."""
        return self._space.write(self.key, {"type": "budget", "op": "grantOnce", "amount": amount}, local=local)

    def spend(self, amount: int) -> None:
        self._do("spend", amount)

    def reserve(self, amount: int, *, ttl_ms: int | None = None) -> str:
        """Reserves an amount for a cost that is not yet known, and returns the reservation id."""
        written = self._do("reserve", amount, **omit_none(ttlMs=ttl_ms))
        result: Any = written.get("result")
        return str(result["id"])

    def settle(self, id: str, amount: int) -> None:
        """Spends the actual cost of a reservation, and releases the rest."""
        self._do("settle", amount, id=id)

    def refund(self, id: str) -> None:
        self._space.write(self.key, {"type": "budget", "op": "refund", "id": id})

    def refill(self, amount: int, every: str, time_zone: str = "UTC") -> None:
        """Resets the budget to `amount` on the cron schedule `every`. Unspent amounts do not carry over."""
        self._do("refill", amount, every=every, timeZone=time_zone)

    def _do(self, op: str, amount: int, **more: JSON) -> WriteResult:
        return self._space.write(self.key, {"type": "budget", "op": op, "amount": amount, **more})


# How long a node may take to resolve many conflicts. Untuned.
_BULK_WAIT_MS = 300_000


class Conflicts:
    """Semantic conflicts: concurrent changes that merged, but violate a rule."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    def list(self, space: str | None = None, *, state: str | None = None) -> Iterator[dict[str, Any]]:
        """Yields conflicts: the open ones by default, or those selected by `state` (`closed` or `all`)."""
        return self._nodes.pages(space, path("conflicts"), "conflicts", omit_none(space=space, state=state))

    def get(self, id: str) -> dict[str, Any]:
        """Returns a conflict with the surrounding history."""
        conflict: dict[str, Any] = self._nodes.get(None, path("conflicts", id))
        return conflict

    def report(
        self,
        space: str,
        keys: Sequence[str],
        reason: str,
        *,
        severity: str | None = None,
        dots: Sequence[Mapping[str, JSON]] | None = None,
    ) -> dict[str, Any]:
        """
        Raises a conflict about entries that contradict each other, and returns it. Reporting the same writes again
        returns the same conflict. Other clients call this `raise`, which is a keyword in Python.
        """
        body = omit_none(space=space, keys=keys, reason=reason, severity=severity, dots=dots)
        conflict: dict[str, Any] = self._nodes.write(space, path("conflicts"), body)["conflict"]
        return conflict

    def resolve(self, conflict: Mapping[str, Any], choice: Mapping[str, JSON], reason: str | None = None) -> str:
        """
        Resolves a conflict that you have read. Fails with `version_mismatch` if the choice is stale, and with
        `conflict_closed` if it was already resolved differently. Returns `closed`, or `open` if the entries still show
        a reason for the conflict.

        `{"kind": "write", "entries": {key: fields}}` corrects the entries involved. `None` in place of fields deletes one.
        """
        body = omit_none(revision=conflict["revision"], choice=choice, reason=reason)
        state: str = self._nodes.write(conflict["space"], path("conflicts", conflict["id"], "resolve"), body)["result"]
        return state

    def last_write_wins(
        self,
        space: str,
        *,
        add: Sequence[str | Mapping[str, str]] | None = None,
        remove: Sequence[str | Mapping[str, str]] | None = None,
    ) -> Sequence[Any]:
        """
        Adds or removes values in which concurrent writes are no conflict: the name of a field, `{"key": KEY}` or
        `{"prefix": PREFIX}`. The rules of the space stay as they are. Returns all items in force.
        """
        target = path("spaces", space, "last-write-wins")
        in_force: Sequence[Any] = self._nodes.write(space, target, omit_none(add=add, remove=remove))["lastWriteWins"]
        return in_force

    def resolve_all(
        self,
        space: str,
        choice: Mapping[str, JSON],
        reason: str | None = None,
        *,
        prefix: str | None = None,
        rule: str | None = None,
        severity: str | None = None,
    ) -> dict[str, Any]:
        """
        Resolves the open conflicts of a space that match the filters. The kind of `choice` is `pick` with a `side`,
        `keep-first`, `keep-last`, `keep-both` or `dismiss`. Returns the counts `resolved` and `remaining`, and the
        `problems` that keep the first of the remaining conflicts open. If a lost response makes the client repeat the
        request, `resolved` counts only the decisions of the repetition.
        """
        body = omit_none(space=space, choice=choice, reason=reason, prefix=prefix, rule=rule, severity=severity)
        result: dict[str, Any] = self._nodes.write(space, path("conflicts", "resolve"), body, wait_ms=_BULK_WAIT_MS)
        return result
