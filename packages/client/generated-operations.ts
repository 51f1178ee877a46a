// Generated from the definitions of the operations by `npm run docs`. Do not edit.
import type { ConditionalRepetition } from '@skein/core/plugin'

/** The operations that change no data. */
export const reads: ReadonlySet<unknown> = new Set([
  'activity',
  'agent',
  'agentHistory',
  'agents',
  'audit',
  'authors',
  'barrier',
  'benchProgress',
  'budget',
  'budgets',
  'changes',
  'checkArbiter',
  'conflict',
  'conflictActions',
  'conflictGroups',
  'conflictHistory',
  'conflictStats',
  'conflicts',
  'count',
  'customers',
  'docChanges',
  'drift',
  'driftResource',
  'explainAgent',
  'exportJoinToken',
  'find',
  'get',
  'hasElement',
  'health',
  'history',
  'indexes',
  'joinTokenStatus',
  'list',
  'listPresence',
  'listTasks',
  'log',
  'logCounts',
  'me',
  'memories',
  'peers',
  'prefixes',
  'preview',
  'previewDecisions',
  'purged',
  'purgedAll',
  'query',
  'readText',
  'replication',
  'roster',
  'schemas',
  'searchMemories',
  'space',
  'spaces',
  'status',
  'sync',
  'synced',
  'task',
  'taskCounts',
  'timeline',
  'undoProgress',
  'verify',
  'verifyAudit',
  'verifyTask',
  'versions',
  'visibility',
])

/** The changes that do no harm if two nodes both execute them. */
export const idempotentChanges: ReadonlySet<unknown> = new Set([
  'addTask',
  'createIndex',
  'declare',
  'declareSchemas',
  'dropIndex',
  'heartbeatTask',
  'lastWriteWins',
  'nextTask',
  'setPresence',
  'undo',
])

/** The writes that a node recognizes by their number in the session. */
export const numberedWrites: ReadonlySet<unknown> = new Set([
  'ack',
  'assign',
  'changeMemories',
  'delete',
  'deleteSpace',
  'op',
  'propose',
  'raise',
  'resolve',
  'snooze',
  'transact',
  'withdraw',
])

/** The writes that a node recognizes by their other arguments. */
export const sameNodeWrites: ReadonlySet<unknown> = new Set(['beginTask', 'compensateTask', 'releaseTask'])

/** The changes whose repetition depends on an optional argument. */
export const conditionalChanges: ReadonlyMap<unknown, ConditionalRepetition> = new Map([
  ['finishTask', { argument: 'operations', present: 'same-node', absent: 'idempotent' }],
  ['ops', { argument: 'once', present: 'same-node', absent: 'never' }],
  ['writeForTask', { argument: 'request', present: 'same-node', absent: 'never' }],
])

/** The writes that a node applies only until their `deadline`. */
export const writesWithDeadline: ReadonlySet<unknown> = new Set(['changeMemories', 'delete', 'op', 'ops', 'transact'])

/** The operations of each CRDT type that are conditional, or otherwise depend on the absence of their entry. */
export const absenceDependentOperations: ReadonlyMap<string, readonly string[]> = new Map([
  ['claim', ['acquire', 'renew', 'check', 'release', 'forget']],
  ['budget', ['grantOnce']],
  ['text', ['saveVersion', 'restoreVersion', 'deleteVersion']],
])

/** The operations of CRDT types that have a result. See `TypeOperation.result`. */
export const resultKinds: ReadonlyMap<string, 'value' | 'total'> = new Map([
  ['counter incr', 'total'],
  ['claim acquire', 'value'],
  ['claim renew', 'value'],
  ['budget reserve', 'value'],
  ['text undo', 'value'],
])
