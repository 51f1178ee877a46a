/**
 * The registry of all errors that Skein throws deliberately. docs/reference/errors.md is generated from this table.
 * Programming errors are assertions (assert.ts) and have no code.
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

const rows = {
  invalid_argument: {
    meaning: 'An argument is missing, has the wrong type or is out of range.',
    action: 'Correct the call; the message names the argument.',
  },
  method_not_allowed: {
    meaning: 'The path exists, but not with this HTTP method.',
    action: 'Use a method that the `Allow` header lists.',
  },
  invalid_key: {
    meaning: 'An entry key, space name or agent name is empty, too long, reserved, or not well-formed Unicode.',
    action: 'Use a valid name; see docs/reference/limits.md for the maximum lengths.',
  },
  invalid_value: {
    meaning: 'A value cannot be stored: NaN, an infinity, a lone surrogate, a function or a hole in an array.',
    action: 'Send JSON data; the message gives the path of the invalid value.',
  },
  reserved_name: {
    meaning: 'A field is named `__proto__`, which JavaScript objects cannot hold safely.',
    action: 'Rename the field.',
  },
  too_large: {
    meaning: 'A key, a value, a delta or a collection exceeds its limit.',
    action: 'Split it; see docs/reference/limits.md.',
  },
  response_too_large: {
    meaning: 'The entry is too large for one response.',
    action: 'Read it in pages, with `limit` and `cursor`. For a log, `newest` reads only the newest items.',
  },
  too_many_origins: {
    meaning:
      'The space has reached its limit of origins. Each new node that writes to it adds one permanently, and so does each crash.',
    action:
      'Copy its entries to another space and delete this one. Short-lived processes should share a long-running node (`skein up`, `openOrConnect`).',
  },
  too_deep: {
    meaning: 'A value is nested deeper than the limit.',
    action: 'Flatten it; see docs/reference/limits.md.',
  },
  unknown_type: {
    meaning: 'There is no CRDT type or operation with that name.',
    action: 'Use one of the names that the message lists.',
  },
  type_mismatch: {
    meaning: 'The entry exists with a different type.',
    action: 'Delete the entry first, or use another key.',
  },
  schema_violation: {
    meaning: "A local write would violate the space's schema.",
    action: 'Correct the value at the path that the message names.',
  },
  counter_overflow: {
    meaning: 'A counter or budget would exceed the largest exact integer (2^53 - 1).',
    action: 'Count in larger units.',
  },
  budget_exceeded: {
    meaning: 'This node does not hold enough escrow rights to spend that amount.',
    retry: true,
    action:
      'Retry shortly, or pass `waitMs`: the node is requesting rights from its peers. Unreachable nodes keep theirs, and `skein budget` lists them. Otherwise spend less, or grant more.',
  },
  unknown_reservation: {
    meaning: 'This node has no open reservation with that id. It was settled, refunded, or made on another node.',
    action: 'Settle it on the node that made it. A reservation can be settled only once.',
  },
  reservation_pending: {
    meaning:
      'The reservation predates a restart of this node, and some members have not yet confirmed that they have all writes from before the restart.',
    state: 'unchanged: the reservation remains',
    retry: true,
    action: 'Retry shortly. If the error persists, `skein peers` shows which member has not confirmed.',
  },
  budget_not_deletable: {
    meaning: 'A budget cannot be deleted, because its spending must remain on record.',
    action: 'Revoke the remaining amount instead.',
  },
  claim_held: {
    meaning: 'Another agent holds the claim and it has not expired.',
    retry: true,
    action: 'Wait until it is released or expires.',
  },
  stale_fence: {
    meaning: 'Another holder has taken over the claim, or a newer attempt has taken over the task.',
    action: 'Stop the work that the fence protected, then acquire the claim or take a task again.',
  },
  task_escalated: {
    meaning: 'The task is escalated and awaits a decision, for example because all its attempts failed.',
    action: 'Run `skein tasks show`, which prints the command for each possible decision.',
  },
  task_cancelled: {
    meaning: 'The task was cancelled.',
    action: 'None, or `skein tasks retry` if it should run after all.',
  },
  arbiter_missing: {
    meaning: 'Exclusive tasks require an arbiter, and this node has none configured or lacks the package for it.',
    action: 'Set `arbiter` on every node (`skein up --arbiter`). If a package is missing, the message names it.',
  },
  arbiter_unreachable: {
    meaning: 'The arbiter did not respond, or rejected the request. The message says which.',
    state: 'unchanged: no attempt was started',
    retry: true,
    action:
      'None, if it is rare: exclusive tasks resume when the arbiter responds. Otherwise check its address, its credentials and the network path.',
  },
  arbiter_mismatch: {
    meaning: 'This node uses a different arbiter from the rest of the fleet, or one that has lost its data.',
    action: 'Correct `arbiter` on this node. Until then it runs no exclusive tasks; other tasks are unaffected.',
  },
  arbiter_unsupported: {
    meaning: 'The storage does not enforce conditional writes, so it cannot serve as an arbiter.',
    action: 'Choose another arbiter. `skein arbiter check` tests one.',
  },
  out_of_range: {
    meaning: 'A position is outside the list or text.',
    action: 'Read the length first; another writer may have changed it.',
  },
  document_invalid: {
    meaning:
      'The bytes are not a valid Yjs update (V1) or Automerge change, or declare more content than they contain.',
    action: 'Send the bytes exactly as the library produced them; for Yjs, in format V1.',
  },
  update_pending: {
    meaning: 'The Yjs update depends on edits that this node does not have.',
    state: 'stored, but not in the document until those edits arrive',
    retry: true,
    action: 'Send the missing edits, or the whole state of the document.',
  },
  update_incomplete: {
    meaning: 'The Yjs update depends on edits that this node does not have, and cannot wait for them.',
    retry: true,
    action: 'Send the missing edits first, or the whole state of the document.',
  },
  automerge_missing: {
    meaning:
      'Automerge cannot be loaded. A client needs it for a change function, and a node for any entry of type `doc`.',
    action: 'Install `@automerge/automerge`.',
  },
  documents_failed: {
    meaning: 'Automerge ran out of memory in this process. No entry of type `doc` can be read or written.',
    state: 'unchanged; other types still work',
    retry: true,
    action: 'Retry shortly: `skein up` restarts automatically. An application that embeds the node must be restarted.',
  },
  nested_transaction: {
    meaning: '`transact` was called inside `transact` of the same node.',
    action: 'Use a single transaction, or run them sequentially.',
  },
  space_deleted: {
    meaning: 'The handle belongs to a space that was deleted.',
    action: 'Get the space from the node again. This creates a new, empty one.',
  },
  not_held: {
    meaning:
      'This node does not hold the space: its `spaces` setting excludes it, or it was dropped. `holders` in the details lists the live members that hold it.',
    action:
      "Use a holder, or add one to the client's list of nodes. To hold the space here, add its name to `spaces` and restart the node.",
  },
  catching_up: {
    meaning:
      'This node has not joined its fleet yet, or is fetching the space for the first time, so an entry that it lacks may exist. The message says which, and why.',
    retry: true,
    action:
      'Retry; clients do so automatically. If a seed is unreachable or rejects the node, correct `join` or the fleet key. Pass `local` to accept the incomplete local state.',
  },
  last_copy: {
    meaning:
      'A space was not dropped, or a member was not forgotten or evicted, because no other live host keeps a copy of the space.',
    action:
      'Let another host hold the space first, or start one that holds it. To give the space up, use `skein spaces delete`, or remove the member with `--yes` (`force`).',
  },
  busy: {
    meaning: 'Too many writes are waiting for the disk, or a client has too many pending requests.',
    retry: true,
    action: 'Await an earlier write, then retry.',
  },
  closed: {
    meaning: 'The node or the client is closed or closing.',
    state: 'durable writes are kept; writes that were not yet on disk may be lost',
    action: 'Open the node again.',
  },
  store_full: {
    meaning:
      'The disk rejected a write. Writes that already returned are kept in memory and retried; reads still work.',
    retry: true,
    action: 'Free disk space. The node then accepts writes again.',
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
    meaning: 'The data directory was written by a newer version of Skein.',
    action: 'Run that version or a later one.',
  },
  store_foreign: {
    meaning: 'The directory contains something that is not a Skein store.',
    action: 'Choose another directory, for instance with `skein up --dir DIR`.',
  },
  store_corrupt: {
    meaning: 'Data on disk is corrupt. The message names the range that may be lost.',
    state: 'nothing was overwritten',
    action:
      'Open with `onCorruption: "quarantine"` (`skein up --quarantine`) to move the directory aside and start empty, or restore a backup.',
  },
  store_failed: {
    meaning: 'The storage engine failed; the cause is attached.',
    state: 'writes that already returned are kept in memory and retried',
    retry: true,
    action: 'Check the cause. If it persists, reopen the node.',
  },
  backup_invalid: {
    meaning: 'The file is not a Skein backup, is truncated, or has a wrong checksum.',
    state: 'nothing was restored',
    action: 'Use another backup.',
  },
  embeddings_failed: {
    meaning: 'The embedding model did not respond, or returned an invalid response.',
    retry: true,
    action: 'The message has the reason. Check `embeddingsModel` and `embeddingsUrl` in docs/reference/config.md.',
  },
  file_failed: {
    meaning: 'A file cannot be read or written; the cause is attached.',
    retry: true,
    action: 'Check the path, its permissions and the free space on its disk.',
  },
  target_exists: {
    meaning: 'The target of a backup or restore already exists.',
    action: 'Choose a path that does not exist yet. Skein never overwrites a target.',
  },
  malformed: {
    meaning: 'The bytes are not valid Skein data.',
    action: 'Report it: the bytes come from a corrupt file, a faulty peer or an unrelated application.',
  },
  invalid_token: {
    meaning: 'The token was not issued by this version of Skein, or belongs to another space.',
    action: 'Start without a token, and use only tokens that the node returns.',
  },
  invalid_address: {
    meaning: 'No available transport can listen on or dial that address.',
    action: 'Use an address like `ws://host:7400` or `/ip4/10.0.0.1/tcp/7400`; the message says what is wrong.',
  },
  address_in_use: {
    meaning: 'Another process is already listening on that address.',
    retry: true,
    action: 'Stop the other process, or use another port.',
  },
  address_unavailable: {
    meaning: 'This host cannot listen on that address: it belongs to another host, or the port is not permitted.',
    action: 'Choose an address of this host, and a port that this user may open.',
  },
  transport_missing: {
    meaning: 'An address or a setting needs a transport whose packages are not installed.',
    action: 'Install `skein-libp2p` with the command in the message, or use `ws://` addresses.',
  },
  fleet_key_required: {
    meaning: 'Without a fleet key, a node listens on and dials only loopback addresses.',
    action: 'Create a fleet key and distribute it to every node, or use a loopback address.',
  },
  fleet_key_invalid: {
    meaning: 'The value is not a fleet key, or the key was truncated or altered.',
    action: 'Copy the complete key; it starts with `skf1_`.',
  },
  identity_corrupt: {
    meaning: 'The identity key in the data directory is missing or corrupt.',
    state: 'nothing was overwritten',
    action: 'Restore the file from a copy. Without it, the node can only rejoin under a new identity.',
  },
  peer_unreachable: {
    meaning: 'No node responded at that address in time.',
    retry: true,
    action: 'Check that a node is running there. Nodes and clients keep dialling it.',
  },
  peer_rejected: {
    meaning:
      'The peer closed the connection during the handshake: it has a different fleet key, is at its connection limit, or is not a Skein node.',
    retry: true,
    action:
      'Compare the fleet keys. The peer logs the reason, but does not disclose it to unauthenticated connections.',
  },
  peer_unauthenticated: {
    meaning: 'The peer did not prove that it knows the fleet key and owns its identity, or its certificate is invalid.',
    retry: true,
    action: 'Check which process is listening on that address. No data was sent to it.',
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
  name_taken: {
    meaning:
      'This diskless node lost contact with the hosts that lent it its writer name, and another node may have taken over the name and its history.',
    state: 'lost, unless a peer had confirmed it',
    action: 'Open the node again.',
  },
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
  aborted: {
    meaning: 'The caller cancelled the operation.',
    retry: true,
    action: 'None.',
  },
  unauthenticated: {
    meaning: 'The request has no token, or one that is invalid, expired or revoked.',
    action: 'Send `Authorization: Bearer ...` with a token from this node, or a JWT whose key it trusts.',
  },
  forbidden: {
    meaning: 'The caller lacks the permission for this operation.',
    action:
      "Request a token with that permission for the space and prefix that the message names. For an agent with a manifest, add it to the manifest's `rights`.",
  },
  host_rejected: {
    meaning: 'The Host header names a host that is not configured. This may be a DNS rebinding attack from a web page.',
    action: 'Use a loopback name, or configure the name of this host (`skein up --http-names`).',
  },
  origin_rejected: {
    meaning: 'The request comes from a web page whose origin is not configured.',
    action: "Allow the origin (`skein up --http-origins`), or route the page's requests through your own server.",
  },
  not_found: {
    meaning: 'This node has no such route, space or entry.',
    action: 'Check the name. A recent write on another node may not have replicated yet.',
  },
  version_mismatch: {
    meaning: 'The entry does not have the version that the request requires.',
    action: 'Read the entry again and reconsider the write; `version` in the error details is the current one.',
  },
  idempotency_conflict: {
    meaning: 'The Idempotency-Key was already used for a different request.',
    action: 'Use a new key for each request, and reuse a key only for retries.',
  },
  rate_limited: {
    meaning: 'The caller sent too many requests or invalid tokens, or has too many open streams.',
    retry: true,
    action: 'Wait for the time in Retry-After. Batch writes with transact, or use the stream.',
  },
  unsupported_media: {
    meaning: 'The body is not JSON, is not labelled as JSON, or is compressed with something other than gzip.',
    action: 'Send `Content-Type: application/json`, plain or with gzip.',
  },
  listen_failed: {
    meaning: 'The listen address is in use, belongs to another host, or is not permitted.',
    retry: true,
    action: 'Stop the process that uses it, or choose another address.',
  },
  outcome_unknown: {
    meaning: 'A write was sent but got no response: its node failed, the caller aborted it, or the client was closed.',
    state: 'unknown: the write was applied once, or not at all',
    action: 'Read the entry to find out whether the write was applied.',
  },
  replica_behind: {
    meaning:
      "This node has not yet applied the writes that the token names or, after a failover, the client's own writes.",
    retry: true,
    action: 'Wait longer, or use the node that wrote them.',
  },
  undo_unavailable: {
    meaning: 'Edits of a text cannot be reverted completely, because they are no longer recorded. Nothing was changed.',
    action: 'Undo only later edits with `since`, or edit the text.',
  },
  checkpoint_incomplete: {
    meaning:
      'A LangGraph checkpoint refers to chunks of large values that were deleted, either with its thread or by a prune that was unaware of its host. Or a `DeltaChannel` depends on deleted checkpoints.',
    action:
      'Resume an earlier checkpoint by its id, or delete the thread. `details.parent` names the previous checkpoint, or `details.channel` the channel.',
  },
  unknown_conflict: {
    meaning: 'The space has no conflict with that id.',
    action: 'List the conflicts. One that another node detected may not have replicated yet.',
  },
  conflict_closed: {
    meaning: 'The conflict is already resolved or dismissed.',
    action: 'Read the decision. A new one is possible only after another branch reopens the conflict.',
  },
  space_mismatch: {
    meaning: 'Another node independently created, and perhaps deleted, a space of the same name.',
    state: 'unchanged: each node keeps its own space, and the two are not replicated',
    action:
      'Export the space with the lower generation, or the only one that remains. Delete that space, and import the export. All nodes then have the entries of both.',
  },
  rules_outdated: {
    meaning:
      'An application declared rules for a space that already has newer rules, or different rules of the same version.',
    state: 'the existing rules remain in force',
    action: 'Update that application, or declare the rules under a version higher than both.',
  },
  constraint_violation: {
    meaning: "The write would violate a `unique`, `reference`, `bound` or `schema` rule on this node's replica.",
    action:
      'Change the write, or change both entries in one transaction. The details contain `rule`, `key` and `other`.',
  },
  entry_held: {
    meaning: 'An open conflict blocks writes to the entry on this node.',
    action: 'Resolve the conflict that `conflict` names, or wait until it is closed. Then retry the write.',
  },
  not_permitted: {
    meaning:
      "This caller may not perform the action: the decision is reserved for the space's human approvers, the agent requested the approval itself, or the attempt belongs to another agent.",
    action: 'Have an operator decide, in the console or with `skein tasks decide`. You may propose a decision.',
  },
  rules_superseded: {
    meaning: 'The space already has rules of a higher version, or different rules of the same version.',
    action: 'Read the rules of the space. To replace them, declare yours under a higher version.',
  },
  conflict_changed: {
    meaning: 'The conflict has a new branch or decision since the revision that you read.',
    action: 'Read it again before you decide.',
  },
} as const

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
