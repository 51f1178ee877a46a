/**
 * The register: one cell with one value of any kind. A plain read shows the newest write by (time, dot). Concurrent
 * writes remain readable as siblings until a write replaces them (multi-value register; Shapiro et al., 2011, read as
 * last-writer-wins).
 *
 * A write with `replaces` continues one line of values, such as a branch of a conversation. It names the value that it
 * follows by some of its fields. If that is not the visible value, the write leaves the visible one as its rival, as if
 * the two had been written on different nodes. A read then reports every branch, however often they are written.
 *
 * It does not merge inside a value. For writers of different fields of one object, use a record.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asFields, type Value } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { rootPath, type Sibling, type Siblings } from '../cell-model-and-merge.ts'
import { holdsOnly } from '../change-set.ts'
import type { CrdtType } from '../crdt-type-interface.ts'
import { fieldsArgument, hasArgument, valueArgument, type Arguments } from '../argument-validators.ts'
import { readableSiblings } from '../type-helpers/cell-helpers.ts'

export const register: CrdtType<Value | undefined> = {
  id: 1,
  name: 'register',
  merge: 'the last write wins; concurrent writes stay readable until their conflict is decided',
  expiring: true,
  repeatable: true,
  overwrites: true,
  operations: {
    set: {
      parameters: ['value'],
      options: ['replaces', 'ttlMs'],
      run(cells, change, args) {
        const bytes = valueArgument(args, 'value')
        const siblings = cells.get(rootPath)
        const isBranch = hasArgument(args, 'replaces')
        if (isBranch || (siblings.length > 1 && isConversationHead(args['value'] as Value))) change.continueBranch()
        const replaced = isBranch ? replacedAmong(siblings, args) : undefined
        const compared = change.hasRead && replaced === undefined ? siblings.slice(-1) : siblings
        if (holdsOnly(compared, bytes, change.expires)) change.repeat(rootPath, compared[0])
        else change.putBytes(rootPath, bytes, replaced)
      },
    },
  },
  read(cells) {
    const readable = readableSiblings(cells.get(rootPath))
    const newest = readable.pop()
    return { value: newest?.value, concurrent: readable.reverse() }
  },
}

/**
 * The framework adapters of Skein 0.7 omit `replaces` when they continue the visible head of a conversation, as after time
 * travel. Their pruning deletes every branch that a read does not report.
 */
function isConversationHead(value: Value): boolean {
  const { id, messages } = asFields(value)
  return typeof id === 'string' && Array.isArray(messages)
}

/** Returns the siblings that a write with `replaces` supersedes, or undefined if it is an ordinary write. */
function replacedAmong(siblings: Siblings, args: Arguments): Siblings | undefined {
  const wanted = Object.entries(fieldsArgument(args, 'replaces')).map(([name, value]) => ({
    name,
    bytes: encodeValue(value ?? null),
  }))
  const matches = ({ value }: Sibling): boolean => {
    const fields = asFields(tryDecodeValue(value))
    return wanted.every(
      ({ name, bytes }) => Object.hasOwn(fields, name) && equalBytes(encodeValue(fields[name]), bytes),
    )
  }
  // An ordinary write bounds the number of hidden values, and counts those that it drops.
  if (siblings.length > limits.conflictWrites + 1) return undefined
  const replaced = siblings.findLast(matches)
  if (replaced === siblings.at(-1)) return undefined
  return replaced === undefined ? [] : [replaced]
}
