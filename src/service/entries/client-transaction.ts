/**
 * Runs the operations of a client's transaction. The node serves no other caller meanwhile, so two limits apply.
 * `transactOperations` is checked in advance, and has the same outcome on every machine. It cannot foresee the work
 * that depends on the size of an entry, which `transactMs` ends.
 */
import { decodeBinaryArguments } from '../../base/encoding/json.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { rejectUnknownArguments, typeNamed } from '../../crdt/types/all-types.ts'
import type { OperationStager, PlannedOperation } from '../../node/hooks.ts'
import { Stopwatch } from '../../node/driver/stopwatch.ts'

export type KeyedOperation = PlannedOperation

/** Returns the result of each operation. Throws `too_large` if they exceed one of the limits. */
export function runInTransaction(tx: OperationStager, operations: readonly KeyedOperation[]): unknown[] {
  checkCost(operations)
  const limit = limits.transactMs
  const stopwatch = new Stopwatch()
  /** The slowest operation does not count, since it would be as slow in a transaction of its own. */
  let slowestMs = 0
  return operations.map((operation, done) => {
    if (stopwatch.exceeds(limit + slowestMs)) {
      const message = `the transaction reached the limit transactMs of ${limit} ms after ${done} of ${operations.length} operations`
      throw new SkeinError('too_large', `${message}: split it, or use smaller entries`, { limit })
    }
    const startMs = performance.now()
    const result = runOperation(tx, operation)
    slowestMs = Math.max(slowestMs, performance.now() - startMs)
    return result
  })
}

function runOperation(tx: OperationStager, operation: KeyedOperation): unknown {
  const { key, type, op, ...args } = operation
  if (type === undefined && op !== 'delete')
    throw new SkeinError('invalid_argument', `${key}: type is missing`, { argument: 'type', key })
  try {
    // The transaction rejects any other type, unless a plugin has added it and checks its arguments.
    if (type === undefined || typeNamed(type) !== undefined) rejectUnknownArguments(type, op, args)
    if (type === undefined) return tx.delete(key).result
    return tx.run(key, type, op, decodeBinaryArguments(type, op, args)).result
  } catch (error) {
    if (!(error instanceof SkeinError && error.code === 'invalid_argument') || 'key' in error.details) throw error
    // Add the key to the error, so that the caller can tell which operation of the transaction failed.
    throw new SkeinError(error.code, `${key}: ${error.message}`, { ...error.details, key }, error)
  }
}

/**
 * The cost of an operation on each type, in units of a simple operation, which was measured at about 50 µs. Each
 * document in a transaction also adds the cost of opening it (`documentCost`).
 */
const costByType: Readonly<Record<string, number>> = { text: 8, list: 4, budget: 4, log: 2 }
const documentCost = 20
/** A refill evaluates a schedule, and an edit in Markdown converts the whole document. */
const slowestCost = 50

function costOf(operation: KeyedOperation): number {
  const { type = '', op } = operation
  if ((type === 'budget' && op === 'refill') || operation['format'] === 'markdown') return slowestCost
  return Object.hasOwn(costByType, type) ? (costByType[type] ?? 1) : 1
}

function checkCost(operations: readonly KeyedOperation[]): void {
  const documents = new Set(operations.flatMap(({ type, key }) => (type === 'doc' ? [key] : []))).size
  const cost = operations.reduce((sum, operation) => sum + costOf(operation), documents * documentCost)
  const limit = limits.transactOperations
  if (cost <= limit) return
  const message = `the transaction costs as much as ${cost} simple operations, but the limit transactOperations is ${limit}`
  throw new SkeinError('too_large', `${message}: use fewer, larger operations, or split the transaction`, {
    limit,
  })
}
