/**
 * The registry of all errors that Skein throws deliberately. docs/reference/errors.md is generated from this table.
 * A code stands for a reaction of the caller: failures that call for the same one share a code, and differ in their
 * message and details. Programming errors are assertions (assert.ts) and have no code.
 */

interface ErrorInfo {
  /** The cause, in one or two sentences. */
  readonly meaning: string
  /**
   * The state in which the error leaves the data. The default is "unchanged". Do not reword that string, because
   * applications compare against it.
   */
  readonly state: string
  /** Whether the same call may succeed later. Defaults to false. */
  readonly retry: boolean
  /** What the user should do. */
  readonly action: string
}

const everyApplication = {
  outcome_unknown: {
    meaning: 'A write was sent but got no response: its node failed, the caller aborted it, or the client was closed.',
    state: 'unknown: the write was applied once, or not at all',
    action:
      'Repeat the write only if applying it twice is harmless, as with `set`. A read that lacks the write proves nothing until the node that received it is back and has synced.',
  },
  catching_up: {
    meaning:
      'This node has not joined its fleet yet, or is fetching the space for the first time, so an entry that it lacks may exist. A node that its fleet refuses also rejects writes with this code, and a restarted node rejects a conditional write if the writes that it missed are still arriving at the timeout. A damaged entry fails with it until a peer has repaired it. The message says which, and why.',
    retry: true,
    action:
      'Retry; clients do so automatically. If a seed is unreachable or rejects the node, correct `join` or the join token. A read of entries can pass `local` to accept the incomplete local state.',
  },
  evicted: {
    meaning: 'This node has been evicted from its fleet, and has stopped serving. The message says by whom.',
    action:
      'Use another node; clients with several do so automatically. To readmit this one, start it with the current join token. On its host, `local` reads its stale state.',
  },
  replica_behind: {
    meaning:
      "This node has not yet applied the writes that the token names or, after a failover, the client's own writes.",
    retry: true,
    action: 'Wait longer, or use the node that wrote them.',
  },
  busy: {
    meaning:
      'Too many writes are waiting for the disk, the store is being reopened, an index for the rules is being built, a client has too many pending requests, or a diskless node cannot send its earlier writes yet.',
    retry: true,
    action: 'Await an earlier write, or wait a moment, then retry.',
  },
  peer_unreachable: {
    meaning: 'No node responded at that address in time.',
    retry: true,
    action: 'Check that a node is running there. Nodes and clients keep dialling it.',
  },
  closed: {
    meaning: 'The node or the client is closed or closing.',
    state: 'durable writes are kept; writes that were not yet on disk may be lost',
    action: 'Open the node again.',
  },
} as const

const rejectedWrites = {
  version_mismatch: {
    meaning: 'An entry named in `basedOn`, or the conflict being decided, has changed since the caller read it.',
    action:
      'Reconsider the write in view of the current state. The details have the `version` of the entry and, unless it is large, its `value`; or the `revision` of the conflict.',
  },
  claim_held: {
    meaning: 'The claim is held, perhaps under the name of the caller, and has not expired.',
    retry: true,
    action: 'Wait until it is released or expires. Its holder extends it with `renew`, or `skein claim --fence`.',
  },
  stale_fence: {
    meaning: 'Another holder has taken over the claim, or a newer attempt has taken over the task.',
    action: 'Stop the work that the fence protected, then acquire the claim or take a task again.',
  },
  budget_exceeded: {
    meaning: 'This node does not hold enough escrow rights to spend that amount.',
    retry: true,
    action:
      'If the whole fleet has too little, spend less, or ask an operator to grant more. Otherwise retry later: unreachable nodes keep their rights, and `skein budget` lists them. An embedded node waits for rights only with `waitMs`.',
  },
  reservation_pending: {
    meaning:
      'The reservation predates a restart of this node, and some members have not yet confirmed that they have all writes from before the restart.',
    state: 'unchanged: the reservation remains',
    retry: true,
    action: 'Retry shortly. If the error persists, `skein peers` shows which member has not confirmed.',
  },
  constraint_violation: {
    meaning:
      "The write would violate a rule on this node's replica: an invariant such as `unique`, or a step that `transition` or `exclusive` forbids.",
    action:
      'Change the write, or change both entries in one transaction. The details contain `rule`, `key` and `other`.',
  },
  schema_violation: {
    meaning: 'The write would violate a schema of the space.',
    action: 'Correct the fields that the message names. The details contain `key` and `issues`.',
  },
  entry_held: {
    meaning: 'An open conflict blocks writes to the entry on this node, or a person must decide it before a removal.',
    action: 'Resolve the conflict whose id is in the details, or wait until it is closed. Then retry the write.',
  },
  type_mismatch: {
    meaning: 'The entry exists with a different type.',
    action: 'Delete the entry first, or use another key.',
  },
  out_of_range: {
    meaning: 'A position is outside the list or text, or a counter or budget would exceed 2^53 - 1.',
    action: 'Read the entry first; another writer may have changed it. For an overflow, count in larger units.',
  },
  invalid_operation: {
    meaning:
      'The entry or node does not allow the operation: a budget cannot be deleted, a reservation is not open here, edits are too old to undo, or the node cannot leave.',
    action: 'Do not repeat the call. The message gives the reason.',
  },
  idempotency_conflict: {
    meaning: 'The Idempotency-Key was already used for a different request.',
    action: 'Use a new key for each request, and reuse a key only for retries.',
  },
  deadline_exceeded: {
    meaning: 'The write reached the node after its `deadline`, so its client may have given it up.',
    retry: true,
    action:
      "Send it again with a later deadline; clients do so automatically. `at` in the details is the node's clock.",
  },
  update_incomplete: {
    meaning: 'The Yjs update depends on edits that this node does not have.',
    retry: true,
    action: 'Send the missing edits first, or the whole state of the document.',
  },
} as const

const requests = {
  invalid_argument: {
    meaning: 'The call is wrong: an argument, name, value or address is missing or invalid.',
    action: 'Correct the call; the message says what is wrong.',
  },
  invalid_token: {
    meaning: 'The token was not issued by this version of Skein, or belongs to another space.',
    action: 'Start without a token, and use only tokens that the node returns.',
  },
  too_large: {
    meaning: 'A value, a delta or a collection is larger, or nested deeper, than its limit.',
    action: 'Split or flatten it; see docs/reference/limits.md.',
  },
  response_too_large: {
    meaning: 'The entry is too large for one response.',
    action: 'Read it in pages, with `limit` and `cursor`. For a log, `newest` reads only the newest items.',
  },
  not_found: {
    meaning: 'This node has no such route, space, entry or conflict.',
    action: 'Check the name. A recent write on another node may not have replicated yet.',
  },
  aborted: {
    meaning: 'The caller cancelled the operation, or the grants of its token changed meanwhile.',
    retry: true,
    action: 'Repeat the call if you still need it.',
  },
  unauthenticated: {
    meaning: 'The request has no token, or one that is invalid, expired or revoked.',
    action: 'Send `Authorization: Bearer ...` with a token from this node, or a JWT whose key it trusts.',
  },
  forbidden: {
    meaning:
      "The caller lacks the permission for this operation, or the node does not accept the request's Host or Origin header.",
    action: 'Request a token with the permission that the message names, or change the setting that it names.',
  },
  rate_limited: {
    meaning: 'The caller sent too many requests or invalid tokens, or has too many open streams.',
    retry: true,
    action: 'Wait for the time in Retry-After. Batch writes with transact, or use the stream.',
  },
  allowance_exceeded: {
    meaning: 'The agent has written as many bytes as its token allows per hour.',
    retry: true,
    action:
      'Wait for `retryAfterMs` in the details, and write less. An operator can issue a token with a larger allowance.',
  },
  method_not_allowed: {
    meaning: 'The path exists, but not with this HTTP method.',
    action: 'Use a method that the `Allow` header lists.',
  },
  unsupported_media: {
    meaning: 'The body is not JSON, is not labelled as JSON, or is compressed with something other than gzip.',
    action: 'Send `Content-Type: application/json`, plain or with gzip.',
  },
} as const

const work = {
  conflict_closed: {
    meaning: 'The conflict is already resolved or dismissed.',
    action: 'Read the decision. A new one is possible only if the conflict opens again.',
  },
  not_permitted: {
    meaning:
      "This caller may not perform the action: the decision is reserved for the space's human approvers, the agent requested the approval itself, or the attempt belongs to another agent.",
    action: 'Have an operator decide, in the console or with `skein tasks decide`. You may propose a decision.',
  },
  rules_superseded: {
    meaning:
      'The space already has rules of a higher version, or different rules of the same version. They remain in force.',
    action: 'Read the rules of the space. To replace them, declare yours under a higher version.',
  },
  task_escalated: {
    meaning: 'The task is escalated and awaits a decision, for example because all its attempts failed.',
    action: 'Run `skein tasks show`, which prints the command for each possible decision.',
  },
  task_cancelled: {
    meaning: 'The task was cancelled.',
    action: 'None, or `skein tasks retry` if it should run after all.',
  },
  checkpoint_incomplete: {
    meaning:
      'A LangGraph checkpoint refers to chunks of large values that were deleted, either with its thread or by a prune that was unaware of its host. Or a `DeltaChannel` depends on deleted checkpoints.',
    action:
      'Resume an earlier checkpoint by its id, or delete the thread. `details.parent` names the previous checkpoint, or `details.channel` the channel.',
  },
} as const

const replication = {
  replication_timeout: {
    meaning: 'Too few members acknowledged the write in time. The message names the lagging members.',
    state: 'unchanged: the write is kept locally and is still being replicated',
    retry: true,
    action: 'Wait longer, or check the members that the message names.',
  },
  writes_lost: {
    meaning: 'A diskless node was closed, and no peer confirmed its last writes. `spaces` in the details lists where.',
    state: 'the node is closed; the writes are lost unless a peer received them',
    action: 'Repeat the work, or give the node a `dir`. To wait longer, await `synced()` before closing.',
  },
  name_taken: {
    meaning:
      'This diskless node lost contact with the hosts that lent it its writer name, and another node may have taken over the name and its history.',
    state: 'lost, unless a peer had confirmed it',
    action: 'Open the node again.',
  },
  not_held: {
    meaning:
      'This node does not hold the space: its `spaces` setting excludes it, or it was dropped. `holders` in the details lists the live members that hold it.',
    action:
      "Use a holder, or add one to the client's list of nodes. To hold the space here, add its name to `spaces` and restart the node.",
  },
  space_deleted: {
    meaning: 'The handle belongs to a space that was deleted, with its rules and schemas.',
    action:
      'Get the space from the node again. This creates a new, empty one. A client declares its definition again by itself, and its writes succeed once that is in force.',
  },
  space_mismatch: {
    meaning: 'Another node independently created, and perhaps deleted, a space of the same name.',
    state: 'unchanged: each node keeps its own space, and the two are not replicated',
    action:
      'Export the space with the lower generation, or the only one that remains. Delete that space, and import the export. All nodes then have the entries of both.',
  },
  last_copy: {
    meaning:
      'A space was not dropped, or a member was not forgotten or evicted, because no other live host keeps a copy of the space.',
    action:
      'Let another host hold the space first, or start one that holds it. To give the space up, use `skein spaces delete`, or remove the member with `--yes` (`force`).',
  },
  too_many_origins: {
    meaning:
      'The space has reached its limit of origins. Each new node that writes to it adds one permanently, and so does each crash.',
    action:
      'Copy its entries to another space and delete this one. Short-lived processes should share a long-running node (`skein up`, `openOrConnect`).',
  },
} as const

const hosts = {
  misconfigured: {
    meaning:
      'A setting or an optional package that the operation needs is missing or wrong: the arbiter, the join token, libp2p or Automerge.',
    action: 'Correct the setting, or install the package, that the message names.',
  },
  dependency_failed: {
    meaning:
      'The arbiter, the embedding model or Automerge failed or did not respond. Operations that do not need it still work.',
    retry: true,
    action: 'Retry. If the error persists, check the dependency that the message names, and its settings.',
  },
  listen_failed: {
    meaning: 'The listen address is in use, belongs to another host, or has a port that this user may not open.',
    retry: true,
    action: 'Stop the process that uses it, or choose another address.',
  },
  file_failed: {
    meaning: 'A file cannot be read or written; the cause is attached.',
    retry: true,
    action: 'Check the path, its permissions and the free space on its disk.',
  },
  malformed: {
    meaning: 'A backup, an export, a token file or a message from a peer is truncated, corrupt or in another format.',
    action:
      'Use another copy of the file, or correct the line that the message names. If the bytes come from a peer, report it.',
  },
  store_full: {
    meaning:
      'The disk is full. Writes that already returned are kept. Reads still work, and so do deletions unless the reserve for them is gone too.',
    retry: true,
    action: 'Delete entries or spaces, remove other files, or enlarge the disk. The node then accepts writes again.',
  },
  store_locked: {
    meaning: 'Another process has this data directory open.',
    retry: true,
    action: 'Stop the other process, or use another directory.',
  },
  store_permission: {
    meaning: 'This user cannot create, read or write the data directory.',
    action: 'Correct the permissions or choose another directory.',
  },
  store_newer: {
    meaning: 'The data directory or backup was written by a newer version of Skein.',
    action: 'Run that version or a later one.',
  },
  store_foreign: {
    meaning: 'The directory contains something that is not a Skein store.',
    action: 'Choose another directory, for instance with `skein up --dir DIR`.',
  },
  store_corrupt: {
    meaning: 'Data or the identity key on disk is corrupt. The message says what may be lost.',
    state: 'nothing was overwritten',
    action:
      "Restore a backup. Or, if the data is corrupt, open with `onCorruption: 'quarantine'` (`skein up --quarantine`) to move it aside and start empty. If only the redo log is corrupt, that keeps the database.",
  },
  store_failed: {
    meaning: 'The storage engine failed; the cause is attached.',
    state: 'writes that already returned are kept in memory and retried',
    retry: true,
    action: 'Check the cause. If it persists, reopen the node.',
  },
} as const

const links = {
  peer_rejected: {
    meaning:
      'The link was refused: one of the two nodes is not a member, or the peer is at its connection limit, or is not a Skein node.',
    retry: true,
    action:
      'Check which process listens on that address, and compare the join tokens. A peer that rejects a connection logs the reason.',
  },
  peer_protocol: {
    meaning:
      'The peer violated the link protocol: malformed bytes, an oversized message, or a message that failed authentication.',
    state: 'unchanged; the link was closed',
    retry: true,
    action: 'None, if it is rare: the node reconnects. Otherwise check the network equipment between the two nodes.',
  },
  peer_slow: {
    meaning: 'The peer reads too slowly: its send queue exceeded the limit.',
    state: 'unchanged; the link was closed, and the peer catches up later',
    retry: true,
    action: 'Check the load on that node, and the network path to it.',
  },
  peer_lost: {
    meaning: 'The connection was lost, or the peer stopped responding.',
    state: 'unchanged; the link was closed',
    retry: true,
    action: 'None: the node reconnects.',
  },
} as const

/** The codes by subject, under the headings of the errors page. */
export const errorGroups = {
  'Every application': everyApplication,
  'Rejected writes': rejectedWrites,
  'Requests and permissions': requests,
  'Conflicts, tasks and checkpoints': work,
  'Spaces and replication': replication,
  'The host and its disk': hosts,
  'Links between nodes': links,
}

const rows = { ...everyApplication, ...rejectedWrites, ...requests, ...work, ...replication, ...hosts, ...links }

export type ErrorCode = keyof typeof rows

export const errorTable: Readonly<Record<ErrorCode, ErrorInfo>> = Object.fromEntries(
  Object.entries(rows).map(([code, row]) => [code, { state: 'unchanged', retry: false, ...row }]),
) as Record<ErrorCode, ErrorInfo>

// The class must have no private members. Otherwise TypeScript treats the copies in two Skein packages as incompatible.
/** An error that Skein throws deliberately. `code` is stable; the message is for humans. */
export class SkeinError extends Error {
  override readonly name: string = 'SkeinError'
  readonly code: ErrorCode
  /** Machine-readable details, such as the path, the limit or the range. */
  readonly details: Readonly<Record<string, unknown>>

  constructor(code: ErrorCode, message: string, details: Readonly<Record<string, unknown>> = {}, cause?: unknown) {
    super(message, cause === undefined ? undefined : { cause })
    this.code = code
    this.details = details
  }

  /**
   * Makes `instanceof` check the error's name instead of its prototype, because each Skein package has its own copy of
   * this class and an application may load several packages.
   */
  static override [Symbol.hasInstance](value: unknown): value is SkeinError {
    return value instanceof Error && value.name === 'SkeinError'
  }

  get retryable(): boolean {
    return errorTable[this.code].retry
  }

  get hint(): string {
    return errorTable[this.code].action
  }
}

/** Reports whether an operation failed only for now, as a read does while the store is being reopened. */
export function isBusy(error: unknown): error is SkeinError {
  return error instanceof SkeinError && error.code === 'busy'
}
