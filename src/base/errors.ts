/**
 * The registry of all errors that Skein throws deliberately. docs/reference/errors.md is generated from this table.
 * Programming errors are assertions (assert.ts) and have no code.
 */

interface ErrorInfo {
  /** The cause, in one or two sentences. */
  readonly meaning: string
  /** The effect on the data. Applications compare this with the exact string "unchanged", the default. */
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
  wrong_method: {
    meaning: 'The path exists, but not with this HTTP method.',
    action: 'Use a method that the header `Allow` lists.',
  },
  invalid_key: {
    meaning: 'An entry key, space name or agent name is empty, too long, reserved, or not well-formed Unicode.',
    action: 'Use another name; docs/reference/limits.md has the lengths.',
  },
  invalid_value: {
    meaning: 'A value cannot be stored: NaN, an infinity, a lone surrogate, a function or a hole in an array.',
    action: 'Send JSON data; the message names the part that is not.',
  },
  reserved_name: {
    meaning: 'A field is called `__proto__`, which JavaScript objects cannot hold safely.',
    action: 'Rename the field.',
  },
  too_large: {
    meaning: 'A key, a value, a delta or a collection exceeds its limit.',
    action: 'Split it; docs/reference/limits.md has the limits.',
  },
  answer_too_large: {
    meaning: 'The entry is too large to be read in one answer.',
    action: 'Read it in pages, with `limit` and `cursor`. For a log, `newest` reads only the newest items.',
  },
  too_many_origins: {
    meaning:
      'The space accepts no new writer. Each new node that writes to it adds one permanently, and so does each crash.',
    action:
      'Copy its entries to another space and delete this one. Programs that start often should share a node that keeps running (`skein up`, `openOrConnect`).',
  },
  too_deep: {
    meaning: 'A value is nested deeper than the limit.',
    action: 'Flatten it; docs/reference/limits.md has the limit.',
  },
  unknown_type: {
    meaning: 'There is no CRDT type or operation with that name.',
    action: 'Use one of those that the message lists.',
  },
  type_mismatch: {
    meaning: 'The entry exists with another type.',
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
    meaning: 'This node does not have the rights to spend that amount.',
    retry: true,
    action:
      'Retry in a moment: other nodes are being asked for some of their rights. Nodes that are away keep theirs, and `skein budget` names them. Otherwise spend less, or grant more.',
  },
  unknown_reservation: {
    meaning: 'This node has no open reservation with that id. It was settled, refunded or made at another node.',
    action: 'Settle it at the node that made it. A reservation can be settled only once.',
  },
  reservation_waits: {
    meaning:
      'The reservation was made before this node restarted, and some members have not yet confirmed that they have all writes from that time.',
    state: 'unchanged: the reservation remains',
    retry: true,
    action: 'Retry in a moment. If it persists, `skein peers` names the member that it waits for.',
  },
  budget_not_deletable: {
    meaning: 'A budget cannot be deleted, because its spending stays on record.',
    action: 'Revoke the rest of it.',
  },
  claim_held: {
    meaning: 'Another agent holds the claim and it has not expired.',
    retry: true,
    action: 'Wait until it is released or expires.',
  },
  stale_fence: {
    meaning: 'Another holder has taken over the claim, or another attempt the task.',
    action: 'Stop the work that it covered, and acquire the claim or take a task again.',
  },
  task_asks: {
    meaning: 'The task waits for a decision, for example because all its attempts failed.',
    action: 'Look at it with `skein tasks show`, which prints the commands that answer it.',
  },
  task_dropped: {
    meaning: 'Somebody decided that the task is not to be done.',
    action: 'Nothing, or `skein tasks retry` if it is to be done after all.',
  },
  arbiter_missing: {
    meaning: 'Exclusive work needs an arbiter, and this node has none, or lacks the package for it.',
    action: 'Set `arbiter` on every node (`skein up --arbiter`). The message names a package that is missing.',
  },
  arbiter_away: {
    meaning: 'The arbiter gave no answer, or refused it. The message says which.',
    state: 'unchanged: no attempt was begun',
    retry: true,
    action:
      'Nothing, if it is rare: exclusive work goes on when the arbiter answers. Otherwise check its address, its keys and the network to it.',
  },
  arbiter_differs: {
    meaning: 'This node uses another arbiter than the rest of the fleet, or one that has lost its data.',
    action: 'Correct `arbiter` on this node. Exclusive work stays closed here until then; other work goes on.',
  },
  arbiter_unfit: {
    meaning: 'The storage accepts the second of two writes that exclude each other, so it cannot be an arbiter.',
    action: 'Choose another arbiter. `skein arbiter check` tests one.',
  },
  out_of_range: {
    meaning: 'A position is outside the list or text.',
    action: 'Read the length first; another writer may have changed it.',
  },
  document_invalid: {
    meaning: 'The bytes are not a valid Yjs update (V1) or Automerge change, or claim more than they contain.',
    action: 'Send the bytes that the library produced; for Yjs in format V1.',
  },
  documents_failed: {
    meaning: 'Automerge ran out of memory in this process. No entry of type `doc` can be read or written.',
    state: 'unchanged; other types still work',
    retry: true,
    action: 'Retry in a moment: `skein up` restarts by itself. Restart a program that embeds the node.',
  },
  nested_transaction: {
    meaning: '`transact` was called inside `transact` of the same node.',
    action: 'Use one transaction, or one after the other.',
  },
  space_deleted: {
    meaning: 'The handle belongs to a space that was deleted.',
    action: 'Get the space from the node again. This creates a new, empty one.',
  },
  busy: {
    meaning: 'Too many writes wait for the disk, or too many requests of a client wait for its node.',
    retry: true,
    action: 'Await `durable` of an earlier write, then retry.',
  },
  closed: {
    meaning: 'The node or the client is closed or closing.',
    state: 'durable writes are kept; writes that still waited for the disk may be lost',
    action: 'Open the node again.',
  },
  store_full: {
    meaning: 'The disk refused a write. Writes that returned are kept in memory and retried; reads still work.',
    retry: true,
    action: 'Free space on the disk. The node then accepts writes again.',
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
  store_damaged: {
    meaning: 'The disk returned other bytes than were written. The message names the range that may be lost.',
    state: 'nothing was overwritten',
    action:
      'Open with `onDamage: "set-aside"` (`skein up --set-aside`) to move the directory aside and start empty, or restore a backup.',
  },
  store_failed: {
    meaning: 'The storage engine failed; the cause is attached.',
    state: 'writes that returned are kept in memory and retried',
    retry: true,
    action: 'Check the cause. If it persists, reopen the node.',
  },
  backup_invalid: {
    meaning: 'The file is not a Skein backup, is truncated, or has a wrong checksum.',
    state: 'nothing was restored',
    action: 'Use another backup.',
  },
  embeddings_failed: {
    meaning: 'The embedding model of this node did not answer, or not as it should.',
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
    action: 'Report it: such bytes come from a damaged file, a faulty peer or another program.',
  },
  invalid_token: {
    meaning: 'The token was not issued by this version of Skein, or belongs to another space.',
    action: 'Start without a token, and use the tokens that you are given.',
  },
  invalid_address: {
    meaning: 'The text is not an address that an available transport can listen on or dial.',
    action: 'Use an address like `ws://host:7400` or `/ip4/10.0.0.1/tcp/7400`; the message says what is wrong.',
  },
  address_in_use: {
    meaning: 'Another program already listens on that address.',
    retry: true,
    action: 'Stop the other program, or use another port.',
  },
  address_unavailable: {
    meaning: 'This host cannot listen on that address: it belongs to another host, or the port is not allowed.',
    action: 'Choose an address of this host, and a port that this user may open.',
  },
  transport_missing: {
    meaning: 'An address or a setting needs a transport whose packages are not installed.',
    action: 'Install the package `skein-libp2p`, or use `ws://` addresses.',
  },
  fleet_key_needed: {
    meaning: 'Without a fleet key, a node listens on and dials only loopback addresses.',
    action: 'Create a fleet key and give it to every node of the fleet, or use a loopback address.',
  },
  fleet_key_invalid: {
    meaning: 'The text is not a fleet key, or the key was truncated or changed.',
    action: 'Copy the complete key; it starts with `skf1_`.',
  },
  identity_damaged: {
    meaning: 'The identity key in the data directory is missing or damaged.',
    state: 'nothing was overwritten',
    action: 'Restore the file from a copy. Without it, the node can only return as a new node.',
  },
  peer_unreachable: {
    meaning: 'No node answered at that address in time.',
    retry: true,
    action: 'Check that a node runs there. This node retries by itself.',
  },
  peer_refused: {
    meaning:
      'The other side closed the connection during setup: it has another fleet key, is full, or is not a Skein node.',
    retry: true,
    action: 'Compare the fleet keys. The reason is only in the log of the other node, because strangers are not told.',
  },
  peer_unproven: {
    meaning:
      'The other side did not prove that it knows the fleet key and owns its identity, or its certificate is invalid.',
    retry: true,
    action: 'Check which program answers at that address. No data was sent to it.',
  },
  peer_protocol: {
    meaning: 'The other side violated the link protocol: invalid bytes, a message over the limit, or a broken seal.',
    state: 'unchanged; the link was closed',
    retry: true,
    action: 'Nothing, if it is rare: the node reconnects. Otherwise check the network equipment between the two nodes.',
  },
  peer_slow: {
    meaning: 'The other side reads too slowly: more bytes wait for it than the limit allows.',
    state: 'unchanged; the link was closed, and the peer catches up later',
    retry: true,
    action: 'Check the load of that node, and the network to it.',
  },
  peer_lost: {
    meaning: 'The connection was lost, or the other side no longer answers.',
    state: 'unchanged; the link was closed',
    retry: true,
    action: 'Nothing: the node reconnects.',
  },
  bucket_unfit: {
    meaning: 'The store of the bucket ignores or refuses `If-None-Match`, so two members could overwrite each other.',
    action: 'Use a store that has it, such as Amazon S3, R2, MinIO or Ceph. `skein doctor --bucket` tests one.',
  },
  bucket_refused: {
    meaning:
      'The bucket refused a request, because a key is wrong or a right is missing. The message names the request.',
    state: 'unchanged: the write remains here and is sent later',
    retry: true,
    action: 'Correct the keys or the policy of the bucket. The node retries by itself.',
  },
  bucket_foreign: {
    meaning: 'The prefix of the bucket belongs to another fleet, or no fleet key opens what is there.',
    action: 'Compare the name of the fleet and the fleet key with those of other members, or use another prefix.',
  },
  name_taken: {
    meaning:
      'This member has only a bucket, and was silent for more than ten minutes. Another member now continues the history under its name.',
    state: 'lost, if it had not reached the bucket',
    action: 'Open the node again.',
  },
  not_reached: {
    meaning: 'Too few members confirmed the write in time. The message names those that are behind.',
    state: 'unchanged: the write remains here and is still being sent',
    retry: true,
    action: 'Wait longer, or check the members that are named.',
  },
  aborted: {
    meaning: 'The caller cancelled the operation.',
    retry: true,
    action: 'Nothing.',
  },
  unauthenticated: {
    meaning: 'The request has no agent token, or one that this node does not know.',
    action: 'Send `Authorization: Bearer skt1_...` with a token that was created at this node and not revoked.',
  },
  forbidden: {
    meaning: 'The caller has no right to this operation.',
    action:
      'Ask for a token with that right for the space and the prefix that the message names. For an agent with a file, add it to `rights` there.',
  },
  host_refused: {
    meaning: 'The Host header has a name that is not configured. A web page may have been redirected to this address.',
    action: 'Use a loopback name, or configure the name of this host (`skein up --http-names`).',
  },
  origin_refused: {
    meaning: 'The request comes from a web page whose origin is not configured.',
    action: 'Configure the origin, or let the page use a server of yours.',
  },
  not_found: {
    meaning: 'This node has no such route, space or entry.',
    action: 'Check the name. A recent write at another node may not have arrived yet.',
  },
  version_mismatch: {
    meaning: 'The entry does not have the version that the request requires.',
    action: 'Read the entry again and decide anew; `version` in the answer is the current one.',
  },
  idempotency_conflict: {
    meaning: 'The Idempotency-Key was already used for another request.',
    action: 'Use a new key for each request, and the same key only to repeat it.',
  },
  rate_limited: {
    meaning: 'The caller sends too many requests or wrong tokens, or holds too many streams open.',
    retry: true,
    action: 'Wait for the time in Retry-After. Batch writes with transact, or use the stream.',
  },
  unsupported_media: {
    meaning:
      'The body is not JSON, its Content-Type does not say so, or it is compressed with something else than gzip.',
    action: 'Send `Content-Type: application/json`, plain or with gzip.',
  },
  listen_failed: {
    meaning: 'The address to listen on is in use, belongs to another host, or is not allowed.',
    retry: true,
    action: 'Stop the program that uses it, or choose another address.',
  },
  unanswered: {
    meaning:
      'A write was sent but not answered: the caller gave up, the client was closed, or another node now answers at that address.',
    state: 'unknown: the write was applied once, or not at all',
    action: 'Read the entry that it would have changed, then decide.',
  },
  behind: {
    meaning: 'This node has not yet applied the writes that the token names.',
    retry: true,
    action: 'Wait longer, or use the node that wrote them.',
  },
  history_pruned: {
    meaning:
      'The log of this node does not reach back to that time, or a value of then was overwritten and is no longer kept.',
    action: 'Ask for a later time, or ask a node that keeps its log for longer (`keepMs`).',
  },
  checkpoint_incomplete: {
    meaning:
      'A checkpoint of LangGraph refers to pieces of long values that were deleted: with its thread, or by a pruning that did not know of its host. Or a `DeltaChannel` is rebuilt from checkpoints that were deleted.',
    action:
      'Resume an earlier checkpoint by its id, or delete the thread. `details.parent` names the one before, or `details.channel` the channel.',
  },
  unknown_conflict: {
    meaning: 'The space has no conflict with that id.',
    action: 'List the conflicts. One that another node found may not have arrived yet.',
  },
  conflict_settled: {
    meaning: 'The conflict is already settled.',
    action: 'Read the decision. A new one is possible only after another branch reopens the conflict.',
  },
  space_apart: {
    meaning: 'Another node created, and perhaps deleted, a space of the same name independently of the one here.',
    state: 'unchanged: each node keeps its own, and they are not replicated',
    action:
      'Export the space with the lower generation, or the only one that is left. Delete that space, and import the export again. All nodes then have both.',
  },
  rules_older: {
    meaning: 'A program declared rules for a space that already has newer rules, or other rules of the same version.',
    state: 'the existing rules remain in force',
    action: 'Update that program, or declare the rules under a version that is higher than both.',
  },
  rule_suspended: {
    meaning: "A rule's own function threw, timed out or gave no answer. It is no longer called.",
    state: 'the write was applied, without the check by this rule',
    action: 'Fix the function, register it under a higher version, and declare the rules with that version.',
  },
  constraint_violation: {
    meaning: 'The write would break a `unique`, `reference`, `bound` or `schema` rule on the data that this node has.',
    action:
      'Change the write, or change both entries in one transaction. Programs find `rule`, `key` and `other` in the details.',
  },
  entry_held: {
    meaning: 'An open conflict blocks writes to the entry at this node.',
    action: 'Settle the conflict that `conflict` names, or wait until it is settled. Then write again.',
  },
  not_entitled: {
    meaning:
      'This is for somebody else: the rule reserves the decision for the `people` of the space, the agent asked for the approval itself, or the attempt is of another agent.',
    action: 'Let a person decide, in the console or with `skein tasks answer`. You may propose a decision.',
  },
  rules_superseded: {
    meaning: 'The space already has rules of a higher version, or other rules of the same version.',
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

  /** Matches by name, because each Skein package has its own copy of this class and an application may load several. */
  static override [Symbol.hasInstance](value: unknown): value is SkeinError {
    return value instanceof Error && value.name === 'SkeinError'
  }

  get retryable(): boolean {
    return this.#info.retry
  }

  get hint(): string {
    return this.#info.action
  }

  get #info(): ErrorInfo {
    return errorTable[this.code]
  }
}
