/** A node with a bad sector. It has its own process, because LevelDB may abort, and executes its parent's orders. */
import { rmSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { retryWhileBusy } from '../../../src/base/async/timers.ts'
import { backup, openNode, SkeinError, type OpenOptions, type SkeinNode } from '../../../src/index.ts'

/** The body of each record, by `SPACE KEY`. */
export type Bodies = Readonly<Record<string, string>>

export type Orders = typeof orders

export interface Answer {
  readonly result?: unknown
  readonly error?: { readonly code: string; readonly text: string }
}

let node: SkeinNode
let dir: string
const reportedFiles = new Set<string>()

function recordOf(name: string): ReturnType<ReturnType<SkeinNode['space']>['record']> {
  const [space, key] = name.split(' ') as [string, string]
  return node.space(space).record(key)
}

const orders = {
  async open(options: Pick<OpenOptions, 'onCorruption' | 'join'> & { dir: string }): Promise<{ isNew: boolean }> {
    dir = options.dir
    node = await openNode({
      ...options,
      listen: 'ws://127.0.0.1:0',
      // Reads must reach the disk.
      cacheBytes: 64 * 1024,
      observer: { scrubbed: ({ corruptions }) => corruptions.forEach(({ file = '' }) => reportedFiles.add(file)) },
    })
    return { isNew: node.store.opening.quarantined !== undefined }
  },
  addresses: async () => node.status().addresses,
  close: () => node.close(),
  synced: () => node.synced({ peers: 1, timeoutMs: 60_000 }),
  scrub: async () => {
    await node.scrub()
  },
  verify: async () => {
    await node.verify({ timeoutMs: 500 })
  },
  async backup(): Promise<void> {
    rmSync(`${dir}.backup`, { force: true })
    await backup(node, `${dir}.backup`)
  },
  async cleanUp(): Promise<void> {
    await node.flush()
    await retryWhileBusy(() => node.cleaner.run())
  },

  /** Returns the records that can be read. One that seems absent has an empty body. */
  async get(names: readonly string[]): Promise<Bodies> {
    const bodies: Record<string, string> = {}
    for (const name of names) {
      try {
        bodies[name] = (recordOf(name).get().value as { body: string } | undefined)?.body ?? ''
      } catch (error) {
        if (!(error instanceof SkeinError)) throw error
      }
    }
    return bodies
  },

  async list(space: string): Promise<Bodies> {
    const bodies: Record<string, string> = {}
    let cursor: string | undefined
    do {
      const page = await node.space(space).query({ prefix: 'k/', limit: 1_000, ...(cursor && { cursor }) })
      for (const { key, value } of page.rows) bodies[`${space} ${key}`] = (value as { body: string }).body
      cursor = page.cursor
    } while (cursor !== undefined)
    return bodies
  },

  /** Writes the records, with a checkpoint for each, until one is rejected. Returns the names of those acknowledged. */
  async set(bodies: Bodies): Promise<string[]> {
    const acknowledged: string[] = []
    try {
      for (const [name, body] of Object.entries(bodies)) {
        await recordOf(name).set({ body })
        acknowledged.push(name)
        await Promise.race([node.flush(), sleep(1_000)])
        if (node.isStoreRejecting) break
      }
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
    }
    return acknowledged
  },

  /** Reports whether the node has named the file, in its log or its health. */
  async hasReported(file: string): Promise<boolean> {
    return reportedFiles.has(file) || node.store.corruptFile?.message.includes(file) === true
  },
}

process.on('disconnect', () => process.exit(1))
process.on('message', ([order, argument]: [keyof Orders, never]) => {
  const answer = (message: Answer): void => void process.send?.(message)
  orders[order](argument).then(
    (result) => answer({ result }),
    (error: unknown) => {
      if (!(error instanceof SkeinError)) throw error
      answer({ error: { code: error.code, text: `${error.message} ${error.hint}` } })
    },
  )
})
