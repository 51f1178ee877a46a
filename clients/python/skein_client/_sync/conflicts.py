# Generated from _async/conflicts.py by `npm run docs`. Do not edit.
"""Conflicts: concurrent changes that have merged, but need a decision."""

import builtins
from collections.abc import Iterator, Mapping, Sequence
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
from .access import Receipt, check_durable
from .listings import listing
from .watches import Watch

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


class Conflicts(Guided):
    def __init__(self, core: Core) -> None:
        self._core = core

    @listing
    def list(
        self,
        space: str | None = None,
        *,
        state: Literal["open", "closed", "all"] | None = None,
        sort: str | None = None,
        **filters: Unpack[Filters],
    ) -> Iterator[types.Conflict]:
        """Yields conflicts with their evidence: by default the open ones, ordered by space and id."""
        page: dict[str, Any] = {"cursor": None}
        while "cursor" in page:
            query = {"space": space, "state": state, "sort": sort, "cursor": page["cursor"], **filters}
            try:
                page = self._request("conflicts", query)
            except NotFoundError:
                return
            for conflict in page["conflicts"]:
                yield types.Conflict(conflict)

    def get(self, id: str, *, space: str | None = None) -> types.Conflict | None:
        try:
            return types.Conflict(self._request("conflict", {"conflict": _check_id(id), "space": space}))
        except NotFoundError:
            return None

    def history(self, id: str, *, space: str | None = None) -> builtins.list[types.ConflictHistoryItem]:
        """Returns the changes to a conflict's entries around its time, and which sides had seen each."""
        response = self._request("conflictHistory", {"conflict": _check_id(id), "space": space})
        return [types.ConflictHistoryItem(item) for item in response["items"]]

    def stats(
        self, space: str | None = None, *, since: int | datetime | None = None
    ) -> builtins.list[types.ConflictStats]:
        """Counts the conflicts of each space, and lists the rules that the node does not evaluate."""
        query = {"space": space, "since": None if since is None else since_ms(since)}
        response = self._request("conflictStats", query)
        return [types.ConflictStats(stats) for stats in response["spaces"]]

    def actions(self) -> builtins.list[types.ActionStatus]:
        """Returns the compensating actions of the node, which a `compensate` decision can name."""
        response = self._request("conflictActions", {})
        return [types.ActionStatus(action) for action in response["actions"]]

    @listing
    def audit(
        self, space: str | None = None, *, id: str | None = None, after: int = 0
    ) -> Iterator[types.AuditLine]:
        """Yields the node's audit log, oldest first."""
        page: dict[str, Any] = {"after": after}
        while "after" in page:
            page = self._request("audit", {"space": space, "conflict": id, "after": page["after"]})
            for line in page["lines"]:
                yield types.AuditLine(line)

    def verify_audit(self) -> types.AuditReport:
        """Verifies that the node's audit log is complete and unaltered."""
        return types.AuditReport(self._request("verifyAudit", {}))

    def raise_(
        self,
        space: str,
        keys: Sequence[str],
        *,
        severity: Severity | None = None,
        dots: Sequence[types.Dot] | None = None,
        **attribution: Unpack[Attribution],
    ) -> Receipt:
        """
        Reports a contradiction that no rule has detected. All reports about the same keys are one conflict, whose id is
        the receipt's `result`.
        """
        writes = None if dots is None else [dot.to_dict() for dot in dots]
        return self._write(
            "raise", {"space": space, "keys": keys, "severity": severity, "dots": writes, **attribution}
        )

    def withdraw(self, space: str, keys: Sequence[str], **attribution: Unpack[Attribution]) -> Receipt:
        """
        Withdraws what this agent has raised about exactly these keys, and changes nothing if there is no such report.
        The conflict closes unless it has another reason, such as another agent's report.
        """
        return self._write("withdraw", {"space": space, "keys": keys, **attribution})

    def resolve(
        self, id: str, *, revision: str, choice: types.Choice, **options: Unpack[ActionOptions]
    ) -> Receipt:
        """
        Decides a conflict at the revision that the caller has examined. The receipt's `result` is "closed", or "open"
        if the entries still show a reason for the conflict.
        """
        return self._act("resolve", id, {"revision": revision, "choice": choice, **options})

    def resolve_all(
        self, space: str | None = None, *, choice: types.BulkChoice, **options: Unpack[BulkOptions]
    ) -> types.ResolveAllResponse:
        """Decides every open conflict that matches the filters. One to which the choice does not apply stays open."""
        arguments = {"agent": self._core.agent, "space": space, "choice": choice, **options}
        return types.ResolveAllResponse(self._request("resolveAll", arguments))

    def ack(self, id: str, **options: Unpack[ActionOptions]) -> Receipt:
        """Acknowledges a conflict, which keeps policies from resolving it."""
        return self._act("ack", id, options)

    def assign(self, id: str, *, to: str, **options: Unpack[ActionOptions]) -> Receipt:
        """Gives a conflict an owner, which keeps policies from resolving it."""
        return self._act("assign", id, {"to": to, **options})

    def snooze(
        self, id: str, *, for_ms: int | None = None, until_ms: int | None = None, **options: Unpack[ActionOptions]
    ) -> Receipt:
        """Postpones the notifications and policies of a conflict."""
        return self._act("snooze", id, {"forMs": for_ms, "untilMs": until_ms, **options})

    def propose(
        self,
        id: str,
        *,
        revision: str,
        choice: types.Choice,
        confidence: float | None = None,
        **options: Unpack[ActionOptions],
    ) -> Receipt:
        """Proposes a decision to those who may decide."""
        return self._act(
            "propose", id, {"revision": revision, "choice": choice, "confidence": confidence, **options}
        )

    def preview(self, space: str, definition: SpaceDefinition) -> types.DeclareResponse:
        """
        Shows what the rules and schemas of a definition would change (`changes`), and what would then become of the
        existing entries and conflicts (`impact`, `ended`, `decided`). Nothing is declared.
        """
        requests = dict(definition.requests)
        declaration = requests.get("declare") or requests.get("declareSchemas", {})
        return types.DeclareResponse(self._request("declare", {**declaration, "space": space, "dryRun": True}))

    def last_write_wins(
        self,
        space: str,
        *,
        add: Sequence[str | types.LastWriteWinsEntries] | None = None,
        remove: Sequence[str | types.LastWriteWinsEntries] | None = None,
        agent: str | None = None,
    ) -> builtins.list[str | types.LastWriteWinsEntries]:
        """Adds or removes fields, keys and prefixes in which the last write wins. Returns all that are in force."""
        arguments = {"space": space, "add": add, "remove": remove, "agent": agent or self._core.agent}
        response = self._request("lastWriteWins", arguments)
        return [*response["lastWriteWins"]]

    def watch(self, space: str | None = None) -> Watch[types.ConflictEvent | types.ConflictGap]:
        """Reports changes to conflicts as the node learns of them."""
        return Watch(self._core, ConflictChanges, {"space": space}, _event_of)

    def _request(self, operation: str, arguments: Mapping[str, Any]) -> Any:
        fields = {name.removesuffix("_"): value for name, value in omit_none(**arguments).items()}
        return driver.request(self._core, call_of(operation, fields))

    def _write(self, operation: str, arguments: Mapping[str, Any]) -> Receipt:
        response = check_durable(self._request(operation, {"agent": self._core.agent, **arguments}))
        return Receipt(response, self._core, response["space"])

    def _act(self, operation: str, id: str, arguments: Mapping[str, Any]) -> Receipt:
        return self._write(operation, {"conflict": _check_id(id), **arguments})


def _check_id(id: object) -> str:
    if not isinstance(id, str):
        raise invalid("the id of a conflict must be a string: pass conflict.id")
    return id


def _event_of(event: Event) -> types.ConflictEvent | types.ConflictGap:
    return types.ConflictGap(event) if event["change"] == "gap" else types.ConflictEvent(event)
