/** The commands that a test sends to a child process, and their responses. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { SkeinNode } from '../../../../src/index.ts'

export interface Request {
  readonly number: number
  readonly command: string
  readonly args: readonly unknown[]
}

export interface CommandResponse {
  readonly number: number
  readonly result?: unknown
  readonly error?: string
}

/** Executes the parent's commands. The process exits if it is orphaned. */
export function serveCommands(commands: Promise<object>): void {
  process.on('disconnect', () => process.exit(1))
  process.on('message', ({ number, command, args }: Request) => {
    const respond = (response: Omit<CommandResponse, 'number'>): void => void process.send?.({ number, ...response })
    commands
      .then((it) =>
        onceCaughtUp(() =>
          (it as Readonly<Record<string, (...args: readonly unknown[]) => Promise<unknown>>>)[command]?.(...args),
        ),
      )
      .then(
        (result) => respond({ result }),
        (error: unknown) => respond({ error: error instanceof Error ? (error.stack ?? error.message) : String(error) }),
      )
  })
}

/** Waits until the node is in sync with one peer. A failure says what is missing, and whether the process got to run. */
export async function syncWithPeer(node: SkeinNode, timeoutMs: number): Promise<void> {
  const before = process.cpuUsage()
  try {
    await node.synced({ peers: 1, timeoutMs })
  } catch (error) {
    const { user, system } = process.cpuUsage(before)
    const spaces = node.replica.spaces.map((space) => ({
      catchingUp: space.catchingUp,
      buffered: space.causalBuffer.size,
      links: [...node.machine.links.peers].map((peer) => ({ node: peer.node, ...node.fleet.lag(space, peer.node) })),
    }))
    throw new Error(`${String(error)}. ${JSON.stringify({ processorMs: (user + system) / 1000, spaces })}`, {
      cause: error,
    })
  }
}

/** Retries for up to a minute while the node is in its first catch-up, as an application must. */
async function onceCaughtUp(run: () => unknown): Promise<unknown> {
  for (let attemptsLeft = 600; ; attemptsLeft--) {
    try {
      return await run()
    } catch (error) {
      if ((error as { readonly code?: unknown }).code !== 'catching_up' || attemptsLeft === 0) throw error
      await sleep(100)
    }
  }
}
