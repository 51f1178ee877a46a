// @module-tag nightly
/**
 * Memory use of documents, which is unrelated to their encoded size: 90 bytes can expand to a list of 200,000 nulls.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type * as A from '@automerge/automerge'
import { expect, onTestFinished, test } from 'vitest'
import * as Y from 'yjs'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { fromHex } from '../../base/encoding/bytes.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import type { CrdtType } from '../../crdt/crdt-type-interface.ts'
import { checkChunks } from '../../crdt/types/doc/automerge-check.ts'
import { doc } from '../../crdt/types/doc/doc.ts'
import { automerge } from '../../crdt/types/doc/automerge-library.ts'
import { sha256 } from '../../crdt/type-helpers/sha256.ts'
import { openNode } from '../../open/open.ts'
import type { SkeinNode } from '../../node/node.ts'

const mebibyte = 2 ** 20
const firstActor = 'ff'.repeat(16)

interface Loaded {
  readonly exports: { readonly memory?: { readonly buffer: ArrayBuffer } }
}

/** Records every WebAssembly module instantiated from here on. Automerge is loaded with the first document. */
const modules: Loaded[] = []
const { WebAssembly: wasm } = globalThis as unknown as {
  WebAssembly: { Instance: new (...given: unknown[]) => Loaded }
}
wasm.Instance = new Proxy(wasm.Instance, {
  construct(Instance, args: unknown[]) {
    const loaded = new Instance(...args)
    modules.push(loaded)
    return loaded
  },
})

function moduleBytes(): number {
  return modules.reduce((sum, { exports }) => sum + (exports.memory?.buffer.byteLength ?? 0), 0)
}

async function open(): Promise<SkeinNode> {
  const node = await openNode({ memory: true })
  onTestFinished(() => node.close())
  return node
}

/** Returns a change that creates a list under this field. */
function listOf(items: readonly unknown[], field: string = 'list', actor?: string): Uint8Array {
  const document = automerge().change(automerge().init<Record<string, unknown>>(actor), (fields) => {
    fields[field] = items
  })
  const change = automerge().getLastLocalChange(document) as Uint8Array
  automerge().free(document as A.Doc<unknown>)
  return change
}

function nulls(count: number, field?: string, actor?: string): Uint8Array {
  const items = Array.from({ length: count }, () => null)
  return listOf(items, field, actor)
}

/** Returns the same change with a different actor id. */
function byAnother(change: Uint8Array, actor: number): Uint8Array {
  const copy = Buffer.from(change)
  copy[copy.indexOf(Buffer.from(firstActor, 'hex'))] = 1 + actor
  copy.set(sha256(copy.subarray(8)).subarray(0, 4), 4)
  return copy
}

/** Writes changes as the previous version did, without a limit on the objects that a change creates. */
const unbounded: CrdtType = {
  ...doc,
  operations: {
    change: {
      parameters: ['change'],
      run(_cells, change, args) {
        const bytes = args['change'] as Uint8Array
        const chunks = checkChunks(bytes)
        const [chunk] = 'rejection' in chunks ? [] : chunks
        if (chunk?.kind === 'change') change.putBytes(pathOf(fromHex(chunk.hash)), encodeValue(bytes))
        return undefined
      },
    },
  },
}

function takeUnbounded(node: SkeinNode, key: string, change: Uint8Array): void {
  const space = node.replica.open('work')
  const operation = unbounded.operations['change']
  node.replica.transact(space, { nowMs: Date.now(), agent: 'old', reason: undefined }, (set) => {
    if (operation !== undefined) set.run(space.entry(key), unbounded, operation, { change })
  })
}

function codeOf(run: () => unknown): string {
  try {
    run()
    return 'none'
  } catch (error) {
    return error instanceof SkeinError ? error.code : String(error)
  }
}

test('a small change that expands to a large document is rejected, and a list of 10,000 items is accepted', async () => {
  const space = (await open()).space('work')
  const change = nulls(99_000)
  expect(change.length).toBeLessThan(200)
  expect(codeOf(() => space.doc('d').change(change))).toBe('too_large')
  expect(space.doc('d').get().exists).toBe(false)

  space.doc('d').change(nulls(10_000))
  expect(space.doc('d').get().value).toEqual({ list: Array.from({ length: 10_000 }, () => null) })
})

test('changes that together exceed the limit are rejected in one transaction, and accepted individually', async () => {
  const space = (await open()).space('work')
  const changes = Array.from({ length: 5 }, (_, at) => nulls(16_000, `list-${at}`))
  const all = (): unknown =>
    space.transact((tx) => {
      for (const [at, change] of changes.entries()) tx.doc(`d-${at}`).change(change)
    })
  expect(codeOf(all)).toBe('too_large')
  expect(codeOf(() => space.doc('d').change(Buffer.concat(changes)))).toBe('too_large')
  for (const change of changes) space.doc('d').change(change)
  expect(Object.keys(space.doc('d').get().value as object)).toHaveLength(5)
})

test('a long string is accepted, and a value of 20,000 empty lists is rejected', async () => {
  const space = (await open()).space('work')
  space.doc('d').set(['text'], 'a'.repeat(100_000))
  space.doc('d').set(
    ['grid'],
    Array.from({ length: 100 }, () => Array.from({ length: 100 }, () => 0)),
  )
  const lists = Array.from({ length: 20_000 }, () => [])
  expect(codeOf(() => space.doc('d').set(['lists'], lists))).toBe('too_large')
})

test('a Yjs update that creates thousands of subdocuments is rejected', async () => {
  const space = (await open()).space('work')
  const document = new Y.Doc()
  document.getArray('list').push(Array.from({ length: 10_000 }, () => new Y.Doc({ guid: '' })))
  expect(codeOf(() => space.text('t').update(Y.encodeStateAsUpdate(document)))).toBe('too_large')
  expect(space.text('t').get().exists).toBe(false)
})

test('many large documents from a peer are read one by one, and only a few are kept in memory', async () => {
  const node = await open()
  const change = nulls(60_000)
  const documents = 10
  for (let at = 0; at < documents; at++) takeUnbounded(node, `d-${at}`, change)
  const space = node.space('work')
  for (let at = 0; at < documents; at++) {
    expect((space.doc(`d-${at}`).get().value as { readonly list: unknown[] }).list).toHaveLength(60_000)
  }
  for await (const { value } of space.entries())
    expect((value as { readonly list: unknown[] }).list).toHaveLength(60_000)
  // Each takes 12 MiB, and three times that while it is opened.
  expect(moduleBytes()).toBeGreaterThan(12 * mebibyte)
  expect(moduleBytes()).toBeLessThan(100 * mebibyte)
}, 120_000)

test('a full document names the setting that raises the limit, and accepts changes once it is raised', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-document-'))
  onTestFinished(() => rm(dir, { recursive: true, force: true }))
  const append = (node: SkeinNode, key: string): unknown => node.space('work').doc('d').set([key], 'a'.repeat(4000))
  {
    await using node = await openNode({ dir, documentBytes: mebibyte })
    append(node, 'first')
    expect(() => append(node, 'second')).toThrow(/the limit is 1 MiB: raise documentBytes/)
  }
  {
    await using node = await openNode({ dir, documentBytes: 4 * mebibyte })
    for (const key of ['second', 'third']) append(node, key)
    expect(Object.keys(node.space('work').doc('d').get().value as object)).toHaveLength(3)
  }
  // A node with a lower limit must not present the part that fits as the document.
  await using node = await openNode({ dir, documentBytes: mebibyte })
  expect(() => node.space('work').doc('d').get()).toThrow(/on this node: raise documentBytes/)
})

test('changes that wait for a missing change count toward the limit', async () => {
  await using node = await openNode({ memory: true, documentBytes: mebibyte })
  let document = automerge().from<Record<string, unknown>>({ missing: true })
  const codes = ['a', 'b'].map((field) => {
    document = automerge().change(document, (fields) => void (fields[field] = field.repeat(4000)))
    return codeOf(() =>
      node
        .space('work')
        .doc('d')
        .change(automerge().getLastLocalChange(document) as Uint8Array),
    )
  })
  expect(codes).toEqual(['none', 'too_large'])
})

test('a document too large to read is retained and listed, but reading it fails', async () => {
  const node = await open()
  const change = nulls(limits.documentItems - 1, 'list', firstActor)
  const each = 200 * limits.documentItems
  for (let at = 0; at * each <= 1.5 * limits.documentBytes; at++) takeUnbounded(node, 'huge', byAnother(change, at))
  const space = node.space('work')
  space.doc('small').set(['title'], 'a plan')
  expect(codeOf(() => space.doc('huge').get())).toBe('too_large')
  expect(codeOf(() => space.doc('huge').set(['title'], 'more'))).toBe('too_large')
  const listed = await Array.fromAsync(space.entries())
  expect(listed).toEqual([
    { key: 'huge', type: 'doc', value: undefined, failure: 'too_large' },
    { key: 'small', type: 'doc', value: { title: 'a plan' } },
  ])
  space.delete('huge')
  expect(space.doc('huge').get().exists).toBe(false)
})
