/** A node of the `spaces` benchmark, in a process of its own. It executes one command at a time for its parent. */
import { openNode, type SkeinNode } from '../../src/index.ts'
import { heldMb } from '../harness/measure.ts'

export type Command =
  | { readonly kind: 'open'; readonly dir: string; readonly join: readonly string[] }
  | { readonly kind: 'create'; readonly spaces: number }
  | { readonly kind: 'write'; readonly writes: number }
  | { readonly kind: 'synced' | 'close' | 'measure' | 'collect' }

/** The state after a command. Processor time, bytes and deaths are totals. */
export interface Usage {
  readonly processorMs: number
  readonly sentBytes: number
  /** How often this node has declared a member dead. */
  readonly deaths: number
  /** The memory that survives a garbage collection. Only `collect` measures it. */
  readonly heldMb: number
  readonly addresses: readonly string[]
}

/** This timeout only ends a hang. */
const timeoutMs = 300_000

let node: SkeinNode | undefined
let deaths = 0

async function execute(command: Command): Promise<void> {
  if (command.kind === 'open') {
    node = await openNode({
      dir: command.dir,
      join: command.join,
      listen: ['ws://127.0.0.1:0'],
      durability: 'os',
      observer: {
        event(event) {
          if (event.kind === 'member' && event.member.state === 'dead') deaths++
        },
      },
    })
  }
  if (node === undefined) return
  if (command.kind === 'create') {
    for (let job = 0; job < command.spaces; job++) await node.space(`job-${job}`).register('k').set(1).durable
  } else if (command.kind === 'write') {
    for (let at = 0; at < command.writes; at++) await node.space('job-0').register('k').set(at).durable
  } else if (command.kind === 'synced') await node.synced({ peers: 'alive', timeoutMs })
  else if (command.kind === 'close') {
    await node.close()
    node = undefined
  }
}

async function respond(command: Command): Promise<void> {
  await execute(command)
  const { user, system } = process.cpuUsage()
  process.send?.({
    processorMs: (user + system) / 1000,
    sentBytes: node?.driver.traffic.sentBytes ?? 0,
    deaths,
    heldMb: command.kind === 'collect' ? heldMb() : 0,
    addresses: node?.driver.transports.flatMap(({ addresses }) => addresses) ?? [],
  } satisfies Usage)
}

process.on('message', (command: Command) => void respond(command))
process.on('disconnect', () => process.exit(0))
