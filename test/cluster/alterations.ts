/**
 * Source patches with which a node can be started: a later version, or an injected bug that the checker must detect.
 */
import type { Check } from './guarantees.ts'

export interface Edit {
  readonly file: string
  readonly from: string
  readonly to: string
}

export interface Alteration {
  readonly description: string
  /** The suite that must detect the bug, if that is not `cluster`. */
  readonly suite?: 'editors' | 'simulation'
  /** The check of the `cluster` suite that must detect it. */
  readonly check?: Check
  /** The kind of run that has that check, if it is not a campaign. */
  readonly only?: 'linearizability' | 'transactions' | 'races' | 'outcomes' | 'tasks' | 'outages' | 'endurance'
  /** Two winners may both have a turn at any time. A campaign must pass all other checks, except `check`. */
  readonly breaksTurns?: true
  readonly edits: readonly Edit[]
}

/** What a node with the alteration `logged-turns` logs for each message about turns that it sends. */
export const turnMessageLine = 'a message about turns'
/** What a node with the alteration `logged-misses` logs for each call that goes ahead without its turn. */
export const missedTurnLine = 'a missed turn'

const failingTurns: readonly Edit[] = [
  {
    file: 'src/coordination/turn-protocol.ts',
    from: '.map((message) => encodeMessage(turnsChannel, message))',
    to: '.flatMap(garble).map((message) => encodeMessage(turnsChannel, message))',
  },
  {
    file: 'src/coordination/turn-protocol.ts',
    from: "import { Home } from './home.ts'",
    to: "import { garble } from '../../test/cluster/failing-turns.ts'\nimport { Home } from './home.ts'",
  },
]

/** Throws an error with this code, before or after a write is made. */
function throwing(when: 'before' | 'after', condition: string, code: string): Edit {
  const from = when === 'before' ? 'let written: readonly [Receipt<unknown>, Result]' : 'const applied = request.turn'
  const to = `if (${condition}) throw new SkeinError('${code}', 'injected')\n${from}`
  return { file: 'src/service/entries/writes.ts', from, to }
}

/** Runs a statement before each write to an entry. */
function beforeWrites(statement: string): Edit {
  const from = 'let written: readonly [Receipt<unknown>, Result]'
  return { file: 'src/service/entries/writes.ts', from, to: `${statement}\n${from}` }
}

export const alterations: Readonly<Record<string, Alteration>> = {
  'later-version': {
    description: 'acts as a later release: every packet has an additional frame that other nodes do not know',
    edits: [
      {
        file: 'src/node/machine/links.ts',
        from: "(bytes) => this.outputs.push({ kind: 'send', link, bytes })",
        to: "(bytes) => this.outputs.push({ kind: 'send', link, bytes: withUnknownFrame(bytes) })",
      },
      {
        file: 'src/node/machine/links.ts',
        from: "import type { Frame, Hello, NodeId, SpaceId } from '../../wire/frame-types.ts'",
        to: "import { withUnknownFrame } from '../../../packages/testing/sim/describe-packets.ts'\nimport type { Frame, Hello, NodeId, SpaceId } from '../../wire/frame-types.ts'",
      },
    ],
  },
  'logged-turns': {
    description: 'logs each message about turns that it sends',
    edits: [
      {
        file: 'src/wire/channels.ts',
        from: 'channel.write(bodies, message)',
        to: `if (channel.name === 'turns') console.error('${turnMessageLine}')\nchannel.write(bodies, message)`,
      },
    ],
  },
  'logged-misses': {
    description: 'logs each call that goes ahead without its turn, even if it writes nothing',
    edits: [
      {
        file: 'src/coordination/driver/write-turns.ts',
        from: 'if (hasWritten && host.hasPeers()) counts[',
        to: `if (this.withoutTurn) console.error('${missedTurnLine}')\nif (hasWritten && host.hasPeers()) counts[`,
      },
    ],
  },
  'failing-turns': {
    description: 'loses, repeats and falsifies messages about turns',
    breaksTurns: true,
    edits: failingTurns,
  },
  'early-ack': {
    description: 'acknowledges writes before they are stored, with a slow store',
    check: 'set',
    edits: [
      {
        file: 'src/node/driver/group-commit.ts',
        from: 'return waiters.promise\n  }\n\n  /** Resolves when a checkpoint',
        to: 'waiters.promise.catch(() => {})\n    return Promise.resolve()\n  }\n\n  /** Resolves when a checkpoint',
      },
      {
        file: 'src/node/driver/group-commit.ts',
        from: 'this.#store.append(record)',
        to: 'false',
      },
      {
        file: 'src/node/driver/group-commit.ts',
        from: '        await this.#store.write(batch)\n',
        to: '        await new Promise((resolve) => setTimeout(resolve, 1500))\n        await this.#store.write(batch)\n',
      },
    ],
  },
  'lost-delta': {
    description: 'sometimes ignores the content of a delta from another node',
    check: 'set',
    edits: [
      {
        file: 'src/replica/space.ts',
        from: 'this.#write(entry, delta, at, replaced)',
        to: 'if (!own && seq % 20 === 7) continue\nthis.#write(entry, delta, at, replaced)',
      },
    ],
  },
  'own-winner': {
    description: 'lets each node decide for itself which of the concurrent values a read shows',
    check: 'equal entries',
    edits: [
      {
        file: 'src/crdt/types/record.ts',
        from: 'const scalar = newest(scalars)',
        to: 'const scalar = scalars[process.pid % scalars.length]',
      },
    ],
  },
  'stale-read': {
    description: 'answers a read with a token without waiting for that write',
    check: 'register',
    edits: [
      {
        file: 'src/service/service.ts',
        from: 'return dots.every((dot) => vector !== undefined && covers(vector, dot))',
        to: 'return vector !== undefined',
      },
    ],
  },
  'same-fence': {
    description: 'gives a new holder the fence of the previous one',
    check: 'fence',
    edits: [
      {
        file: 'src/crdt/types/claim.ts',
        from: 'const fence = Math.max(lease?.fence ?? 0, replacedFence(change)) + 1',
        to: 'const fence = lease?.fence ?? 1',
      },
    ],
  },
  'done-twice': {
    description: 'forgets its answers, and applies a write twice if its answer was lost',
    check: 'private entry',
    edits: [
      {
        file: 'src/service/dedup/sessions.ts',
        from: 'const retained = this.#responses.get(number)\n    if (retained === undefined) {',
        to: 'const retained = undefined as RetainedResponse | undefined\n    if (retained === undefined) {',
      },
    ],
  },
  'no-deadline': {
    description: 'applies a write however late it arrives',
    check: 'own writes',
    edits: [{ file: 'src/node/api/space-access.ts', from: 'nowMs > (settings.deadline ?? Infinity)', to: 'false' }],
  },
  'early-ready': {
    description: 'ends its first catch-up when it loses its sources',
    check: 'new node',
    edits: [
      {
        file: 'src/node/fleet/membership/first-catch-up.ts',
        from: 'if (this.#node.isOpen() && !this.#isDiscovering) return this.#joined()',
        to: 'if (this.#node.isOpen()) return this.#joined()',
      },
    ],
  },
  'free-spending': {
    description: 'spends rights that it does not have',
    check: 'budget',
    edits: [
      {
        file: 'src/crdt/types/budget/budget.ts',
        from: 'edit.requireConfirmedRights(amount)\n      edit.account = { ...edit.account, spent:',
        to: 'edit.account = { ...edit.account, spent:',
      },
    ],
  },
  'any-order': {
    description: 'applies a delta before those of other nodes that its writer had seen',
    check: 'causal order',
    edits: [
      {
        file: 'src/replica/log/space-causal-state.ts',
        from: 'if (!covers(this.vector, dot) && !covers(this.reach, dot)) return false',
        to: 'void dot',
      },
    ],
  },
  'half-transaction': {
    description: 'skips the operation of a transaction that it should reject, and applies the others',
    check: 'transaction',
    edits: [
      {
        file: 'src/service/entries/client-transaction.ts',
        from: 'return operations.map((operation, done) => {',
        to: "return operations.filter(({ op }) => op !== 'remove').map((operation, done) => {",
      },
    ],
  },
  'early-reached': {
    description: 'reports that a write has reached a peer without waiting for it',
    check: 'set',
    edits: [
      {
        file: 'src/service/entries/write-concern.ts',
        from: 'reached: await fleet.reached(space, dots, wait.for, leftMs) }',
        to: 'reached: { met: true, reached: [], missing: [] } }',
      },
    ],
  },
  'blind-write': {
    description: 'lets a write replace the values that a read does not show',
    check: 'lost update',
    edits: [
      {
        file: 'src/conflicts/detect/spare-disputes.ts',
        from: 'change.spare(entry, type, path, byCell.get(path) ?? none, inField(shown, { type, path }))',
        to: 'void path',
      },
    ],
  },
  'silent-end': {
    description: 'does not record that a removal has ended a conflict',
    check: 'ended conflict',
    edits: [
      {
        file: 'src/conflicts/resolve/evidence-recorder.ts',
        from: 'of endings) {',
        to: 'of endings.slice(0, 0)) {',
      },
    ],
  },
  'any-remover': {
    description: 'lets an agent end a conflict that requires a person, by removing what it is about',
    check: 'person decides',
    edits: [
      {
        file: 'src/conflicts/detect/spare-disputes.ts',
        from: 'if (reserved === undefined) return undefined',
        to: 'return undefined',
      },
      { file: 'src/conflicts/resolve/evidence-recorder.ts', from: 'this.#needsPerson(reason)', to: 'false' },
    ],
  },
  'brittle-revision': {
    description: 'rejects a decision after any write to its entry',
    check: 'stale decision',
    edits: [
      {
        file: 'src/conflicts/resolve/revision.ts',
        from: 'if (seen === present) return true',
        to: 'return seen === present',
      },
    ],
  },
  'hoarded-values': {
    description: 'keeps every hidden value',
    check: 'hidden values',
    edits: [
      {
        file: 'src/conflicts/detect/spare-disputes.ts',
        from: 'dispute.hidden.slice(0, limits.conflictWrites)',
        to: 'dispute.hidden',
      },
    ],
  },
  'written-repeat': {
    description: 'writes the values again that an update only hands back',
    check: 'repeated value',
    edits: [
      {
        file: 'src/crdt/types/record.ts',
        from: 'isHidden || !this.#isUnchanged(',
        to: 'this.#change.hasRead || isHidden || !this.#isUnchanged(',
      },
    ],
  },
  'greedy-pick': {
    description: 'lets a pick remove the values of the picked side too',
    check: 'pick',
    edits: [
      {
        file: 'src/conflicts/resolve/pick.ts',
        from: 'of gone)',
        to: 'of [...gone, ...kept])',
      },
    ],
  },
  'undoing-pick': {
    description: 'takes a later write for a concurrent one, which any pick may discard',
    check: 'later write',
    edits: [
      {
        file: 'src/conflicts/resolve/pick.ts',
        from: 'lost.filter(({ isLater }) => isLater)',
        to: 'lost.slice(0, 0)',
      },
    ],
  },
  'endless-wait': {
    description: 'acts on a conflict only once its values have stopped changing',
    check: 'escalation',
    edits: [
      {
        file: 'src/conflicts/resolve/conflict-jobs.ts',
        from: 'const quietMs = 250\nconst maxPostponeMs = 2_000',
        to: 'const quietMs = 20_000\nconst maxPostponeMs = Infinity',
      },
    ],
  },
  'shared-turn': {
    description: 'gives a turn to every node that asks',
    check: 'one winner',
    only: 'outages',
    edits: [
      { file: 'src/base/collections/turn-queue.ts', from: 'return queue.writers === 0 ||', to: 'return true ||' },
    ],
  },
  'early-turn': {
    description: "begins a turn before the previous winner's write has arrived",
    check: 'linearizable',
    only: 'linearizability',
    edits: [{ file: 'src/coordination/tickets.ts', from: 'const missing = grant.dots', to: 'const missing = []' }],
  },
  'write-skew': {
    description: 'takes no turn on the entries that a transaction only reads',
    check: 'serializable',
    only: 'transactions',
    edits: [{ file: 'src/coordination/conditional-call.ts', from: '[...premises]', to: '[]' }],
  },
  'unnoted-win': {
    description: 'leaves no note of a conditional write',
    check: 'listed race',
    only: 'races',
    edits: [{ file: 'src/crdt/wins.ts', from: 'if (won === undefined) return', to: 'return' }],
  },
  'kept-win': {
    description: 'takes the previous winner of an entry for a rival',
    check: 'true race',
    only: 'races',
    edits: [{ file: 'src/crdt/wins.ts', from: 'notes.filter((each) => !hasDot(racers, each))', to: '[]' }],
  },
  'hasty-decision': {
    description: 'decides a conflict without a turn',
    check: 'one decider',
    only: 'races',
    edits: [
      { file: 'src/conflicts/operations/conflict-operations.ts', from: "name === 'resolve' ? new", to: 'false ? new' },
    ],
  },
  'recounted-change': {
    description: 'combines a number with the changes that it already includes',
    check: 'right numbers',
    only: 'outcomes',
    edits: [
      { file: 'src/conflicts/resolve/number-history.ts', from: 'sumOfChanges(lost,', to: 'sumOfChanges(changes,' },
    ],
  },
  'guessing-policy': {
    description: 'lets a policy add up resets, opening balances and charges behind a flag',
    check: 'right numbers',
    only: 'outcomes',
    edits: [
      { file: 'src/conflicts/resolve/combine.ts', from: "const doubt = by === 'policy'", to: 'const doubt = false' },
    ],
  },
  'pruned-evidence': {
    description: 'prunes the log that an open race with numbers needs',
    check: 'right numbers',
    only: 'outcomes',
    edits: [{ file: 'src/conflicts/space-conflicts.ts', from: 'this.index.needsLog()', to: 'false' }],
  },
  'kept-twice': {
    description: 'closes a passage with both copies of an edit that it should keep once',
    check: 'right plan',
    only: 'outcomes',
    edits: [
      {
        file: 'src/conflicts/resolve/text-picks.ts',
        from: 'selection.set(passage, sameEdit)',
        to: 'selection.set(passage, mergedVersion)',
      },
    ],
  },
  'hasty-take': {
    description: 'takes a task without a turn',
    check: 'one start',
    only: 'tasks',
    edits: [{ file: 'src/tasks/driver/dispatcher-driver.ts', from: 'announced: [key]', to: 'announced: []' }],
  },
  'required-turn': {
    description: 'fails a write that did not get its turn',
    check: 'no failure',
    edits: [throwing('before', 'request.turn?.withoutTurn === true', 'peer_unreachable')],
  },
  'patient-turn': {
    description: 'waits six seconds for a home that does not answer',
    check: 'bounded wait',
    only: 'outages',
    edits: [
      { file: 'src/coordination/timing.ts', from: 'const probeTimeoutMs = ', to: 'const probeTimeoutMs = 15 * ' },
      { file: 'src/coordination/timing.ts', from: 'const maxWaitMs = ', to: 'const maxWaitMs = 3 * ' },
    ],
  },
  'forgotten-silence': {
    description: 'waits for a silent home again and again',
    check: 'one delay',
    only: 'outages',
    edits: [
      { file: 'src/coordination/liveness.ts', from: 'const repeatMs = 1_000', to: 'const repeatMs = 450' },
      { file: 'src/coordination/liveness.ts', from: 'if (this.#isKnownGone(node))', to: 'if (true)' },
    ],
  },
  'late-rejection': {
    description: 'as failing-turns, and rejects a write that did not get its turn after making it',
    check: 'private entry',
    breaksTurns: true,
    edits: [...failingTurns, throwing('after', 'request.turn?.withoutTurn === true', 'version_mismatch')],
  },
  'false-rejection': {
    description: 'sometimes rejects a conditional write although nothing has changed',
    check: 'true rejection',
    edits: [throwing('before', 'request.turn && /^race/.test(keys[0]) && Math.random() < 0.05', 'version_mismatch')],
  },
  'turn-for-all': {
    description: 'makes plain writes wait for a turn',
    check: 'plain calls',
    only: 'linearizability',
    edits: [
      { file: 'src/service/entries/request-turn.ts', from: 'if (!isConditional &&', to: 'if (false &&' },
      {
        file: 'src/coordination/conditional-call.ts',
        from: 'const isConditional =',
        to: 'const isConditional = true ||',
      },
    ],
  },
  'lost-edit': {
    description: 'acknowledges some edits of a document over MCP without making them',
    check: 'items',
    only: 'endurance',
    edits: [
      {
        file: 'src/documents/operations/document-tools.ts',
        from: "await context.write('op', write)",
        to: "if (Math.random() < 0.8) await context.write('op', write)",
      },
    ],
  },
  'lost-task': {
    description: 'acknowledges some tasks without adding them',
    check: 'task',
    only: 'endurance',
    edits: [
      {
        file: 'src/tasks/operations/task-operations.ts',
        from: 'const added = await tasks.add(task,',
        to: 'const added = Math.random() < 0.1 || await tasks.add(task,',
      },
    ],
  },
  'kept-member': {
    description: 'keeps a host in the roster after it was forgotten',
    check: 'members',
    only: 'endurance',
    edits: [{ file: 'src/node/fleet/membership/peer-status.ts', from: 'this.#retire(forgotten)', to: '' }],
  },
  'memory-leak': {
    description: 'keeps a buffer for each write',
    check: 'memory',
    only: 'endurance',
    edits: [beforeWrites(';(globalThis.leaked ??= []).push(Buffer.alloc(20_000, 1))')],
  },
  'disk-leak': {
    description: 'adds to a file in its data directory with each write',
    check: 'disk',
    only: 'endurance',
    edits: [beforeWrites("process.getBuiltinModule('node:fs').appendFileSync('data/trace', Buffer.alloc(100_000))")],
  },
  'early-saved': {
    description: 'tells an editor that a key is saved as soon as it is relayed',
    suite: 'editors',
    edits: [
      {
        file: 'src/documents/operations/sync/yjs/editor.ts',
        from: "if (receipt === undefined) this.#host.count('update')",
        to: 'if (receipt === undefined) this.#release(this.#updates)',
      },
    ],
  },
  'orphan-keys': {
    description: 'never stores the keys that another node has relayed and then failed to store',
    suite: 'editors',
    edits: [{ file: 'src/documents/driver/room.ts', from: 'const adoptionMs = ', to: 'const adoptionMs = 1000 * ' }],
  },
  'unreported-rewrite': {
    description: 'reports no conflict for the edits of a text that another node has deleted and written again',
    suite: 'editors',
    edits: [{ file: 'src/conflicts/detect/rewritten-documents.ts', from: 'if (note === undefined)', to: 'if (true)' }],
  },
  'full-replica-sets': {
    description: 'a space remembers only its first 64 replicas, and ignores a deletion by any other',
    suite: 'simulation',
    edits: [
      { file: 'src/replica/space.ts', from: 'if (!isMember(other)) replicaSet.delete(other)', to: 'return' },
      { file: 'src/node/machine/space-announcements.ts', from: '!hasCommonHistory(space, vector)', to: 'true' },
    ],
  },
  'lost-witnesses': {
    description: 'the lease of every writer name is revocable, also once its witnesses are gone',
    suite: 'simulation',
    edits: [
      { file: 'src/node/machine/name-lender.ts', from: 'this.#areOriginsScarce(peer)', to: 'true' },
      { file: 'src/node/machine/name-lender.ts', from: 'witnessed.witnesses.includes(peer.node)', to: 'false' },
    ],
  },
  'awaited-jobs': {
    description: "a host's `reached()` waits for jobs",
    suite: 'simulation',
    edits: [
      { file: 'src/node/fleet/replication/replication-progress.ts', from: 'options.includesJobs === true', to: 'true' },
    ],
  },
  'python-unnumbered': {
    description: 'Python resends a write without its number',
    check: 'once',
    edits: [
      {
        file: 'clients/python/skein_client/_protocol/stream.py',
        from: '        now = request.sent_at = time.monotonic()\n',
        to: `        now = request.sent_at = time.monotonic()
        if request.is_repeated and request.number is not None:
            fields = fields.replace(b'"once":%d,' % request.number, b"", 1)
`,
      },
    ],
  },
  'python-resends': {
    description: 'Python resends a write to another node',
    check: 'once',
    edits: [{ file: 'clients/python/skein_client/_protocol/stream.py', from: 'if is_another:', to: 'if False:' }],
  },
}
