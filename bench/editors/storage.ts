/** The cost of storing a long editing session of a Yjs document on one node. */
import * as Y from 'yjs'
import { assert } from '../../src/base/assert.ts'
import { limits } from '../../src/base/limits.ts'
import { parseUpdate } from '../../src/crdt/types/text/materialized-text.ts'
import { Burst } from '../../src/documents/yjs-burst.ts'
import { openNode, type SkeinNode, type TextHandle } from '../../src/index.ts'
import { directoryBytes } from '../../src/node/storage/data-dir-files.ts'
import { typing, type Edit } from '../harness/typing.ts'
import { exactly } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'

/** This many keys share one synced commit, as on a node with many editors. */
const keysPerCommit = 50

async function processorMsOf(work: () => void | Promise<void>): Promise<number> {
  const before = process.cpuUsage()
  await work()
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 1000
}

function editorText(node: SkeinNode, key: string): TextHandle {
  return node.space('docs').as({ agent: 'ada', reason: 'editor' }).text(key)
}

/** Returns the update that an edit produces. */
function updateOf(doc: Y.Doc, edit: () => void): Uint8Array {
  let update: Uint8Array = new Uint8Array(0)
  doc.once('update', (emitted: Uint8Array) => (update = emitted))
  doc.transact(edit)
  return update
}

function type(doc: Y.Doc, ...edits: readonly Edit[]): Uint8Array {
  return updateOf(doc, () => {
    for (const { at, removed, inserted } of edits) {
      doc.getText('text').delete(at, removed)
      doc.getText('text').insert(at, inserted)
    }
  })
}

async function replayTrace({ quick }: Plan): Promise<Outcome> {
  const edits = typing(quick ? 50_000 : 250_000)
  const figures: Figure[] = []
  for (const keysPerSecond of [10, 5]) figures.push(...(await inFolder((dir) => replay(edits, keysPerSecond, dir))))
  const notes = [
    `${edits.length} keys, with ${keysPerCommit} in a commit. They are merged as a room would at that typing rate. Each burst is a delta, and the disk holds the history of all.`,
    'The aim is 100 ms for 1,000 keys. It is not checked, because it depends on the machine.',
  ]
  return { figures, notes }
}

async function replay(edits: readonly Edit[], keysPerSecond: number, dir: string): Promise<Figure[]> {
  const editor = new Y.Doc()
  const updates = edits.map((edit) => type(editor, edit))
  const keysPerBurst = Math.ceil((keysPerSecond * limits.burstMs) / 1000)
  const plainMs = await processorMsOf(() => {
    const plain = new Y.Doc()
    for (const update of updates) Y.applyUpdate(plain, update)
  })

  await using writer = await openNode({ dir })
  const skeinMs = await processorMsOf(async () => {
    const text = editorText(writer, 'paper')
    text.pin()
    for (let at = 0; at < updates.length; at += keysPerBurst) {
      const burst = new Burst()
      for (const update of updates.slice(at, at + keysPerBurst)) burst.add(parseUpdate(update))
      const receipt = text.update(burst.merge())
      if (at % keysPerCommit < keysPerBurst) await receipt.durable
    }
    await writer.close()
  })

  await using reader = await openNode({ dir })
  const loadMs = await processorMsOf(() => {
    assert(editorText(reader, 'paper').get().value === editor.getText('text').toJSON(), 'the node has the final text')
  })
  await reader.close()
  const diskBytes = await directoryBytes(dir)
  const figures: Figure[] = [
    { name: 'processor time for 1,000 keys', unit: 'ms', value: exactly((1000 * skeinMs) / edits.length) },
    { name: 'the same in plain Yjs', unit: 'ms', value: exactly((1000 * plainMs) / edits.length) },
    { name: 'processor time to load', unit: 'ms', value: exactly(loadMs) },
    { name: 'disk after a restart', unit: 'MB', value: exactly(diskBytes / 1e6) },
  ]
  return figures.map((figure) => ({ ...figure, name: `${keysPerSecond} keys a second: ${figure.name}` }))
}

export const storageScenarios: readonly Scenario[] = [
  {
    name: 'trace',
    measures:
      'a generated session of 250,000 keys, written to one node in the bursts of a fast and of an ordinary typist',
    run: replayTrace,
  },
]
