"""Entries, watches, budgets and conflicts of a node."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from shutil import which
from subprocess import run
from typing import Any, TypedDict
from urllib.parse import quote
from uuid import uuid4

from .http import JSON, Http, Request, SkeinError, given, path, pause
from .memory import Memory
from .tasks import Tasks


class _Entry(TypedDict):
    key: str
    type: str
    version: str
    by: dict[str, Any]


class Entry(_Entry, total=False):
    """An entry as the node returns it. `concurrent` and `conflicts` are there only if there are any."""

    value: Any
    concurrent: list[dict[str, Any]]
    conflicts: list[str]


class _Written(TypedDict):
    version: str
    durable: bool
    changed: bool


class Written(_Written, total=False):
    """What came of a write. If `durable` is False it is applied all the same: do not send it again."""

    result: Any
    results: list[Any]
    replayed: bool


class _Event(TypedDict):
    kind: str
    token: str


class Event(_Event, total=False):
    """
    The kind `change` says that an entry changed. The kind `gap` says that events are missing: read all entries once.
    """

    key: str
    value: Any
    type: str
    deleted: bool
    local: bool
    agent: str
    cause: str


Operation = Mapping[str, JSON]
"""`{"type": "record", "op": "set", "fields": {...}}`. docs/reference/types.md lists the operations."""


def connect(
    url: str | None = None, *, token: str | None = None, agent: str | None = None, retry_ms: int = 10_000
) -> Client:
    """
    Returns a client of the node at `url`: by default SKEIN_NODE, or the node that the command `skein` uses here, which
    starts it if none runs. `token` is by default SKEIN_TOKEN. Without one, `agent` is the name of the writer. Requests
    without an answer are repeated for `retry_ms`.
    """
    url = url or os.environ.get("SKEIN_NODE") or _here()
    agent = agent or os.environ.get("SKEIN_AGENT")
    return Client(Http(url, token or os.environ.get("SKEIN_TOKEN") or None, agent, retry_ms))


def _here() -> str:
    """Without the command `skein`, only a node at the usual port is found."""
    if program := which("skein"):
        asked = run([program, "status", "--json"], capture_output=True, text=True, check=False)
        with suppress(ValueError):
            answer = json.loads(asked.stdout)
            if "message" in answer:
                raise ConnectionError(f"{answer['code']}: {answer['message']}")
            if url := answer.get("process", {}).get("http"):
                return str(url)
    return "http://127.0.0.1:7401"


class Client:
    """A node. Several threads may use it."""

    def __init__(self, http: Http) -> None:
        self._http = http
        self.conflicts = Conflicts(http)
        self.memory = Memory(http, "memory")

    def space(self, name: str) -> Space:
        return Space(self._http, name)

    def status(self) -> dict[str, Any]:
        status: dict[str, Any] = self._http.get(path("status"))
        return status


class Space:
    """A space, with its entries, tasks and memories."""

    def __init__(self, http: Http, name: str) -> None:
        self._http = http
        self.name = name
        self.tasks = Tasks(http, name)
        self.memory = Memory(http, name)

    def budget(self, key: str) -> Budget:
        return Budget(self, key)

    def get(self, key: str) -> Entry | None:
        """Returns an entry, or None if it does not exist."""
        entry: Entry | None = self._http.find(path("spaces", self.name, "entries", key))
        return entry

    def list(
        self,
        prefix: str = "",
        *,
        where: Mapping[str, str | int | bool | None] | None = None,
        page_size: int | None = None,
    ) -> Iterator[Entry]:
        """
        Yields entries in the order of their keys. `where={"status": "todo"}` selects records by their fields. Pages of
        `page_size` entries are read when they are needed.
        """
        filters = [
            f"{field}:{value if isinstance(value, str) else json.dumps(value)}"
            for field, value in (where or {}).items()
        ]
        query = {"prefix": prefix, "where": filters, **given(limit=page_size)}
        return self._http.pages(path("spaces", self.name, "entries"), "entries", query)

    def history(self, key: str) -> Iterator[dict[str, Any]]:
        """Yields who changed an entry, when and why, the oldest change first."""
        return self._http.pages(path("spaces", self.name, "entries", key, "history"), "items", {})

    def set(
        self, key: str, fields: Mapping[str, JSON], *, reason: str | None = None, based_on: str | None = None
    ) -> Written:
        """Sets fields of a record."""
        return self.write(key, {"type": "record", "op": "set", "fields": fields}, reason=reason, based_on=based_on)

    def write(
        self,
        key: str,
        operation: Operation,
        *,
        reason: str | None = None,
        based_on: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
        ttl_ms: int | None = None,
        wait: str | None = None,
        idempotency_key: str | None = None,
    ) -> Written:
        """
        Does one operation. With `if_match`, only if the entry still has this version on this node. Give an
        `idempotency_key` of your own to repeat the call in another process.

        `based_on` is the `version` of the entry that you read, or "" if `get` returned None. What other agents changed
        after that read counts as concurrent: it is not overwritten, and conflict rules apply.
        """
        headers = given(**{"if-match": if_match, "if-none-match": if_none_match})
        target = path("spaces", self.name, "entries", key, "ops")
        options = {"ttlMs": ttl_ms, "wait": wait, "basedOn": based_on}
        return self._write("POST", target, operation, headers, reason, idempotency_key, **options)

    def delete(
        self, key: str, *, reason: str | None = None, based_on: str | None = None, if_match: str | None = None
    ) -> Written:
        headers = given(**{"if-match": if_match})
        target = path("spaces", self.name, "entries", key)
        return self._write("DELETE", target, None, headers, reason, None, basedOn=based_on)

    def _barrier(self, timeout_ms: int) -> bool:
        """
        Whether all members, absent ones included, have what the node has of this space, and the node has what they
        wrote before that. False at a node of version 0.3, which does not have the operation.
        """
        answer = self._http.find(path("barrier"), {"space": self.name, "timeout": timeout_ms}, wait_ms=timeout_ms)
        return answer is not None and not answer["missing"]

    def transact(
        self,
        operations: Sequence[Operation],
        *,
        reason: str | None = None,
        based_on: Mapping[str, str] | None = None,
        wait: str | None = None,
        durability: str | None = None,
        idempotency_key: str | None = None,
    ) -> Written:
        """
        Does several operations together, or none. Each has a `key`, and may have an `ifMatch`. `based_on` maps keys to
        the versions that you read, as in `write`.
        """
        body = given(operations=list(operations), basedOn=None if based_on is None else dict(based_on))
        target = path("spaces", self.name, "transact")
        options = {"wait": wait, "durability": durability}
        return self._write("POST", target, body, {}, reason, idempotency_key, **options)

    def watch(
        self,
        prefix: str = "",
        *,
        key: str | None = None,
        since: str | None = None,
        values: bool = False,
        remote: bool = False,
    ) -> Iterator[Event]:
        """
        Yields changes from now on, or after the event with the token `since`. Continues after a lost connection. An
        event may come twice. With `values`, each has the `value` of its entry, if `get` can read it. With `remote`,
        only changes that came from other nodes are yielded.
        """
        query = given(space=self.name, prefix=prefix or None, key=key, since=since)
        options = {name: "true" for name, is_wanted in (("values", values), ("remote", remote)) if is_wanted}
        for event in self._http.events(path("watch"), query, options):
            if event["kind"] == "change":
                if remote and event["local"]:
                    continue
                # The node leaves out large values and documents, and an older node all of them.
                if values and not event["deleted"] and "value" not in event:
                    with suppress(SkeinError):
                        entry = self.get(event["key"])
                        if entry is not None:
                            event.update(value=entry.get("value"))
            yield event

    def _write(
        self,
        method: str,
        target: str,
        body: JSON,
        headers: Mapping[str, str],
        reason: str | None,
        idempotency_key: str | None,
        **query: Any,
    ) -> Written:
        sent = {**headers, "idempotency-key": uuid4().hex if idempotency_key is None else idempotency_key}
        if idempotency_key == "":  # The write does the same if it is repeated.
            del sent["idempotency-key"]
        if reason is not None:
            sent["skein-reason"] = quote(reason, safe="")
        written: Written = self._http.ask(Request(method, target, body, given(**query), sent))
        return written


class Budget:
    """
    An amount that a fleet shares and cannot overspend. With `wait_ms`, a call waits for rights that other nodes hold.
    """

    def __init__(self, space: Space, key: str) -> None:
        self._space = space
        self.key = key

    def get(self) -> dict[str, Any] | None:
        """Returns `available`, `spent` and the other amounts, or None before the first grant."""
        entry = self._space.get(self.key)
        return entry and entry.get("value")

    def grant(self, amount: int) -> None:
        self._do("grant", amount)

    def spend(self, amount: int, *, wait_ms: int = 0) -> None:
        self._do("spend", amount, wait_ms)

    def reserve(self, amount: int, *, wait_ms: int = 0, ttl_ms: int | None = None) -> str:
        """Sets an amount aside for a cost that is not known yet, and returns the id of the reservation."""
        written = self._do("reserve", amount, wait_ms, **given(ttlMs=ttl_ms))
        result: Any = written.get("result")
        return str(result["id"])

    def settle(self, id: str, amount: int) -> None:
        """Spends the real cost of a reservation, and frees the rest."""
        self._do("settle", amount, id=id)

    def refund(self, id: str) -> None:
        self._space.write(self.key, {"type": "budget", "op": "refund", "id": id})

    def refill(self, amount: int, every: str, time_zone: str = "UTC") -> None:
        """Gives the budget this amount at each time of a cron expression. What is left of the period before is gone."""
        self._do("refill", amount, every=every, timeZone=time_zone)

    def _do(self, op: str, amount: int = 0, wait_ms: int = 0, **more: JSON) -> Written:
        operation = {"type": "budget", "op": op, "amount": amount, **more}
        end = time.monotonic() + wait_ms / 1000
        while True:
            try:
                return self._space.write(self.key, operation)
            except SkeinError as refusal:
                # A refusal makes the node ask others for rights. Without `inFleet` it knows no grant yet.
                is_enough = refusal.details.get("inFleet", amount) >= amount
                if refusal.code != "budget_exceeded" or not is_enough or time.monotonic() >= end:
                    raise
            pause(0.1)


class Conflicts:
    """What merging could not settle."""

    def __init__(self, http: Http) -> None:
        self._http = http

    def list(self, space: str | None = None, *, state: str | None = None) -> Iterator[dict[str, Any]]:
        """Yields the open conflicts, or those in the state `settled` or `all`."""
        return self._http.pages(path("conflicts"), "conflicts", given(space=space, state=state))

    def get(self, id: str) -> dict[str, Any]:
        """Returns a conflict with the history around it."""
        conflict: dict[str, Any] = self._http.get(path("conflicts", id))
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
        makes no second conflict. Other clients call this `raise`, which is a keyword in Python.
        """
        body = given(space=space, keys=keys, reason=reason, severity=severity, dots=dots)
        conflict: dict[str, Any] = self._http.post(path("conflicts"), body)["conflict"]
        return conflict

    def resolve(self, conflict: Mapping[str, Any], choice: Mapping[str, JSON], reason: str | None = None) -> None:
        """
        Decides a conflict that you have read. Fails with `conflict_changed` if it has changed since, and with
        `conflict_settled` if somebody has decided otherwise.
        """
        body = given(revision=conflict["revision"], choice=choice, reason=reason)
        self._http.post(path("conflicts", conflict["id"], "resolve"), body)
