"""Conflicts: concurrent changes that have merged, but need a decision."""

import builtins
from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import datetime
from typing import Any, Literal, TypedDict, Unpack

from .. import types
from .._arguments import since_ms
from .._core import Core
from .._definition import SpaceDefinition
from .._errors import NotFoundError, invalid
from .._guidance import Guided
from .._protocol.calls import call_of
from .._protocol.subscriptions import ConflictChanges, Event
from .._scope import Durability
from .._values import omit_none
from . import driver
from .access import AsyncReceipt, check_durable
from .listings import listing
from .watches import AsyncWatch

Severity = Literal["low", "medium", "high", "critical"]


class Filters(TypedDict, total=False):
    prefix: str
    stage: str
    rule: str
    group: str
    severity: Severity
    owner: str
    overdue: bool
    for_: str


class Attribution(TypedDict, total=False):
    agent: str
    reason: str
    durability: Durability


class ActionOptions(Attribution, total=False):
    space: str
    """The space of the conflict, if the caller knows it."""


class BulkOptions(Filters, Attribution):
    pass


class AsyncConflicts(Guided):
    def __init__(self, core: Core) -> None:
        self._core = core

    @listing
    async def list(
        self,
        space: str | None = None,
        *,
        state: Literal["open", "closed", "all"] | None = None,
        sort: str | None = None,
        **filters: Unpack[Filters],
    ) -> AsyncIterator[types.Conflict]:
        """Yields conflicts with their evidence: by default the open ones, ordered by space and id."""
        page: dict[str, Any] = {"cursor": None}
        while "cursor" in page:
            query = {"space": space, "state": state, "sort": sort, "cursor": page["cursor"], **filters}
            try:
                page = await self._request("conflicts", query)
            except NotFoundError:
                return
            for conflict in page["conflicts"]:
                yield types.Conflict(conflict)

    async def get(self, id: str, *, space: str | None = None) -> types.Conflict | None:
        try:
            return types.Conflict(await self._request("conflict", {"conflict": _check_id(id), "space": space}))
        except NotFoundError:
            return None

    async def history(self, id: str, *, space: str | None = None) -> builtins.list[types.ConflictHistoryItem]:
        """Returns the changes to a conflict's entries around its time, and which sides had seen each."""
        response = await self._request("conflictHistory", {"conflict": _check_id(id), "space": space})
        return [types.ConflictHistoryItem(item) for item in response["items"]]

    async def stats(
        self, space: str | None = None, *, since: int | datetime | None = None
    ) -> builtins.list[types.ConflictStats]:
        """Counts the conflicts of each space, and lists the rules that the node does not evaluate."""
        query = {"space": space, "since": None if since is None else since_ms(since)}
        response = await self._request("conflictStats", query)
        return [types.ConflictStats(stats) for stats in response["spaces"]]

    async def actions(self) -> builtins.list[types.ActionStatus]:
        """Returns the compensating actions of the node, which a `compensate` decision can name."""
        response = await self._request("conflictActions", {})
        return [types.ActionStatus(action) for action in response["actions"]]

    @listing
    async def audit(
        self, space: str | None = None, *, id: str | None = None, after: int = 0
    ) -> AsyncIterator[types.AuditLine]:
        """Yields the node's audit log, oldest first."""
        page: dict[str, Any] = {"after": after}
        while "after" in page:
            page = await self._request("audit", {"space": space, "conflict": id, "after": page["after"]})
            for line in page["lines"]:
                yield types.AuditLine(line)

    async def verify_audit(self) -> types.AuditReport:
        """Verifies that the node's audit log is complete and unaltered."""
        return types.AuditReport(await self._request("verifyAudit", {}))

    async def raise_(
        self,
        space: str,
        keys: Sequence[str],
        *,
        severity: Severity | None = None,
        dots: Sequence[types.Dot] | None = None,
        **attribution: Unpack[Attribution],
    ) -> AsyncReceipt:
        """
        Reports a contradiction that no rule has detected. All reports about the same keys are one conflict, whose id is
        the receipt's `result`.
        """
        writes = None if dots is None else [dot.to_dict() for dot in dots]
        return await self._write(
            "raise", {"space": space, "keys": keys, "severity": severity, "dots": writes, **attribution}
        )

    async def withdraw(self, space: str, keys: Sequence[str], **attribution: Unpack[Attribution]) -> AsyncReceipt:
        """
        Withdraws what this agent has raised about exactly these keys, and changes nothing if there is no such report.
        The conflict closes unless it has another reason, such as another agent's report.
        """
        return await self._write("withdraw", {"space": space, "keys": keys, **attribution})

    async def resolve(
        self, id: str, *, revision: str, choice: types.Choice, **options: Unpack[ActionOptions]
    ) -> AsyncReceipt:
        """
        Decides a conflict at the revision that the caller has examined. The receipt's `result` is "closed", or "open"
        if the entries still show a reason for the conflict.
        """
        return await self._act("resolve", id, {"revision": revision, "choice": choice, **options})

    async def resolve_all(
        self, space: str | None = None, *, choice: types.BulkChoice, **options: Unpack[BulkOptions]
    ) -> types.ResolveAllResponse:
        """Decides every open conflict that matches the filters. One to which the choice does not apply stays open."""
        arguments = {"agent": self._core.agent, "space": space, "choice": choice, **options}
        return types.ResolveAllResponse(await self._request("resolveAll", arguments))

    async def ack(self, id: str, **options: Unpack[ActionOptions]) -> AsyncReceipt:
        """Acknowledges a conflict, which keeps policies from resolving it."""
        return await self._act("ack", id, options)

    async def assign(self, id: str, *, to: str, **options: Unpack[ActionOptions]) -> AsyncReceipt:
        """Gives a conflict an owner, which keeps policies from resolving it."""
        return await self._act("assign", id, {"to": to, **options})

    async def snooze(
        self, id: str, *, for_ms: int | None = None, until_ms: int | None = None, **options: Unpack[ActionOptions]
    ) -> AsyncReceipt:
        """Postpones the notifications and policies of a conflict."""
        return await self._act("snooze", id, {"forMs": for_ms, "untilMs": until_ms, **options})

    async def propose(
        self,
        id: str,
        *,
        revision: str,
        choice: types.Choice,
        confidence: float | None = None,
        **options: Unpack[ActionOptions],
    ) -> AsyncReceipt:
        """Proposes a decision to those who may decide."""
        return await self._act(
            "propose", id, {"revision": revision, "choice": choice, "confidence": confidence, **options}
        )

    async def preview(self, space: str, definition: SpaceDefinition) -> types.DeclareResponse:
        """
        Shows what the rules and schemas of a definition would change (`changes`), and what would then become of the
        existing entries and conflicts (`impact`, `ended`, `decided`). Nothing is declared.
        """
        requests = dict(definition.requests)
        declaration = requests.get("declare") or requests.get("declareSchemas", {})
        return types.DeclareResponse(await self._request("declare", {**declaration, "space": space, "dryRun": True}))

    async def last_write_wins(
        self,
        space: str,
        *,
        add: Sequence[str | types.LastWriteWinsEntries] | None = None,
        remove: Sequence[str | types.LastWriteWinsEntries] | None = None,
        agent: str | None = None,
    ) -> builtins.list[str | types.LastWriteWinsEntries]:
        """Adds or removes fields, keys and prefixes in which the last write wins. Returns all that are in force."""
        arguments = {"space": space, "add": add, "remove": remove, "agent": agent or self._core.agent}
        response = await self._request("lastWriteWins", arguments)
        return [*response["lastWriteWins"]]

    def watch(self, space: str | None = None) -> AsyncWatch[types.ConflictEvent | types.ConflictGap]:
        """Reports changes to conflicts as the node learns of them."""
        return AsyncWatch(self._core, ConflictChanges, {"space": space}, _event_of)

    async def _request(self, operation: str, arguments: Mapping[str, Any]) -> Any:
        fields = {name.removesuffix("_"): value for name, value in omit_none(**arguments).items()}
        return await driver.request(self._core, call_of(operation, fields))

    async def _write(self, operation: str, arguments: Mapping[str, Any]) -> AsyncReceipt:
        response = check_durable(await self._request(operation, {"agent": self._core.agent, **arguments}))
        return AsyncReceipt(response, self._core, response["space"])

    async def _act(self, operation: str, id: str, arguments: Mapping[str, Any]) -> AsyncReceipt:
        return await self._write(operation, {"conflict": _check_id(id), **arguments})


def _check_id(id: object) -> str:
    if not isinstance(id, str):
        raise invalid("the id of a conflict must be a string: pass conflict.id")
    return id


def _event_of(event: Event) -> types.ConflictEvent | types.ConflictGap:
    return types.ConflictGap(event) if event["change"] == "gap" else types.ConflictEvent(event)
