/** The memories that are compared. Each is filled with texts and their vectors, and then asked for the ten best. */
import { memoriesOf } from '../../../packages/memory/node/node-indexes.ts'
import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { DatabaseSync } from 'node:sqlite'
import { setTimeout as sleep } from 'node:timers/promises'
import { entryOf, modelEntry, toIndexedMemory, memoryRecord } from '../../../packages/memory/storage-layout.ts'
import { encodeEmbedding, vectorField } from '../../../packages/memory/embedding-codec.ts'
import { quantize } from '../../../packages/memory/embedding-search.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { heldMb } from '../../harness/measure.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'

export const peers: URL = new URL('competitors/', import.meta.url)
export const found = 10

export interface Text {
  readonly about: string
  readonly text: string
  readonly vector: Float32Array
}

export interface Query {
  readonly text: string
  readonly vector: Float32Array
}

/** The vectors of texts. */
export type Embed = (texts: readonly string[]) => Promise<readonly Float32Array[]>

/** Returns the places of the texts that were found, best first. */
export type Search = (query: Query) => number[] | Promise<number[]>

export interface OpenMemory extends AsyncDisposable {
  readonly search: Search
  /** Texts and index, in MB, if they are in the memory of a process. */
  readonly heldMb?: number
}

export interface Memory {
  readonly name: string
  /** The goal for 95 % of the searches in 100,000 texts. */
  readonly maxMs?: number
  /** Several memories can share the folder. */
  open(texts: readonly Text[], folder: string, embed: Embed): Promise<OpenMemory>
}

const model = 'bench'

const entry = (at: number, { about }: Text): string => entryOf(about, `fact-${at}`)

/** The memory of this process, buffers included, in MB. */
async function held(): Promise<number> {
  // Closing a node and reading a store leave work for the next turns.
  await sleep(200)
  return heldMb() + process.memoryUsage().arrayBuffers / 2 ** 20
}

/** The part of a text that the model reads. */
export function meaningOf({ about, text }: Omit<Text, 'vector'>): string {
  const one = toIndexedMemory(entryOf(about, 'fact'), memoryRecord({ about, key: 'fact', value: { text } }))
  return 'meaning' in one ? one.meaning : ''
}

/** Writes the texts with their vectors, unless that was done for another search. */
async function fill(texts: readonly Text[], dir: string): Promise<void> {
  if (existsSync(dir)) return
  await using node = await openNodeWithPlugins({ dir, durability: 'os' })
  const space = node.space('memory')
  space
    .as({ allowReserved: true })
    .record(modelEntry)
    .set({ model, dimensions: texts[0]?.vector.length ?? 0 })
  for (let from = 0; from < texts.length; from += 500) {
    await space.transact((tx) => {
      for (const [place, text] of texts.slice(from, from + 500).entries()) {
        const record = memoryRecord({ about: text.about, key: `fact-${from + place}`, value: { text: text.text } })
        const vector = encodeEmbedding(model, meaningOf(text), quantize(text.vector))
        tx.record(entry(from + place, text)).replace({ ...record, [vectorField]: vector })
      }
    }).durable
  }
}

function skein(name: string, hasVectors: boolean, maxMs: number): Memory {
  return {
    name,
    maxMs,
    async open(texts, folder, embed) {
      const dir = `${folder}/skein`
      await fill(texts, dir)
      const places = new Map(texts.map((text, at) => [entry(at, text), at]))
      const before = await held()
      const node: SkeinNode = await openNodeWithPlugins({ dir, ...(hasVectors && { embeddings: { model, embed } }) })
      const space = node.replica.open('memory')
      await memoriesOf(node).search(space, '')
      return {
        heldMb: (await held()) - before,
        search: async ({ text }) => {
          const answer = await memoriesOf(node).search(space, text, { limit: found })
          if (hasVectors !== answer.by.includes('semantic')) throw new Error(answer.fallbackReason)
          return answer.found.map(({ key }) => places.get(key)!)
        },
        [Symbol.asyncDispose]: () => node.close(),
      }
    },
  }
}

const fts: Memory = {
  name: 'plain BM25 (SQLite FTS5)',
  async open(texts, dir) {
    const db = new DatabaseSync(`${dir}/fts.db`)
    db.exec(`CREATE VIRTUAL TABLE facts USING fts5(text, tokenize = 'porter unicode61'); BEGIN`)
    const insert = db.prepare('INSERT INTO facts (rowid, text) VALUES (?, ?)')
    for (const [at, { about, text }] of texts.entries()) insert.run(at + 1, `${about} ${text}`)
    db.exec('COMMIT')
    const select = db.prepare(`SELECT rowid FROM facts WHERE facts MATCH ? ORDER BY rank LIMIT ${found}`)
    return {
      search: ({ text }) => {
        const words = text.match(/[\p{L}\p{N}]+/gu) ?? []
        return select.all(words.map((word) => `"${word}"`).join(' OR ')).map(({ rowid }) => Number(rowid) - 1)
      },
      [Symbol.asyncDispose]: async () => db.close(),
    }
  },
}

const vectorStore: Memory = {
  name: 'plain cosine (sqlite-vec)',
  async open(texts, dir) {
    const extension = createRequire(new URL('package.json', peers))('sqlite-vec') as { load(db: DatabaseSync): void }
    const db = new DatabaseSync(`${dir}/vectors.db`, { allowExtension: true })
    extension.load(db)
    const dimensions = texts[0]?.vector.length ?? 0
    db.exec(`CREATE VIRTUAL TABLE facts USING vec0(vector float[${dimensions}] distance_metric=cosine); BEGIN`)
    const insert = db.prepare('INSERT INTO facts (rowid, vector) VALUES (?, ?)')
    for (const [at, { vector }] of texts.entries()) insert.run(BigInt(at + 1), bytesOf(vector))
    db.exec('COMMIT')
    const select = db.prepare(`SELECT rowid FROM facts WHERE vector MATCH ? AND k = ${found} ORDER BY distance`)
    return {
      search: ({ vector }) => select.all(bytesOf(vector)).map(({ rowid }) => Number(rowid) - 1),
      [Symbol.asyncDispose]: async () => db.close(),
    }
  },
}

function bytesOf({ buffer, byteOffset, byteLength }: Float32Array): Uint8Array {
  return new Uint8Array(buffer, byteOffset, byteLength)
}

export const memories: readonly Memory[] = [
  skein('Skein, words', false, 10),
  fts,
  skein('Skein, words and meaning', true, 20),
  vectorStore,
]
