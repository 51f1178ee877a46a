// @module-tag nightly
import { change, decodeChange, getLastLocalChange, init } from '@automerge/automerge'
import { describe, expect, test } from 'vitest'
import { Item, decodeUpdate } from 'yjs'
import { prng, type Prng } from '../../base/prng.ts'
import { checkChunks, operationsOf, type ChangeChunk } from '../../crdt/types/doc/automerge-check.ts'
import { editing as automergeEditing } from '../../../test/support/crdt/types/automerge-edits.test-model.ts'
import { sha256 } from '../../crdt/type-helpers/sha256.ts'
import { checkUpdate, contentOf, type Update } from '../../crdt/types/text/yjs-check.ts'
import { editing as yjsEditing } from '../../../test/support/crdt/types/yjs-edits.test-model.ts'
import { automergeEdit, yjsEdit } from './describe-document-edit.ts'
import { sized } from '../../../test/support/random-runs.ts'

function parseChanges(bytes: Uint8Array): readonly ChangeChunk[] {
  const chunks = checkChunks(bytes)
  return 'rejection' in chunks ? [] : chunks.filter((chunk) => chunk.kind === 'change')
}

function parseUpdate(bytes: Uint8Array): Update | undefined {
  const update = checkUpdate(bytes)
  return 'rejection' in update ? undefined : update
}

function corrupt(bytes: Uint8Array, from: number, random: Prng): Uint8Array {
  const copy = bytes.slice()
  for (let times = 1 + random.below(3); times > 0; times--) {
    copy[from + random.below(copy.length - from)] = random.pick([0, 1, 0x7f, 0x80, random.below(256)])
  }
  return copy
}

describe('the description of what a delta did in a document', () => {
  test('our reader finds the same operations in a change as Automerge', () => {
    const { changes } = automergeEditing(prng(1), 3, 200)
    for (const bytes of changes) {
      const [change] = parseChanges(bytes) as [ChangeChunk]
      const parsed = operationsOf(change).map(({ name, object, key, element, inserted, does, over: supersedes }) => {
        return [name, object, key ?? element, inserted, does, supersedes]
      })
      const actions = { makeMap: 'map', makeList: 'list', makeText: 'text', del: 'delete', inc: 'increment' }
      const { ops, startOp, actor } = decodeChange(bytes)
      const read = ops.map((op, at) => {
        const {
          action,
          obj,
          key,
          elemId,
          insert = false,
          pred,
        } = op as typeof op & { elemId?: string; insert?: boolean }
        const does = action.startsWith('mark') ? 'mark' : (actions[action as keyof typeof actions] ?? action)
        const element = elemId === '_head' ? undefined : elemId
        return [`${startOp + at}@${actor}`, obj, key ?? element, insert, does, pred]
      })
      expect(parsed).toEqual(read)
      const scalars = ops.map(({ value = null }) => (Array.isArray(value) ? Uint8Array.from(value) : value))
      const isMark = ops.map(({ action }) => action.startsWith('mark'))
      expect(operationsOf(change).map(({ value }, at) => isMark[at] || value)).toEqual(
        scalars.map((value, at) => isMark[at] || (value instanceof Date ? value.getTime() : value)),
      )
    }
  })

  test('our reader finds the same contents in an update as Yjs', () => {
    const { updates } = yjsEditing(prng(1), 3, 400)
    let compared = 0
    for (const bytes of updates) {
      const update = parseUpdate(bytes) as Update
      const structs = update.sections.flatMap((section) => section.structs)
      for (const [at, struct] of decodeUpdate(bytes).structs.entries()) {
        if (!(struct instanceof Item) || struct.content.constructor.name !== 'ContentAny') continue
        const plain = JSON.stringify(struct.content.getContent(), (_, value: unknown) =>
          typeof value === 'bigint' ? Number(value) : value,
        )
        expect(JSON.stringify(contentOf(update, structs[at] as (typeof structs)[number]))).toEqual(plain)
        compared++
      }
    }
    expect(compared).toBeGreaterThan(50)
  })

  test('corrupt bytes that pass validation are described without an error', () => {
    const random = prng(2)
    const { changes } = automergeEditing(random, 3, 60)
    const { updates } = yjsEditing(random, 3, 100)
    let described = 0
    for (let times = 0; times < sized(3_000, 20_000); times++) {
      const update = parseUpdate(corrupt(random.pick(updates), 0, random))
      if (update !== undefined) described += yjsEdit([update, update]).length
      const change = corrupt(random.pick(changes), 12, random)
      change.set(sha256(change.subarray(8)).subarray(0, 4), 4)
      described += automergeEdit(parseChanges(change)).length
    }
    expect(described).toBeGreaterThan(sized(1_500, 10_000))
  })

  test('a long name shared by many objects is replaced by a digest', () => {
    const long = 'k'.repeat(20_000)
    const document = change(init<{ list?: Record<string, number>[] }>(), (it) => {
      it.list = Array.from({ length: 100 }, () => ({ [long]: 1 }))
    })
    const bytes = getLastLocalChange(document) as Uint8Array
    const description = JSON.stringify(automergeEdit(parseChanges(bytes)))
    expect(description.length).toBeLessThan(20_000)
  })
})
