/** A child process that runs either a bucket-only member, or a host that also has a disk. */
import { openNode } from '../../../../src/index.ts'
import { serveCommands } from '../tasks/commands.ts'

export interface MemberOptions {
  readonly bucket: string
  readonly fleetKey: string
  /** Set only for a host. */
  readonly dir?: string
}

export interface Content {
  readonly root: string
  readonly ids: readonly string[]
  readonly total: number
  readonly writers: number
}

/** The commands that the test driver sends to this process. */
export interface Commands {
  /** Writes an entry and increments a counter in one transaction. Resolves once the bucket has both. */
  write(id: string): Promise<void>
  content(): Promise<Content>
  close(): Promise<void>
}

const waitMs = 45_000

async function serve(life: MemberOptions): Promise<Commands> {
  const node = await openNode({ ...life, joinTimeoutMs: waitMs })
  const space = node.space('jobs')
  return {
    async write(id) {
      const receipt = space.transact((tx) => {
        tx.record(id).set({ by: node.id })
        tx.counter('total').incr(1)
      })
      await receipt.reached({ peers: 1, timeoutMs: waitMs })
    },
    async content() {
      await node.synced({ peers: 'alive', timeoutMs: waitMs })
      const state = (): Omit<Content, 'ids'> => {
        const { root = '', origins = 0 } = node.status().spaces.find(({ name }) => name === 'jobs') ?? {}
        return { root, total: space.counter('total').get().value, writers: origins }
      }
      // Retry if a change arrives during the listing, because the list and the counter would then disagree.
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

serveCommands(serve(JSON.parse(process.argv[2] as string) as MemberOptions))
