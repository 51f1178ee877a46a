# Generated from the schemas of the operations by `npm run docs`. Do not edit.
"""The shapes of responses and arguments. Their keys are those of the node's API."""

from typing import Any, Literal, Union

from typing_extensions import NotRequired, TypedDict

__all__ = [
    "AddTaskResponse",
    "Attempt",
    "Attribution",
    "AuditLine",
    "AuditPage",
    "AuditReport",
    "AuditReportBroken",
    "AuthorRun",
    "BoundRule",
    "Breaker",
    "BudgetReport",
    "BudgetReportHolder",
    "BudgetReportSpender",
    "BudgetReportWaiting",
    "BudgetValue",
    "BulkChoice",
    "CellChange",
    "ChangeMemoriesResponse",
    "ChildPrefix",
    "Choice",
    "ClaimRule",
    "ConcurrentValue",
    "Conflict",
    "ConflictActionResponse",
    "ConflictCompensation",
    "ConflictDecision",
    "ConflictEvent",
    "ConflictHistoryItem",
    "ConflictMissing",
    "ConflictNotification",
    "ConflictPage",
    "ConflictPassage",
    "ConflictPassageSide",
    "ConflictPremise",
    "ConflictProposal",
    "ConflictReason",
    "ConflictSide",
    "ConflictSnoozed",
    "ConflictStats",
    "ConflictStatsClosedBy",
    "ConflictVerdict",
    "CountResponse",
    "DecideTaskResponse",
    "DeclareResponse",
    "DeleteRule",
    "DisputedValue",
    "DisputedValueOriginal",
    "DocChanges",
    "DocumentRule",
    "Dot",
    "DueTimes",
    "Effect",
    "EffectRule",
    "Entry",
    "EntryChanged",
    "EntryPage",
    "EntryState",
    "EntryVersion",
    "Escalation",
    "EscalationChoice",
    "EscalationObservation",
    "ExclusiveRule",
    "FieldRule",
    "Grant",
    "HistoryItem",
    "HistoryPage",
    "Identity",
    "IndexStatus",
    "LastWriteWinsEntries",
    "MeaningRule",
    "Memory",
    "MemoryChanges",
    "MemoryDisputedBy",
    "MemoryPage",
    "MemorySearch",
    "NewMemory",
    "NodeStatus",
    "NodeStatusArbiter",
    "NodeStatusFleet",
    "NodeStatusLastScrub",
    "NodeStatusLatency",
    "NodeStatusLatencyDisk",
    "NodeStatusMembership",
    "NodeStatusMembershipProgress",
    "NodeStatusUnreachableSeed",
    "NodeStatusVerified",
    "Peer",
    "PeerMissing",
    "Policy",
    "PrefixPage",
    "Presence",
    "PurgeStatus",
    "QueryPage",
    "QueryRow",
    "Question",
    "QuestionRule",
    "RaiseResponse",
    "Reached",
    "ReferenceRule",
    "Refill",
    "RemovedMemory",
    "Reservation",
    "ResolveAllResponse",
    "ResolveAllResponseProblem",
    "Rule",
    "RuleImpact",
    "Schedule",
    "SchemaRule",
    "Sibling",
    "SpaceDetails",
    "SpacePage",
    "SpaceRules",
    "SpaceSchemas",
    "SpaceStatus",
    "SpaceVerdict",
    "SpaceVerdictPeer",
    "Spend",
    "StaleRule",
    "StoredMemory",
    "TakenTask",
    "Task",
    "TaskDecision",
    "TaskDetails",
    "TaskDetailsProgress",
    "TaskLink",
    "TaskPage",
    "TaskSettings",
    "TaskSpend",
    "TextContent",
    "TextRule",
    "TextVersion",
    "TransactResponse",
    "TransitionRule",
    "Triage",
    "UniqueRule",
    "Visibility",
    "WatchEvent",
    "WatchGap",
    "WriteResponse",
]


FieldRule = TypedDict(
    "FieldRule",
    {
        "rule": Literal["field"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
        "fields": NotRequired[list[str]],
    },
)
"""Raises a conflict if concurrent writes set one field to different values."""


DeleteRule = TypedDict(
    "DeleteRule",
    {
        "rule": Literal["delete"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
    },
)
"""Raises a conflict if one writer deleted what another concurrently updated."""


ClaimRule = TypedDict(
    "ClaimRule",
    {
        "rule": Literal["claim"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
    },
)
"""Raises a conflict if two agents held the same claim."""


StaleRule = TypedDict(
    "StaleRule",
    {
        "rule": Literal["stale"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
    },
)
"""Raises a conflict if a write was based on an entry that had already changed on another node."""


TextRule = TypedDict(
    "TextRule",
    {
        "rule": Literal["text"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
    },
)
"""Raises a conflict if concurrent edits changed the same passage of a text."""


ExclusiveRule = TypedDict(
    "ExclusiveRule",
    {
        "rule": Literal["exclusive"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
        "field": NotRequired[str],
        "values": list[list[str]],
    },
)
"""Raises a conflict if one field was concurrently set to incompatible values."""


TransitionRule = TypedDict(
    "TransitionRule",
    {
        "rule": Literal["transition"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
        "field": NotRequired[str],
        # Maps each state to the states that may follow it.
        "steps": dict[str, list[str]],
    },
)
"""Raises a conflict if concurrent writes moved a field to states that cannot follow each other."""


EffectRule = TypedDict(
    "EffectRule",
    {
        "rule": Literal["effect"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
        "receipt": str,
        "key": NotRequired[str],
    },
)
"""Raises a conflict if one idempotency key has two different receipts."""


UniqueRule = TypedDict(
    "UniqueRule",
    {
        "rule": Literal["unique"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
        "field": str,
    },
)
"""Raises a conflict if two entries have the same value in a unique field."""


BoundRule = TypedDict(
    "BoundRule",
    {
        "rule": Literal["bound"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
        "keys": NotRequired[list[str]],
        "together": NotRequired[bool],
        "field": NotRequired[str],
        "min": NotRequired[float],
        "max": NotRequired[float],
    },
)
"""Raises a conflict if a sum is out of bounds."""


ReferenceRule = TypedDict(
    "ReferenceRule",
    {
        "rule": Literal["reference"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
        "field": str,
        # The key prefix of the referenced entries.
        "to": str,
    },
)
"""Raises a conflict if an entry refers to another that does not exist."""


SchemaRule = TypedDict(
    "SchemaRule",
    {
        "rule": Literal["schema"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
        "schema": Any,
    },
)
"""Raises a conflict if a record violates its schema."""


DocumentRule = TypedDict(
    "DocumentRule",
    {
        "rule": Literal["document"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
    },
)
"""Raises a conflict if concurrent edits set one location of a document to different values, or one removed what the
other wrote into."""


MeaningRule = TypedDict(
    "MeaningRule",
    {
        "rule": Literal["meaning"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
        "detector": str,
        "threshold": NotRequired[float],
        "fields": NotRequired[list[str]],
        "window": NotRequired[int],
    },
)
"""Raises a conflict if a detector found that two writes contradict each other."""


QuestionRule = TypedDict(
    "QuestionRule",
    {
        "rule": Literal["question"],
        "prefix": NotRequired[str],
        "except": NotRequired[list[str]],
        "severity": NotRequired[Literal["low", "medium", "high", "critical"]],
        "safe": NotRequired[Literal["keep-both", "hold", "keep-last"]],
        "decides": NotRequired[Literal["anyone", "agent", "person"]],
        "name": NotRequired[str],
        "reason": NotRequired[str],
    },
)
"""Raises a conflict if a task is escalated and awaits a decision."""


Rule = Union[
    FieldRule,
    DeleteRule,
    ClaimRule,
    StaleRule,
    TextRule,
    ExclusiveRule,
    TransitionRule,
    EffectRule,
    UniqueRule,
    BoundRule,
    ReferenceRule,
    SchemaRule,
    DocumentRule,
    MeaningRule,
    QuestionRule,
]


class Dot(TypedDict):
    origin: str
    seq: int


class Attribution(TypedDict):
    """The agent and time, in milliseconds, of the newest write."""

    agent: str
    at: int


class ConcurrentValue(TypedDict):
    value: Any
    agent: str
    at: int
    dot: Dot


class Sibling(TypedDict):
    value: Any
    agent: str
    at: int
    dot: Dot
    path: Any
    expires: int


class Entry(TypedDict):
    key: str
    type: str
    value: NotRequired[Any]
    by: Attribution
    """The agent and time, in milliseconds, of the newest write."""
    concurrent: NotRequired[list[ConcurrentValue]]
    """Concurrent writes that `value` does not show."""
    roots: NotRequired[dict[str, Any]]
    """For a text written in an editor: the other roots by name, such as `default`. Maps and arrays are JSON."""
    conflicts: NotRequired[list[str]]
    """The ids of open conflicts that involve the entry."""
    siblings: NotRequired[list[Sibling]]
    """Every live value of every cell."""
    failure: NotRequired[str]
    """In a listing: the error code if this node cannot read the value."""
    version: str
    cursor: NotRequired[str]
    """The cursor for the next page of a large entry. Absent on the last page."""
    isLarge: NotRequired[bool]
    """In a listing: the value is omitted because the entry is too large. Read it in pages."""


class EntryPage(TypedDict):
    """A page of entries."""

    entries: list[Entry]
    cursor: NotRequired[str]


class ChildPrefix(TypedDict):
    prefix: str
    entries: int
    hasMore: NotRequired[bool]
    """`entries` is a lower bound."""


class PrefixPage(TypedDict):
    prefixes: list[ChildPrefix]
    entries: int
    """The number of entries with no further delimiter in their key. Sum it over all pages."""
    cursor: NotRequired[str]


class CellChange(TypedDict):
    type: str
    path: Any
    value: NotRequired[Any]
    supersedes: list[Dot]


class HistoryItem(TypedDict):
    dot: Dot
    at: int
    agent: str
    reason: NotRequired[str]
    cleared: bool
    purged: NotRequired[bool]
    changes: list[CellChange]


class HistoryPage(TypedDict):
    items: list[HistoryItem]
    cursor: NotRequired[str]


class Reached(TypedDict):
    met: bool
    reached: list[str]
    missing: list[str]


class WriteResponse(TypedDict):
    version: str
    """A causal token of this write."""
    durable: bool
    """The write is as durable as requested."""
    changed: bool
    """False if the write changed nothing."""
    confirmed: NotRequired[bool]
    """For a conditional write: false if it went ahead although another node may have won too."""
    replayed: NotRequired[bool]
    """The response was replayed from an earlier request with the same `Idempotency-Key`."""
    reached: NotRequired[Reached]
    result: NotRequired[Any]


class EntryVersion(TypedDict):
    key: str
    version: str


class TransactResponse(TypedDict):
    version: str
    """A causal token of this write."""
    durable: bool
    """The write is as durable as requested."""
    changed: bool
    """False if the write changed nothing."""
    confirmed: NotRequired[bool]
    """For a conditional write: false if it went ahead although another node may have won too."""
    replayed: NotRequired[bool]
    """The response was replayed from an earlier request with the same `Idempotency-Key`."""
    reached: NotRequired[Reached]
    results: list[Any]
    """The result of each operation; null if it has none."""
    entries: list[EntryVersion]


class EntryChanged(TypedDict):
    kind: Literal["change"]
    space: str
    key: str
    type: NotRequired[str]
    """Absent if the entry was deleted."""
    deleted: bool
    agent: str
    reason: NotRequired[str]
    at: int
    """The time of the write, in milliseconds."""
    dot: Dot
    local: bool
    """Written through this node, not received from a peer."""
    conflict: bool
    """The entry now has concurrent writes, or is involved in an open conflict."""
    token: str
    """A watch with this as `since` resumes after the change."""
    value: NotRequired[Any]
    """With `values`: the value of the entry when the event was delivered."""


class WatchGap(TypedDict):
    """Changes are missing from the watch."""

    kind: Literal["gap"]
    space: str
    cause: Literal["slow", "pruned", "restored"]
    token: str
    """Where to resume. Unless the cause is `slow`, read the entries again."""


WatchEvent = Union[
    EntryChanged,
    WatchGap,
]


class AuthorRun(TypedDict):
    root: str
    paragraph: int
    text: str
    agent: NotRequired[str]


class TextContent(TypedDict):
    content: str
    """A Yjs update is in base64."""
    version: NotRequired[str]
    """The version of the entry, for `basedOn`. Absent with `versionName`."""


class TextVersion(TypedDict):
    name: str
    agent: str
    at: int
    bytes: int
    isIncomplete: NotRequired[bool]


class DocChanges(TypedDict):
    changes: str
    """Automerge chunks, in base64."""
    isWhole: bool
    """The chunks are the whole document, because the node lacks a head."""


class Presence(TypedDict):
    agent: str
    node: str
    value: Any
    leftMs: float


class PurgeStatus(TypedDict):
    """The nodes that have executed the purge, and the live nodes that have not confirmed it yet."""

    done: list[str]
    waiting: list[str]


class Reservation(TypedDict):
    amount: int
    origin: str


class Refill(TypedDict):
    """The schedule of a refilling budget. The amounts then describe the current period."""

    amount: int
    every: str
    """A cron expression."""
    timeZone: str


class BudgetValue(TypedDict):
    granted: int
    spent: int
    held: int
    """The amount in open reservations."""
    revoked: int
    available: int
    """The unspent amount in the whole fleet."""
    spendable: int
    """The part of `available` that is held by nodes that are up."""
    stranded: int
    """The rights and reservations of nodes that are gone."""
    overspent: int
    """The amount spent beyond the escrow rights."""
    rights: dict[str, int]
    """What each origin may spend."""
    reservations: dict[str, Reservation]
    """The open reservations, by id."""
    refill: NotRequired[Refill]
    """The schedule of a refilling budget. The amounts then describe the current period."""


class BudgetReportHolder(TypedDict):
    node: str
    name: str
    state: str
    rights: int


class BudgetReportSpender(TypedDict):
    agent: str
    amount: int


class BudgetReportWaiting(TypedDict):
    id: str
    summary: str


class BudgetReport(TypedDict):
    space: str
    key: str
    value: BudgetValue
    emptySince: NotRequired[int]
    """Since when the budget has been unable to satisfy a request."""
    holders: list[BudgetReportHolder]
    spenders: list[BudgetReportSpender]
    """Spending by agent in the last hour."""
    waiting: list[BudgetReportWaiting]
    """Tasks blocked on this budget."""


class QueryRow(TypedDict):
    key: str
    value: dict[str, Any]
    version: str
    """The version of the record, for `If-Match` or `basedOn`."""
    invalid: NotRequired[str]
    """Set if the record violates its schema, and says how."""
    isLarge: NotRequired[bool]
    """`value` is empty because it is too large. Use `select`, or select less."""


class QueryPage(TypedDict):
    rows: list[QueryRow]
    cursor: NotRequired[str]
    """Where the next page begins. Absent on the last page."""
    index: str | None
    """The index that was used, or null if the query scanned the entries under its prefix."""
    scanned: int
    """The number of entries or index rows that were examined."""
    building: NotRequired[str]
    """An index that suits the query better, but is still being built."""
    missingFields: NotRequired[list[str]]
    """The fields that the query names, but that no schema lists and no examined record has. They may be misspelt."""


class CountResponse(TypedDict):
    count: int
    index: str | None
    """The index that was used, or null if the query scanned the entries under its prefix."""
    scanned: int
    """The number of entries or index rows that were examined."""
    building: NotRequired[str]
    """An index that suits the query better, but is still being built."""
    missingFields: NotRequired[list[str]]
    """The fields that the query names, but that no schema lists and no examined record has. They may be misspelt."""


class IndexStatus(TypedDict):
    name: str
    prefix: str
    fields: list[str]
    state: Literal["building", "ready"]
    indexed: NotRequired[int]
    """While building: the entries indexed so far."""
    total: NotRequired[int]
    """While building: the entries in the space, an upper bound."""


class SpaceStatus(TypedDict):
    name: str
    generation: int
    entries: int
    siblings: int
    origins: int
    logBytes: int
    root: str
    """The Merkle root. Replicas with equal roots have equal content."""


class SpacePage(TypedDict):
    spaces: list[SpaceStatus]
    cursor: NotRequired[str]


class LastWriteWinsEntries(TypedDict):
    key: NotRequired[str]
    prefix: NotRequired[str]


class DueTimes(TypedDict):
    """How long a conflict may stay open before it is overdue, by severity, in milliseconds."""

    low: NotRequired[int]
    medium: NotRequired[int]
    high: NotRequired[int]
    critical: NotRequired[int]


Policy = TypedDict(
    "Policy",
    {
        "name": str,
        "resolution": Literal["accept", "person", "keep-first", "keep-last", "keep-both", "dismiss", "compensate"],
        # Applies only to conflicts of these rules. The default is every rule that does not require a person.
        "rules": NotRequired[list[str]],
        "severities": NotRequired[list[Literal["low", "medium", "high", "critical"]]],
        # Applies only if the keys of all entries start with this prefix.
        "prefix": NotRequired[str],
        # How long the policy waits, so that an approver can decide first.
        "afterMs": NotRequired[int],
        # For `accept`: the agents whose proposals are eligible. A name that ends in `*` is a prefix.
        "from": NotRequired[list[str]],
        # For `accept`: the minimum confidence of a proposal.
        "confidence": NotRequired[float],
        # For `accept`: the resolver to call for a proposal, by the name under which nodes register it.
        "resolver": NotRequired[str],
        # For `compensate`: the action to run.
        "action": NotRequired[str],
    },
)


class SpaceRules(TypedDict):
    disable: NotRequired[list[Literal["field", "delete", "claim", "stale", "text", "meaning"]]]
    """The default rules that do not apply."""
    lastWriteWins: NotRequired[list[str | LastWriteWinsEntries]]
    """The values in which concurrent writes are no conflict: a field, such as `updatedAt` or `value.updatedAt`, an
    entry `{key}`, or all entries under `{prefix}`."""
    approvers: NotRequired[list[str]]
    """The agents that count as persons: names, or prefixes that end in `*`."""
    due: NotRequired[DueTimes]
    """How long a conflict may stay open before it is overdue, by severity, in milliseconds."""
    policies: NotRequired[list[Policy]]
    """Policies for automatic resolution. The first one that applies decides."""
    version: int
    """0 if the space declares no rules."""
    rules: list[Rule]
    addedLastWriteWins: NotRequired[list[str | LastWriteWinsEntries]]
    """What was added apart from the rules."""
    notEvaluated: list[str]
    """Rules of a newer version that this node cannot evaluate."""


class SpaceDetails(TypedDict):
    name: str
    generation: int
    entries: int
    siblings: int
    origins: int
    logBytes: int
    root: str
    """The Merkle root. Replicas with equal roots have equal content."""
    rules: SpaceRules


class SpaceSchemas(TypedDict):
    schemas: dict[str, dict[str, Any]]
    """For each key prefix, a JSON Schema for each of the types `record`, `register`, `set`, `log` and `list` that has
    one."""
    versions: dict[str, int]
    """The version of each prefix."""


class RuleImpact(TypedDict):
    rule: str
    flagged: int
    """The number of existing entries that would be in a conflict under this rule."""
    held: int
    """How many of them would reject writes until their conflict is decided."""


class DeclareResponse(TypedDict):
    created: bool
    name: str
    generation: int
    entries: int
    siblings: int
    origins: int
    logBytes: int
    root: str
    """The Merkle root. Replicas with equal roots have equal content."""
    rules: SpaceRules
    impact: list[RuleImpact]
    """What each rule does to the existing entries. Empty for a new space, and if the rules were in force already."""


class ConflictReason(TypedDict):
    rule: str
    kind: str
    severity: Literal["low", "medium", "high", "critical"]
    description: str


class Attempt(TypedDict):
    attempt: str
    by: str
    at: int
    end: Literal["done", "failed", "unknown", "later", "lost", "running"]
    error: NotRequired[str]
    note: NotRequired[Any]
    receipt: NotRequired[str]


class EscalationChoice(TypedDict):
    choice: str
    when: NotRequired[str]
    """When this choice is appropriate."""
    effect: str
    """What the choice does."""
    isExternal: NotRequired[bool]
    """The choice causes a call to an external system."""
    takesReceipt: NotRequired[bool]
    """The choice may be followed by the receipt, which is the provider's id for the resource."""
    isRecommended: NotRequired[bool]


class EscalationObservation(TypedDict):
    """The current state at the provider. Only in the response of `verify`."""

    at: int
    summary: str
    state: NotRequired[Any]
    receipt: NotRequired[str]
    isMissing: NotRequired[bool]


class Escalation(TypedDict):
    reason: Literal["approve", "ask", "unknown", "duplicate_effect", "input", "attempts_exhausted"]
    options: list[str]
    """The valid choices."""
    inputs: NotRequired[list[Any]]
    conflict: NotRequired[str]
    """The id of the conflict that a decision resolves."""
    choices: list[EscalationChoice]
    """The same choices with their consequences, the recommended one first."""
    advice: str
    duplicateRisk: Literal["none", "high"]
    """`high`: the effect may already have happened."""
    canVerify: NotRequired[bool]
    """A worker for this task can query the provider: see `verify`."""
    observation: NotRequired[EscalationObservation]
    """The current state at the provider. Only in the response of `verify`."""
    owner: NotRequired[str]
    """The agent or operator who should decide."""


class TaskLink(TypedDict):
    receipt: str
    url: str


class TaskDecision(TypedDict):
    """The most recent decision on the task."""

    choice: str
    by: str
    at: int
    reason: NotRequired[str]


class TaskSpend(TypedDict):
    """The amount that is spent from a budget when the task is done."""

    budget: str
    amount: int
    nonRefundable: NotRequired[bool]
    isReserved: NotRequired[bool]
    """Whether the amount is currently reserved. Not included in listings."""


class Task(TypedDict):
    """For an open task escalation: the task, with its attempts and the available options."""

    id: str
    """The task name and key, such as `review/40`."""
    title: str
    """The `title` of the task's input, or one derived from its name and key."""
    kind: NotRequired[Literal["effect", "workflow"]]
    """An `effect` changes external state. A `workflow` runs other tasks as steps."""
    state: Literal["ready", "waiting", "blocked", "running", "escalated", "done", "cancelled"]
    label: Literal["queued", "running", "awaiting_approval", "action_attempted", "pending_receipt", "verification_required", "unknown_outcome", "needs_reconciliation", "escalated", "receipt_recorded", "complete", "resolved_with_explanation", "failed"]
    """A more detailed state."""
    summary: str
    """Explains why the task is in this state."""
    stuckMs: NotRequired[int]
    """How long the task has made no progress. Set only if that is much longer than is typical."""
    input: Any
    context: NotRequired[Any]
    """What the caller that added the task observed."""
    priority: int
    notBefore: NotRequired[int]
    waitsUntil: NotRequired[int]
    """When a `waiting` task becomes ready."""
    after: NotRequired[list[str]]
    attempts: list[Attempt]
    escalation: NotRequired[Escalation]
    result: NotRequired[Any]
    doneAt: NotRequired[int]
    receipt: NotRequired[str]
    links: NotRequired[list[TaskLink]]
    """The provider's page for each resource that the task created."""
    decision: NotRequired[TaskDecision]
    """The most recent decision on the task."""
    guarantee: NotRequired[str]
    """For an effect: what is guaranteed after a crash and during a partition."""
    idempotencyKey: NotRequired[str]
    """For an effect: the idempotency key of the last attempt."""
    steps: NotRequired[list[str]]
    spend: NotRequired[TaskSpend]
    """The amount that is spent from a budget when the task is done."""


class DisputedValueOriginal(TypedDict):
    """For a later write: the value of this side that had collided."""

    value: NotRequired[Any]
    dot: Dot
    at: int


class DisputedValue(TypedDict):
    key: str
    type: str
    path: Any
    """For a record: the names that lead to the field."""
    value: NotRequired[Any]
    """For a counter: `{ added, subtracted }`, the totals of the writing node."""
    omittedBytes: int
    """The size of a value that is too long to show, otherwise 0."""
    dot: Dot
    at: int
    agent: str
    """Its author. A later write stays on the side whose value it has replaced."""
    original: NotRequired[DisputedValueOriginal]
    """For a later write: the value of this side that had collided."""
    repeated: NotRequired[bool]
    """A conditional write named the value that the field had. No read shows it."""


class EntryState(TypedDict):
    key: str
    exists: bool
    value: NotRequired[Any]
    """What a read returns. Omitted for a document and for a large entry."""


class ConflictSide(TypedDict):
    name: str
    """Pass it to `pick`. It is the agent's name, or `deletion`."""
    agent: NotRequired[str]
    at: NotRequired[int]
    """The time of its newest value that collided."""
    values: list[DisputedValue]
    """Its values that are in dispute."""
    canPick: bool
    discards: NotRequired[list[DisputedValue]]
    """What was written after the collision had merged, and picking this side would undo."""
    result: NotRequired[list[EntryState]]
    """The entries as picking this side would leave them."""


class ConflictPremise(TypedDict):
    key: str
    path: Any
    read: NotRequired[Any]
    """The value that was read. Omitted if there was none, or the log no longer has it."""
    actual: NotRequired[Any]
    """The value that had replaced it by the time of the write."""
    agent: str
    """The agent that wrote `actual`."""
    at: int


class ConflictPassageSide(TypedDict):
    agent: str
    dots: list[Dot]
    """This writer's conflicting edits, oldest first."""
    text: str
    """The passage with this writer's edits, but without those of the other writers."""
    inserted: str
    deleted: str


class ConflictPassage(TypedDict):
    key: str
    merged: str
    """The passage as it reads now."""
    sides: list[ConflictPassageSide]


class ConflictVerdict(TypedDict):
    agent: str
    """An agent, or `detector:NAME`."""
    at: int
    reason: NotRequired[str]
    model: NotRequired[str]
    """The model that the detector called."""
    score: NotRequired[float]
    """From 0 (compatible) to 1 (contradictory)."""


class Choice(TypedDict):
    """`pick` keeps one side in the disputed fields. `write` corrects the entries, with one of `value`, `entries` and
    `operations`. `compensate` names an external action and, optionally, the side that it undoes. `dismiss` requires a
    reason."""

    kind: Literal["pick", "write", "keep-both", "compensate", "dismiss"]
    side: NotRequired[str]
    """The name of a side."""
    value: NotRequired[Any]
    """The right value of the one disputed field, or the correction of the only entry, as in `entries`."""
    entries: NotRequired[dict[str, Any]]
    """Corrections by key: the fields to set in a record or doc, the value of a register, counter, flag or set, or
    passages of a text with their replacements. `null` deletes an entry other than a register."""
    operations: NotRequired[list[dict[str, Any]]]
    action: NotRequired[str]


class ConflictDecision(TypedDict):
    agent: str
    at: int
    reason: NotRequired[str]
    dot: Dot
    choice: Choice
    """`pick` keeps one side in the disputed fields. `write` corrects the entries, with one of `value`, `entries` and
    `operations`. `compensate` names an external action and, optionally, the side that it undoes. `dismiss` requires a
    reason."""
    revision: str
    """The revision of the conflict on which it is based."""


class Triage(TypedDict):
    agent: str
    at: int
    reason: NotRequired[str]


class ConflictSnoozed(TypedDict):
    agent: str
    at: int
    reason: NotRequired[str]
    untilMs: int


class ConflictProposal(TypedDict):
    agent: str
    at: int
    reason: NotRequired[str]
    dot: Dot
    choice: Choice
    """`pick` keeps one side in the disputed fields. `write` corrects the entries, with one of `value`, `entries` and
    `operations`. `compensate` names an external action and, optionally, the side that it undoes. `dismiss` requires a
    reason."""
    revision: str
    """The revision of the conflict on which it is based."""
    confidence: NotRequired[float]
    """The proposer's confidence, from 0 to 1."""
    isStale: bool
    """What the proposal would change has changed since it was made."""


class ConflictNotification(TypedDict):
    level: int
    state: str
    node: str
    at: int


class ConflictCompensation(TypedDict):
    key: str
    state: str
    node: str
    at: int
    receipt: NotRequired[Any]
    failure: NotRequired[str]


class ConflictMissing(TypedDict):
    kind: Literal["resolver", "action"]
    name: str
    at: int


class Conflict(TypedDict):
    space: str
    id: str
    """The same on every node, and for every conflict on the same entry."""
    rule: str
    """The strictest rule among the reasons."""
    kind: str
    description: str
    """A description of this kind of conflict."""
    reasons: list[ConflictReason]
    """Everything that is wrong, the strictest rule first."""
    summary: str
    """What happened, naming the agents and entries involved."""
    severity: Literal["low", "medium", "high", "critical"]
    safe: Literal["keep-both", "hold", "keep-last"]
    """How the entries are treated until the conflict is decided."""
    decides: Literal["anyone", "agent", "person"]
    state: Literal["open", "closed"]
    revision: str
    """Identifies what is shown. A decision on it stays valid until the dispute changes, or what the decision would
    overwrite."""
    task: NotRequired[Task]
    """For an open task escalation: the task, with its attempts and the available options."""
    keys: list[str]
    """The keys of the entries involved."""
    sides: list[ConflictSide]
    """Ordered by their times, oldest first."""
    isTruncated: bool
    """More values are in dispute than are shown."""
    droppedValues: int
    """At least so many hidden values were dropped, because a field keeps 64."""
    current: list[EntryState]
    """The entries of an open conflict as they are now, and as `keep-both` and `dismiss` leave them."""
    premises: NotRequired[list[ConflictPremise]]
    """For a `stale` conflict that is read by its id: what the author read, and what was true by then."""
    passages: NotRequired[list[ConflictPassage]]
    """For an open `text` conflict that is read by its id: each disputed paragraph, with every writer's version."""
    verdicts: NotRequired[list[ConflictVerdict]]
    """The agents or detector that raised the conflict, with their reasons."""
    duplicateRisk: Literal["none", "high"]
    """`high`: each side may have had an external effect."""
    advice: str
    """What to do next."""
    canWriteValue: bool
    """`write` with a value is allowed: the conflict is about a single value."""
    decisions: list[ConflictDecision]
    """The decisions on this subject that are still on record, oldest first."""
    contradictory: bool
    """The conflict is open because two concurrent decisions differ."""
    repeats: int
    """The number of earlier decisions on this subject."""
    isEscalated: bool
    """The conflict blocks writes and no policy or resolver will decide it, so it needs an approver."""
    isRepeated: bool
    """The conflict recurs so often that its cause should be fixed."""
    stage: Literal["open", "acknowledged", "assigned", "proposed", "snoozed", "resolved", "dismissed"]
    owner: NotRequired[str]
    assigned: NotRequired[Triage]
    acknowledged: NotRequired[Triage]
    snoozed: NotRequired[ConflictSnoozed]
    proposals: list[ConflictProposal]
    notifications: list[ConflictNotification]
    """The notifications sent. Level 0 is the first target; later targets are notified once the conflict is overdue."""
    compensations: list[ConflictCompensation]
    """Compensating actions and their outcomes. `key` is the idempotency key of the action."""
    missing: list[ConflictMissing]
    """Resolvers and actions that a policy or decision names, but that no live node provides."""
    raisedAt: int
    """When this node first saw the conflict open. Due times count from then."""
    dueAt: int
    overdue: bool


class ConflictPage(TypedDict):
    conflicts: list[Conflict]
    cursor: NotRequired[str]


class BulkChoice(TypedDict):
    """`keep-first` and `keep-last` pick the side that wrote first or last, except in a text or against a deletion. No
    pick is made that would discard a later write."""

    kind: Literal["pick", "keep-first", "keep-last", "keep-both", "dismiss"]
    side: NotRequired[str]
    """For `pick`: the name of the side, which is an agent or `deletion`."""


class ConflictHistoryItem(TypedDict):
    key: str
    dot: Dot
    at: int
    agent: str
    reason: NotRequired[str]
    cleared: bool
    purged: NotRequired[bool]
    changes: list[CellChange]
    isDisputed: bool
    seenBy: list[str]


class ConflictStatsClosedBy(TypedDict):
    """With `since`: the number of conflicts closed by policies, persons and agents."""

    policy: int
    person: int
    agent: int


class ConflictStats(TypedDict):
    space: str
    open: int
    closed: int
    """Decided conflicts whose records are still kept."""
    pending: int
    """Changes that this node has yet to evaluate."""
    unexamined: int
    """Writes that a detector failed on, or had no room for."""
    rulesVersion: int
    rules: list[str]
    notEvaluated: list[str]
    """Rules that this node cannot evaluate: they need a newer version, or a detector that this node does not have."""
    closedBy: NotRequired[ConflictStatsClosedBy]
    """With `since`: the number of conflicts closed by policies, persons and agents."""


class RaiseResponse(TypedDict):
    version: str
    """A causal token of this write."""
    durable: bool
    """The write is as durable as requested."""
    changed: bool
    """False if the write changed nothing."""
    confirmed: NotRequired[bool]
    """For a conditional write: false if it went ahead although another node may have won too."""
    replayed: NotRequired[bool]
    """The response was replayed from an earlier request with the same `Idempotency-Key`."""
    reached: NotRequired[Reached]
    space: str
    conflict: NotRequired[Conflict]
    result: str
    """The id of the conflict."""


class ConflictActionResponse(TypedDict):
    version: str
    """A causal token of this write."""
    durable: bool
    """The write is as durable as requested."""
    changed: bool
    """False if the write changed nothing."""
    confirmed: NotRequired[bool]
    """For a conditional write: false if it went ahead although another node may have won too."""
    replayed: NotRequired[bool]
    """The response was replayed from an earlier request with the same `Idempotency-Key`."""
    reached: NotRequired[Reached]
    space: str
    conflict: NotRequired[Conflict]
    result: NotRequired[Literal["open", "closed"]]
    """For `resolve`: `open` if the entries still show a reason for the conflict."""


class ResolveAllResponseProblem(TypedDict):
    space: str
    id: str
    message: str


class ResolveAllResponse(TypedDict):
    resolved: int
    """The number of conflicts that were decided and are closed."""
    remaining: int
    """The number of matching conflicts that are still open."""
    problems: list[ResolveAllResponseProblem]
    """Why the first of the remaining conflicts are still open."""


class AuditLine(TypedDict):
    number: int
    """The sequence number, starting at 1, without gaps."""
    at: int
    """The time of the event, by the clock of this node."""
    what: str
    """The kind of event. For conflicts: `opened` and `ended` (without a decision; neither is logged at severity `low`),
    `closed` (a decision), a triage event, or `rules-apart` (concurrent rule declarations). For external resources and
    tasks: `wanted` and `unwanted` (desired state set or deleted), `drifted`, `repaired`, `effect`, `decided`. For
    budgets: `reclaimed`. For the fleet: `space-deleted`, `token-rotated`, `evicted`."""
    space: str
    id: str
    """The id of the conflict or task, or the kind and id of the resource."""
    rule: str
    """The rule of the conflict. Empty for other events."""
    agent: str
    reason: NotRequired[str]
    revision: str
    """For a decision: the revision that it was based on."""
    dot: NotRequired[str]
    """The delta that caused the event."""
    details: Any
    previous: str
    """The hash of the previous line."""
    hash: str
    subject: str
    """The entries, task or resource that the line concerns."""
    summary: str
    """The agent's action, as a phrase."""


class AuditPage(TypedDict):
    lines: list[AuditLine]
    after: NotRequired[int]
    """The `after` value for the next page."""
    before: NotRequired[int]
    """The `before` value for the next page, if the request had `before`."""


class AuditReportBroken(TypedDict):
    number: int
    reason: str


class AuditReport(TypedDict):
    """Store `last` elsewhere to be able to prove later that no earlier line was changed."""

    node: str
    """The node that this audit log belongs to."""
    isIntact: bool
    lines: int
    broken: NotRequired[AuditReportBroken]
    first: int
    next: int
    anchor: str
    last: str


class TaskDetailsProgress(TypedDict):
    id: str
    state: NotRequired[Literal["ready", "waiting", "blocked", "running", "escalated", "done", "cancelled"]]
    summary: NotRequired[str]


class TaskDetails(TypedDict):
    id: str
    """The task name and key, such as `review/40`."""
    title: str
    """The `title` of the task's input, or one derived from its name and key."""
    kind: NotRequired[Literal["effect", "workflow"]]
    """An `effect` changes external state. A `workflow` runs other tasks as steps."""
    state: Literal["ready", "waiting", "blocked", "running", "escalated", "done", "cancelled"]
    label: Literal["queued", "running", "awaiting_approval", "action_attempted", "pending_receipt", "verification_required", "unknown_outcome", "needs_reconciliation", "escalated", "receipt_recorded", "complete", "resolved_with_explanation", "failed"]
    """A more detailed state."""
    summary: str
    """Explains why the task is in this state."""
    stuckMs: NotRequired[int]
    """How long the task has made no progress. Set only if that is much longer than is typical."""
    input: Any
    context: NotRequired[Any]
    """What the caller that added the task observed."""
    priority: int
    notBefore: NotRequired[int]
    waitsUntil: NotRequired[int]
    """When a `waiting` task becomes ready."""
    after: NotRequired[list[str]]
    attempts: list[Attempt]
    escalation: NotRequired[Escalation]
    result: NotRequired[Any]
    doneAt: NotRequired[int]
    receipt: NotRequired[str]
    links: NotRequired[list[TaskLink]]
    """The provider's page for each resource that the task created."""
    decision: NotRequired[TaskDecision]
    """The most recent decision on the task."""
    guarantee: NotRequired[str]
    """For an effect: what is guaranteed after a crash and during a partition."""
    idempotencyKey: NotRequired[str]
    """For an effect: the idempotency key of the last attempt."""
    steps: NotRequired[list[str]]
    spend: NotRequired[TaskSpend]
    """The amount that is spent from a budget when the task is done."""
    progress: NotRequired[list[TaskDetailsProgress]]
    """The steps of a workflow, in order. Steps that were deleted, or that the caller may not read, have no state."""


class Breaker(TypedDict):
    name: str
    agent: str
    state: Literal["open", "half_open"]
    """`open`: the agent gets no tasks of this name for `leftMs`. `half_open`: it gets them again, and the next failure
    reopens the breaker."""
    leftMs: NotRequired[int]


class TaskPage(TypedDict):
    """A page. It may be empty and still have a cursor."""

    tasks: list[Task]
    breakers: NotRequired[list[Breaker]]
    """Circuit breakers: agents that this node has paused for a task name after repeated failures."""
    waitingMs: NotRequired[int]
    """How long the oldest ready task of this name has been waiting."""
    cursor: NotRequired[str]


class Effect(TypedDict):
    """Marks the task as an external effect, so a lost attempt is not retried blindly."""

    idempotencyWindowMs: NotRequired[int]
    """How long the provider deduplicates calls by idempotency key."""
    visibilityDelayMs: NotRequired[int]
    """Set if the provider can be queried for the resource: the maximum delay until a new resource is visible."""
    allowDuplicates: NotRequired[bool]
    """If both sides of a partition act, the task is done instead of being escalated as a duplicate."""
    link: NotRequired[str]
    """URL template of the provider's page for the resource. Must contain `{receipt}`."""


class Spend(TypedDict):
    """Reserved when the task starts, and spent when it is done."""

    budget: str
    amount: int
    nonRefundable: NotRequired[bool]
    """The amount is not refunded if the task is undone."""


class TaskSettings(TypedDict):
    """The settings in the task record. If the worker requires others, finish with `laterMs` and `settings`."""

    effect: NotRequired[Effect]
    """Marks the task as an external effect, so a lost attempt is not retried blindly."""
    exclusive: NotRequired[bool]
    """Only one node at a time works on the task, even during a partition. Requires an arbiter."""
    approve: NotRequired[bool]
    """The task needs approval before its first attempt."""
    spend: NotRequired[Spend]
    """Reserved when the task starts, and spent when it is done."""
    undo: NotRequired[bool]
    """The result can be compensated by the task `NAME:undo`."""


class TakenTask(TypedDict):
    id: str
    """The task name and key, such as `review/40`."""
    attempt: str
    """The attempt id, as returned by `next`."""
    fence: int
    """The fencing token, which increases with each attempt. A resource can reject a token lower than one it has
    seen."""
    leaseMs: float
    input: Any
    context: NotRequired[Any]
    previousAttempts: list[Attempt]
    """Earlier attempts that failed or were lost, oldest first."""
    idempotencyKey: str
    """The key to pass with every mutating call to the provider. It stays the same until it is certain that the call had
    no effect."""
    settings: NotRequired[TaskSettings]
    """The settings in the task record. If the worker requires others, finish with `laterMs` and `settings`."""
    isDoubtful: NotRequired[bool]
    """An earlier attempt may have taken effect. Check the provider before calling it, or finish with `isUnknown`."""
    isAccepted: NotRequired[bool]
    """The provider has accepted an earlier call. Check for its result, and do not call again."""
    isApproved: NotRequired[bool]
    """The task has been approved."""
    hasWaited: NotRequired[bool]
    """The last check did not find the resource at the provider, and the visibility delay has passed since."""


class Question(TypedDict):
    """Makes the task a question. No worker runs it, and its result is the answer."""

    question: str
    options: NotRequired[list[str]]
    owner: NotRequired[str]
    effects: NotRequired[list[str]]
    """The consequence of each option."""


class Schedule(TypedDict):
    """Makes the task recurring. Each run is a separate task, named after its scheduled time."""

    cron: str
    """Minute, hour, day of the month, month and day of the week."""
    timeZone: NotRequired[str]
    """UTC by default."""
    missed: NotRequired[Literal["last", "all", "none"]]
    """Which missed runs to make up for: `last` by default."""


class AddTaskResponse(TypedDict):
    task: str
    """The task name and key, such as `review/40`."""
    added: bool
    """False if the task already existed."""
    version: str
    """The version of the task's entry after the write, for `after`."""


class DecideTaskResponse(TypedDict):
    decided: bool
    effect: NotRequired[str]
    """What the decision does."""
    version: str
    """The version of the task's entry after the write, for `after`."""


class MemoryDisputedBy(TypedDict):
    conflict: str
    """The id of the open conflict between the two memories."""
    id: str
    """The entry key of the memory, used to correct or remove it."""
    about: str
    """The subject, such as `customers/bob`."""
    text: str
    """What the rival states, truncated if it is long."""
    by: str
    at: int


class Memory(TypedDict):
    id: str
    """The entry key of the memory, used to correct or remove it."""
    about: str
    """The subject, such as `customers/bob`."""
    key: str
    value: dict[str, Any]
    """`{text}` for a fact, `{text, to}` for a relation, or the value that was set."""
    by: str
    """The agent that last modified it."""
    at: int
    """When it was last modified, in milliseconds since the epoch."""
    createdAt: int
    """When it was added."""
    version: NotRequired[str]
    """For `reads` in a later write. A line of a file has none."""
    expires: NotRequired[int]
    """When it expires."""
    reason: NotRequired[str]
    replaces: NotRequired[str]
    """The memory that this one corrected."""
    isUnconfirmed: NotRequired[bool]
    """It mentions a subject for which its writer is not an [authorized author](../guide/memory.md#authors-of-facts)."""
    disputedBy: NotRequired[list[MemoryDisputedBy]]
    """Up to four memories that may [contradict this one](../guide/memory.md#contradictions)."""
    score: NotRequired[float]
    """Relevance to the query. Comparable only within one response."""


class MemoryPage(TypedDict):
    """A page. It may be empty and still have a cursor."""

    memories: list[Memory]
    cursor: NotRequired[str]


class MemorySearch(TypedDict):
    """Best match first."""

    memories: list[Memory]
    by: list[Literal["keyword", "semantic"]]
    """The search methods that were used."""
    fallbackReason: NotRequired[str]
    """Why semantic search was not used, although the node has a model."""
    pendingEmbeddings: NotRequired[int]
    """The number of memories that have no embedding yet, and so match only by keyword."""


class NewMemory(TypedDict):
    about: str
    """The subject, such as `customers/bob`."""
    text: NotRequired[str]
    """A fact."""
    to: NotRequired[str]
    """With `text`: the target subject of a relation."""
    value: NotRequired[dict[str, Any]]
    """Instead of `text`: any object, which replaces the value under `key`."""
    key: NotRequired[str]
    replaces: NotRequired[str]
    """The id of the memory that this one corrects. That memory is removed."""
    expires: NotRequired[int]
    """The expiry time in milliseconds since the epoch. Overrides `ttlMs`."""
    isDefault: NotRequired[bool]
    """Write the value only if there is none under its key."""


class StoredMemory(TypedDict):
    id: str
    """The entry key of the memory, used to correct or remove it."""
    isNew: bool
    isFound: NotRequired[bool]
    """False if the memory is not searchable on this node, because its writer has exhausted its index quota."""
    version: NotRequired[str]
    """If `reads` has the id: the version for the next write to it."""


class RemovedMemory(TypedDict):
    id: str
    """The entry key of the memory, used to correct or remove it."""
    wasThere: bool
    version: NotRequired[str]
    """If `reads` has the id: the version for the next write to it."""


class MemoryChanges(TypedDict):
    memories: list[StoredMemory]
    removed: list[RemovedMemory]


class ChangeMemoriesResponse(TypedDict):
    version: str
    """A causal token of this write."""
    durable: bool
    """The write is as durable as requested."""
    changed: bool
    """False if the write changed nothing."""
    confirmed: NotRequired[bool]
    """For a conditional write: false if it went ahead although another node may have won too."""
    replayed: NotRequired[bool]
    """The response was replayed from an earlier request with the same `Idempotency-Key`."""
    reached: NotRequired[Reached]
    result: MemoryChanges


class Grant(TypedDict):
    space: str
    """A space name, or `*` for all spaces."""
    prefix: str
    isKey: NotRequired[bool]
    """The grant covers only the entry whose key equals `prefix`."""
    permissions: list[Literal["read", "write", "work", "spend", "resolve", "run", "admin"]]


class Identity(TypedDict):
    id: str
    """`token:` followed by the token id; `jwt:` followed by the agent of a signed token; `local` or `socket` for a
    caller that needs no token; or `agent:` followed by the name of an agent with its own socket."""
    agent: NotRequired[str]
    """The agent to which its writes are attributed. If absent, each request may name one."""
    grants: list[Grant]


class NodeStatusUnreachableSeed(TypedDict):
    address: str
    reason: str


class NodeStatusMembershipProgress(TypedDict):
    """How far a large first catch-up is."""

    receivedBytes: int
    totalBytes: int
    """An estimate, from the share of the cells that has arrived."""
    remainingMs: NotRequired[int]
    """The estimated time until all data has arrived. Merging follows."""
    mergedPercent: NotRequired[int]
    """Present once all data has arrived."""


class NodeStatusMembership(TypedDict):
    state: Literal["waiting", "refused", "catching-up", "member", "evicted"]
    """Only a `member` is ready. `waiting`: no seed has answered. `refused`: the fleet does not admit the node.
    `catching-up`: it is fetching the data for the first time. `evicted`: it has stopped serving."""
    reason: NotRequired[str]
    """Why the node is not a member."""
    progress: NotRequired[NodeStatusMembershipProgress]
    """How far a large first catch-up is."""


class NodeStatusLastScrub(TypedDict):
    """The most recent scrub of the store."""

    atMs: int
    damages: int


class NodeStatusVerified(TypedDict):
    """The most recent comparison of all spaces with all peers; see `GET /v1/verify`."""

    atMs: int
    equal: bool


class NodeStatusLatencyDisk(TypedDict):
    """Time until a batch of writes was on this node's disk."""

    medianMs: float
    p99Ms: float
    maxMs: float
    count: int
    """The number of samples."""


class NodeStatusLatency(TypedDict):
    """Latencies of the writes in the last ten minutes. `GET /v1/replication` reports the replication lag."""

    disk: NotRequired[NodeStatusLatencyDisk]
    """Time until a batch of writes was on this node's disk."""


class PeerMissing(TypedDict):
    """Known missing changes: `locally` those that only the peer has, `onPeer` those that only this node has."""

    locally: int
    onPeer: int


class Peer(TypedDict):
    node: str
    name: NotRequired[str]
    """The peer's `--name`, or its host name. Absent if this node has never learned it."""
    state: Literal["alive", "suspect", "dead", "left", "unknown"]
    """`unknown`: the peer is on the roster, but this node has not heard of it since starting."""
    nameCollisions: list[str]
    """Spaces for which the peer has a different space with the same name."""
    unreplicatedSpaces: int
    """The number of the peer's spaces that this node could not create. The log has the reasons."""
    zone: str
    problem: NotRequired[str]
    """The problem that the peer advertises: `full` or `failing` while its store rejects writes."""
    aheadMs: NotRequired[float]
    """The peer's clock minus this node's, if the skew makes them reject each other."""
    refusal: NotRequired[str]
    """For an unreachable peer, why it and this node refused each other at their last contact."""
    version: str
    """The Skein version that the peer runs."""
    linked: bool
    diskless: NotRequired[bool]
    """The peer keeps its data only in memory. It is dropped once it has closed or is unreachable."""
    onRoster: bool
    """Whether log pruning waits for the peer."""
    unreachableForMs: NotRequired[float]
    """For a `dead` peer, the time since it was first suspected. For an `unknown` one, since it was last linked."""
    address: NotRequired[str]
    lastSeenAgoMs: NotRequired[float]
    """Time since its last message."""
    missing: PeerMissing
    """Known missing changes: `locally` those that only the peer has, `onPeer` those that only this node has."""
    queueBytes: int
    """Bytes queued for it."""
    pruning: NotRequired[str]
    """How long its missing changes have blocked log pruning. Absent if they block none."""


class NodeStatusFleet(TypedDict):
    gaps: int
    lagMs: float
    queueBytes: int
    resuming: NotRequired[bool]
    """The node has restarted, and is fetching what it missed."""


class NodeStatusArbiter(TypedDict):
    name: str
    """The arbiter's address, without secrets."""
    state: Literal["up", "unreachable", "disabled"]
    """`unreachable`: the arbiter does not respond. `disabled`: this node must not use it. Exclusive tasks wait in both
    cases."""
    sinceMs: int
    reason: NotRequired[str]
    waiting: NotRequired[int]
    """The number of exclusive tasks that are waiting for the arbiter."""


class NodeStatus(TypedDict):
    node: str
    version: str
    """The Skein version that the node runs."""
    origin: str
    state: Literal["open", "full", "failing", "closed"]
    """`full` or `failing` while the store rejects writes. Accepted writes stay in memory and are retried."""
    waitingBytes: int
    """Bytes that have not been written to disk yet."""
    addresses: list[str]
    """Where other nodes can dial this one."""
    listening: list[str]
    """The bound addresses. They differ from `addresses` only if the node advertises others."""
    join: list[str]
    unreachableSeeds: list[NodeStatusUnreachableSeed]
    """Join addresses that currently lead to no peer, with the reason why the last attempt failed."""
    membership: NodeStatusMembership
    lastMember: NotRequired[bool]
    """All other members have left or were forgotten."""
    opening: dict[str, Any]
    lastScrub: NotRequired[NodeStatusLastScrub]
    """The most recent scrub of the store."""
    verified: NotRequired[NodeStatusVerified]
    """The most recent comparison of all spaces with all peers; see `GET /v1/verify`."""
    spaces: list[SpaceStatus]
    name: str
    """The node's name: `--name`, or else its host name."""
    socket: NotRequired[str]
    """The path of the node's socket. Only a caller with `admin` sees it."""
    latency: NodeStatusLatency
    """Latencies of the writes in the last ten minutes. `GET /v1/replication` reports the replication lag."""
    peers: list[Peer]
    fleet: NodeStatusFleet
    arbiter: NotRequired[NodeStatusArbiter]


class Visibility(TypedDict):
    here: bool
    reached: list[str]
    missing: list[str]
    waited: NotRequired[Reached]


class SpaceVerdictPeer(TypedDict):
    node: str
    verdict: Literal["equal", "different", "undecided", "unreachable", "name_collision"]
    """`undecided`: the peer has applied other writes than this node, so their roots cannot match yet."""
    root: NotRequired[str]
    keys: list[str]
    """The keys that are known to differ."""


class SpaceVerdict(TypedDict):
    space: str
    root: str
    peers: list[SpaceVerdictPeer]


class ConflictEvent(TypedDict):
    space: str
    id: str
    rule: str
    severity: Literal["low", "medium", "high", "critical"]
    keys: list[str]
    change: str
    """`opened`, `changed` or `closed`, or what was done about the conflict, such as `assigned`."""
    escalationReason: NotRequired[str]
    """For a task escalation: the reason for it."""
    local: bool
    """An agent on this node made the change."""
    by: NotRequired[Literal["policy", "person", "agent"]]
    """For `closed`: the kind of agent that decided, if there was a decision."""
    waitedMs: NotRequired[int]
    """For `closed`: how long the conflict was open on this node."""
    repeats: NotRequired[int]
    """For `opened`: the number of earlier decisions on the same subject."""
