# Generated from the registries of operations, errors and limits by `npm run docs`. Do not edit.
"""How requests may be repeated, what errors mean for a caller, and the limits that a client checks."""

from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

STREAM_PROTOCOL: Final = "skein.1"

Repetition = Literal["read", "idempotent", "numbered", "same-node", "never"]
"""Where a request may be sent again after its response was lost.

A `read` and an `idempotent` change may go to any node. Only the node that received it recognizes a `numbered` write,
by `once` or its idempotency key, and a `same-node` write, by its other arguments.
"""

REPETITION: Final[Mapping[str, Repetition]] = {
    "acceptArbiter": "never",
    "ack": "numbered",
    "activity": "read",
    "addTask": "idempotent",
    "addToRoster": "never",
    "agent": "read",
    "agentHistory": "read",
    "agents": "read",
    "applyAgent": "never",
    "applyAgents": "never",
    "assign": "numbered",
    "audit": "read",
    "authors": "read",
    "barrier": "read",
    "beginTask": "same-node",
    "bench": "never",
    "benchProgress": "read",
    "budget": "read",
    "budgets": "read",
    "changeMemories": "numbered",
    "changes": "read",
    "checkArbiter": "read",
    "compensateTask": "same-node",
    "conflict": "read",
    "conflictActions": "read",
    "conflictGroups": "read",
    "conflictHistory": "read",
    "conflictStats": "read",
    "conflicts": "read",
    "count": "read",
    "createIndex": "idempotent",
    "customers": "read",
    "decideTask": "never",
    "declare": "idempotent",
    "declareSchemas": "idempotent",
    "delete": "numbered",
    "deleteAgent": "never",
    "deleteSpace": "numbered",
    "docChanges": "read",
    "drift": "read",
    "driftResource": "read",
    "dropIndex": "idempotent",
    "dropSpace": "never",
    "embedMemories": "never",
    "evict": "never",
    "explainAgent": "read",
    "exportJoinToken": "read",
    "find": "read",
    "forget": "never",
    "get": "read",
    "hasElement": "read",
    "health": "read",
    "heartbeatTask": "idempotent",
    "history": "read",
    "holdAgent": "never",
    "indexes": "read",
    "joinTokenStatus": "read",
    "lastWriteWins": "idempotent",
    "leave": "never",
    "list": "read",
    "listPresence": "read",
    "listTasks": "read",
    "log": "read",
    "logCounts": "read",
    "me": "read",
    "memories": "read",
    "nextTask": "idempotent",
    "op": "numbered",
    "peers": "read",
    "prefixes": "read",
    "preview": "read",
    "previewDecisions": "read",
    "propose": "numbered",
    "purge": "never",
    "purgeAll": "never",
    "purged": "read",
    "purgedAll": "read",
    "query": "read",
    "raise": "numbered",
    "readText": "read",
    "reclaimBudgets": "never",
    "releaseAgent": "never",
    "releaseTask": "same-node",
    "replication": "read",
    "resolve": "numbered",
    "resolveAll": "never",
    "revoke": "never",
    "rollbackAgent": "never",
    "roster": "read",
    "rotateJoinToken": "never",
    "schemas": "read",
    "searchMemories": "read",
    "setPeerAddress": "never",
    "setPresence": "idempotent",
    "snooze": "numbered",
    "space": "read",
    "spaces": "read",
    "status": "read",
    "stopBench": "never",
    "sync": "read",
    "synced": "read",
    "task": "read",
    "taskCounts": "read",
    "timeline": "read",
    "transact": "numbered",
    "undo": "idempotent",
    "undoProgress": "read",
    "verify": "read",
    "verifyAudit": "read",
    "verifyTask": "read",
    "versions": "read",
    "visibility": "read",
    "withdraw": "numbered",
}

CONDITIONAL_REPETITION: Final[Mapping[str, tuple[str, Repetition, Repetition]]] = {
    "finishTask": ("operations", "same-node", "idempotent"),
    "ops": ("once", "same-node", "never"),
    "writeForTask": ("request", "same-node", "never"),
}
"""An optional argument, the repetition of a request that has it, and that of one that does not."""

WRITES_WITH_DEADLINE: Final = frozenset({"changeMemories", "delete", "op", "ops", "transact"})
"""The writes that a node applies only until their `deadline`."""

ABSENCE_DEPENDENT_OPERATIONS: Final[Mapping[str, set[str]]] = {
    "claim": {"acquire", "renew", "check", "release", "forget"},
    "budget": {"grantOnce"},
    "text": {"saveVersion", "restoreVersion", "deleteVersion"},
}
"""The operations of each CRDT type that are conditional, or otherwise depend on the absence of their entry."""


def repetition_of(operation: str, arguments: Mapping[str, object]) -> Repetition:
    """Says where a request may be sent again. An unknown operation, as of a third party's plugin, never is."""
    if operation in CONDITIONAL_REPETITION:
        argument, present, absent = CONDITIONAL_REPETITION[operation]
        return absent if arguments.get(argument) is None else present
    return REPETITION.get(operation, "never")


ErrorCode = Literal[
    "outcome_unknown",
    "catching_up",
    "evicted",
    "replica_behind",
    "busy",
    "peer_unreachable",
    "closed",
    "version_mismatch",
    "claim_held",
    "stale_fence",
    "budget_exceeded",
    "reservation_pending",
    "constraint_violation",
    "schema_violation",
    "entry_held",
    "type_mismatch",
    "out_of_range",
    "invalid_operation",
    "idempotency_conflict",
    "deadline_exceeded",
    "update_incomplete",
    "invalid_argument",
    "invalid_token",
    "too_large",
    "response_too_large",
    "not_found",
    "aborted",
    "unauthenticated",
    "forbidden",
    "rate_limited",
    "allowance_exceeded",
    "method_not_allowed",
    "unsupported_media",
    "conflict_closed",
    "not_permitted",
    "rules_superseded",
    "task_escalated",
    "task_cancelled",
    "checkpoint_incomplete",
    "replication_timeout",
    "writes_lost",
    "name_taken",
    "not_held",
    "space_deleted",
    "space_mismatch",
    "last_copy",
    "too_many_origins",
    "misconfigured",
    "dependency_failed",
    "listen_failed",
    "file_failed",
    "malformed",
    "store_full",
    "store_locked",
    "store_permission",
    "store_newer",
    "store_foreign",
    "store_corrupt",
    "store_failed",
    "peer_rejected",
    "peer_protocol",
    "peer_slow",
    "peer_lost",
]


class ErrorInfo(NamedTuple):
    retry: bool
    """Whether the same call may succeed later."""
    state: str
    """The state in which the error leaves the data, such as `unchanged`."""
    action: str
    """What the user should do."""


ERRORS: Final[Mapping[str, ErrorInfo]] = {
    "outcome_unknown": ErrorInfo(
        False,
        "unknown: the write was applied once, or not at all",
        "Repeat the write only if applying it twice is harmless, as with `set`. A read that lacks the write proves nothing until the node that received it is back and has synced.",
    ),
    "catching_up": ErrorInfo(
        True,
        "unchanged",
        "Retry; clients do so automatically. If a seed is unreachable or rejects the node, correct `join` or the join token. A read of entries can pass `local` to accept the incomplete local state.",
    ),
    "evicted": ErrorInfo(
        False,
        "unchanged",
        "Use another node; clients with several do so automatically. To readmit this one, start it with the current join token. On its host, `local` reads its stale state.",
    ),
    "replica_behind": ErrorInfo(
        True,
        "unchanged",
        "Wait longer, or use the node that wrote them.",
    ),
    "busy": ErrorInfo(
        True,
        "unchanged",
        "Await an earlier write, or wait a moment, then retry.",
    ),
    "peer_unreachable": ErrorInfo(
        True,
        "unchanged",
        "Check that a node is running there. Nodes and clients keep dialling it.",
    ),
    "closed": ErrorInfo(
        False,
        "durable writes are kept; writes that were not yet on disk may be lost",
        "Open the node again.",
    ),
    "version_mismatch": ErrorInfo(
        False,
        "unchanged",
        "Reconsider the write in view of the current state. The details have the `version` of the entry and, unless it is large, its `value`; or the `revision` of the conflict.",
    ),
    "claim_held": ErrorInfo(
        True,
        "unchanged",
        "Wait until it is released or expires. Its holder extends it with `renew`, or `skein claim --fence`.",
    ),
    "stale_fence": ErrorInfo(
        False,
        "unchanged",
        "Stop the work that the fence protected, then acquire the claim or take a task again.",
    ),
    "budget_exceeded": ErrorInfo(
        True,
        "unchanged",
        "If the whole fleet has too little, spend less, or ask an operator to grant more. Otherwise retry later: unreachable nodes keep their rights, and `skein budget` lists them. An embedded node waits for rights only with `waitMs`.",
    ),
    "reservation_pending": ErrorInfo(
        True,
        "unchanged: the reservation remains",
        "Retry shortly. If the error persists, `skein peers` shows which member has not confirmed.",
    ),
    "constraint_violation": ErrorInfo(
        False,
        "unchanged",
        "Change the write, or change both entries in one transaction. The details contain `rule`, `key` and `other`.",
    ),
    "schema_violation": ErrorInfo(
        False,
        "unchanged",
        "Correct the fields that the message names. The details contain `key` and `issues`.",
    ),
    "entry_held": ErrorInfo(
        False,
        "unchanged",
        "Resolve the conflict whose id is in the details, or wait until it is closed. Then retry the write.",
    ),
    "type_mismatch": ErrorInfo(
        False,
        "unchanged",
        "Delete the entry first, or use another key.",
    ),
    "out_of_range": ErrorInfo(
        False,
        "unchanged",
        "Read the entry first; another writer may have changed it. For an overflow, count in larger units.",
    ),
    "invalid_operation": ErrorInfo(
        False,
        "unchanged",
        "Do not repeat the call. The message gives the reason.",
    ),
    "idempotency_conflict": ErrorInfo(
        False,
        "unchanged",
        "Use a new key for each request, and reuse a key only for retries.",
    ),
    "deadline_exceeded": ErrorInfo(
        True,
        "unchanged",
        "Send it again with a later deadline; clients do so automatically. `at` in the details is the node's clock.",
    ),
    "update_incomplete": ErrorInfo(
        True,
        "unchanged",
        "Send the missing edits first, or the whole state of the document.",
    ),
    "invalid_argument": ErrorInfo(
        False,
        "unchanged",
        "Correct the call; the message says what is wrong.",
    ),
    "invalid_token": ErrorInfo(
        False,
        "unchanged",
        "Start without a token, and use only tokens that the node returns.",
    ),
    "too_large": ErrorInfo(
        False,
        "unchanged",
        "Split or flatten it; see docs/reference/limits.md.",
    ),
    "response_too_large": ErrorInfo(
        False,
        "unchanged",
        "Read it in pages, with `limit` and `cursor`. For a log, `newest` reads only the newest items.",
    ),
    "not_found": ErrorInfo(
        False,
        "unchanged",
        "Check the name. A recent write on another node may not have replicated yet.",
    ),
    "aborted": ErrorInfo(
        True,
        "unchanged",
        "Repeat the call if you still need it.",
    ),
    "unauthenticated": ErrorInfo(
        False,
        "unchanged",
        "Send `Authorization: Bearer ...` with a token from this node, or a JWT whose key it trusts.",
    ),
    "forbidden": ErrorInfo(
        False,
        "unchanged",
        "Request a token with the permission that the message names, or change the setting that it names.",
    ),
    "rate_limited": ErrorInfo(
        True,
        "unchanged",
        "Wait for the time in Retry-After. Batch writes with transact, or use the stream.",
    ),
    "allowance_exceeded": ErrorInfo(
        True,
        "unchanged",
        "Wait for `retryAfterMs` in the details, and write less. An operator can issue a token with a larger allowance.",
    ),
    "method_not_allowed": ErrorInfo(
        False,
        "unchanged",
        "Use a method that the `Allow` header lists.",
    ),
    "unsupported_media": ErrorInfo(
        False,
        "unchanged",
        "Send `Content-Type: application/json`, plain or with gzip.",
    ),
    "conflict_closed": ErrorInfo(
        False,
        "unchanged",
        "Read the decision. A new one is possible only if the conflict opens again.",
    ),
    "not_permitted": ErrorInfo(
        False,
        "unchanged",
        "Have an operator decide, in the console or with `skein tasks decide`. You may propose a decision.",
    ),
    "rules_superseded": ErrorInfo(
        False,
        "unchanged",
        "Read the rules of the space. To replace them, declare yours under a higher version.",
    ),
    "task_escalated": ErrorInfo(
        False,
        "unchanged",
        "Run `skein tasks show`, which prints the command for each possible decision.",
    ),
    "task_cancelled": ErrorInfo(
        False,
        "unchanged",
        "None, or `skein tasks retry` if it should run after all.",
    ),
    "checkpoint_incomplete": ErrorInfo(
        False,
        "unchanged",
        "Resume an earlier checkpoint by its id, or delete the thread. `details.parent` names the previous checkpoint, or `details.channel` the channel.",
    ),
    "replication_timeout": ErrorInfo(
        True,
        "unchanged: the write is kept locally and is still being replicated",
        "Wait longer, or check the members that the message names.",
    ),
    "writes_lost": ErrorInfo(
        False,
        "the node is closed; the writes are lost unless a peer received them",
        "Repeat the work, or give the node a `dir`. To wait longer, await `synced()` before closing.",
    ),
    "name_taken": ErrorInfo(
        False,
        "lost, unless a peer had confirmed it",
        "Open the node again.",
    ),
    "not_held": ErrorInfo(
        False,
        "unchanged",
        "Use a holder, or add one to the client's list of nodes. To hold the space here, add its name to `spaces` and restart the node.",
    ),
    "space_deleted": ErrorInfo(
        False,
        "unchanged",
        "Get the space from the node again. This creates a new, empty one. A client declares its definition again by itself, and its writes succeed once that is in force.",
    ),
    "space_mismatch": ErrorInfo(
        False,
        "unchanged: each node keeps its own space, and the two are not replicated",
        "Export the space with the lower generation, or the only one that remains. Delete that space, and import the export. All nodes then have the entries of both.",
    ),
    "last_copy": ErrorInfo(
        False,
        "unchanged",
        "Let another host hold the space first, or start one that holds it. To give the space up, use `skein spaces delete`, or remove the member with `--yes` (`force`).",
    ),
    "too_many_origins": ErrorInfo(
        False,
        "unchanged",
        "Copy its entries to another space and delete this one. Short-lived processes should share a long-running node (`skein up`, `openOrConnect`).",
    ),
    "misconfigured": ErrorInfo(
        False,
        "unchanged",
        "Correct the setting, or install the package, that the message names.",
    ),
    "dependency_failed": ErrorInfo(
        True,
        "unchanged",
        "Retry. If the error persists, check the dependency that the message names, and its settings.",
    ),
    "listen_failed": ErrorInfo(
        True,
        "unchanged",
        "Stop the process that uses it, or choose another address.",
    ),
    "file_failed": ErrorInfo(
        True,
        "unchanged",
        "Check the path, its permissions and the free space on its disk.",
    ),
    "malformed": ErrorInfo(
        False,
        "unchanged",
        "Use another copy of the file, or correct the line that the message names. If the bytes come from a peer, report it.",
    ),
    "store_full": ErrorInfo(
        True,
        "unchanged",
        "Delete entries or spaces, remove other files, or enlarge the disk. The node then accepts writes again.",
    ),
    "store_locked": ErrorInfo(
        True,
        "unchanged",
        "Stop the other process, or use another directory.",
    ),
    "store_permission": ErrorInfo(
        False,
        "unchanged",
        "Correct the permissions or choose another directory.",
    ),
    "store_newer": ErrorInfo(
        False,
        "unchanged",
        "Run that version or a later one.",
    ),
    "store_foreign": ErrorInfo(
        False,
        "unchanged",
        "Choose another directory, for instance with `skein up --dir DIR`.",
    ),
    "store_corrupt": ErrorInfo(
        False,
        "nothing was overwritten",
        "Restore a backup. Or, if the data is corrupt, open with `onCorruption: 'quarantine'` (`skein up --quarantine`) to move it aside and start empty. If only the redo log is corrupt, that keeps the database.",
    ),
    "store_failed": ErrorInfo(
        True,
        "writes that already returned are kept in memory and retried",
        "Check the cause. If it persists, reopen the node.",
    ),
    "peer_rejected": ErrorInfo(
        True,
        "unchanged",
        "Check which process listens on that address, and compare the join tokens. A peer that rejects a connection logs the reason.",
    ),
    "peer_protocol": ErrorInfo(
        True,
        "unchanged; the link was closed",
        "None, if it is rare: the node reconnects. Otherwise check the network equipment between the two nodes.",
    ),
    "peer_slow": ErrorInfo(
        True,
        "unchanged; the link was closed, and the peer catches up later",
        "Check the load on that node, and the network path to it.",
    ),
    "peer_lost": ErrorInfo(
        True,
        "unchanged; the link was closed",
        "None: the node reconnects.",
    ),
}
"""By code. A newer node may send a code that is not here."""

# The limits, which docs/reference/limits.md explains.
AGENT_BYTES: Final = 128
CLIENT_CHARACTERS: Final = 16777216
CLIENT_FRAME_BYTES: Final = 67108864
CLIENT_FRAME_CHARACTERS: Final = 131072
CLIENT_REQUESTS: Final = 10240
IDEMPOTENCY_KEY_LENGTH: Final = 255
KEY_BYTES: Final = 512
PAGE_ITEMS: Final = 1000
PRESENCE_BYTES: Final = 4096
PRESENCE_MS: Final = 3600000
READ_BYTES: Final = 4194304
READ_CELLS: Final = 10000
REASON_BYTES: Final = 1024
REQUEST_BYTES: Final = 2097152
REQUEST_PARTS: Final = 125000
SESSION_RESPONSES: Final = 4096
SPACE_NAME_BYTES: Final = 128
STREAM_KEEPALIVE_MS: Final = 1000
STREAM_REQUESTS: Final = 1024
STREAM_ROWS: Final = 256
STREAM_WATCHES: Final = 2048
FOLLOWER_KEYS: Final = 128
TRANSACT_OPERATIONS: Final = 1000
TTL_MS: Final = 3155760000000
VALUE_BYTES: Final = 262144
VALUE_DEPTH: Final = 32
WAIT_MS: Final = 60000
WATCH_BUFFER: Final = 1024
