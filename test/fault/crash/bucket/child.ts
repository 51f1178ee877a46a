/** A process with a member that has only a bucket, or with a host that has a disk too. */
import { openNode } from '../../../../src/index.ts'
import { serveCommands } from '../tasks/commands.ts'

export interface Life {
  readonly bucket: string
  readonly fleetKey: string
  /** Of a host. */
  readonly dir?: string
}

export interface Content {
  readonly root: string
  readonly ids: readonly string[]
  readonly total: number
  readonly writers: number
}

/** The requests of the tester to this process. */
export interface Commands {
  /** Writes an entry and counts it, in one transaction. Resolves once the bucket has both. */
  write(id: string): Promise<void>
  content(): Promise<Content>
  close(): Promise<void>
}

const patienceMs = 45_000

async function serve(life: Life): Promise<Commands> {
  const node = await openNode({ ...life, synced: patienceMs })
  const space = node.space('jobs')
  return {
    async write(id) {
      const receipt = space.transact((tx) => {
        tx.record(id).set({ by: node.id })
        tx.counter('total').incr(1)
      })
      await receipt.reached({ peers: 1, timeoutMs: patienceMs })
    },
    async content() {
      await node.synced({ timeoutMs: patienceMs })
      const state = (): Omit<Content, 'ids'> => {
        const { root = '', origins = 0 } = node.status().spaces.find(({ name }) => name === 'jobs') ?? {}
        return { root, total: space.counter('total').get().value, writers: origins }
      }
      // Changes that arrive while the list is read would be in one of the two only.
      for (;;) {
        const before = state()
        const ids: string[] = []
        for await (const { key } of space.entries()) if (key !== 'total') ids.push(key)
        if (state().root === before.root) return { ...before, ids }
      }
    },
    close: () => node.close(),
  }
}

serveCommands(serve(JSON.parse(process.argv[2] as string) as Life))
