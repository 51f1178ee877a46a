/** Skein embedded in the writing process: registers in one space, read by a watcher. */
import { openNode, SkeinError, type SpaceHandle } from '../../../src/index.ts'
import type { Address, Durability, JsonDocument, OpenNode, Place, System, TextDocument } from '../system.ts'

/** Reads every entry. A new node rejects listings until it has the whole space, so this retries until then. */
async function readAll(space: SpaceHandle, read: (key: string) => void): Promise<void> {
  for (;;) {
    try {
      for await (const { key } of space.entries()) read(key)
      return
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'catching_up') throw error
    }
  }
}

async function follow(space: SpaceHandle, changed: (key: string, value: string) => void): Promise<void> {
  const read = (key: string): void => {
    const { value } = space.register<string>(key).get()
    if (value !== undefined) changed(key, value)
  }
  for (let since: string | undefined = ''; since !== undefined;) {
    const from: string = since
    since = undefined
    for await (const event of space.watch({ values: true, remote: true, ...(from !== '' && { since: from }) })) {
      if (event.kind === 'change') {
        // A large value is not included in its event.
        if (typeof event.value === 'string') changed(event.key, event.value)
        else if (event.type === 'register') read(event.key)
        continue
      }
      // After a `slow` gap, the skipped events come again. After other gaps, read all entries once.
      since = event.token
      if (event.cause !== 'slow') await readAll(space, read)
      break
    }
  }
}

/** Calls `changed` for each remote change of one entry. */
async function followEntry(space: SpaceHandle, prefix: string, changed: () => void): Promise<void> {
  for await (const event of space.watch({ prefix })) if (event.kind === 'gap' || !event.local) changed()
}

function textOf(space: SpaceHandle): TextDocument {
  const text = space.text('a-text')
  return {
    insert: (at, inserted) => void text.insert(at, inserted),
    delete: (at, count) => void text.delete(at, count),
    read: () => text.get().value,
    onChange: (listener) => void followEntry(space, 'a-text', listener),
  }
}

type Tree = { readonly [name: string]: Tree | string | number }

/** A record. Its cells are field paths, so fields merge independently. */
function jsonOf(space: SpaceHandle): JsonDocument {
  const record = space.record<Tree>('a-record')
  return {
    set(path, value) {
      record.set(path.reduceRight<Tree | string | number>((inner, name) => ({ [name]: inner }), value) as Tree)
    },
    read: () => record.get().value,
    onChange(listener) {
      const shown = new Map<string, string | number>()
      const stats = (path: readonly string[], tree: Tree | string | number): void => {
        if (typeof tree === 'object') {
          for (const [name, child] of Object.entries(tree)) stats([...path, name], child)
          return
        }
        const name = path.join('\0')
        if (shown.get(name) === tree) return
        shown.set(name, tree)
        listener(path, tree)
      }
      void followEntry(space, 'a-record', () => stats([], record.get().value ?? {}))
    },
  }
}

/** Plain WebSockets, or the same links over libp2p. */
function addressOf({ host, port }: Address, isLibp2p: boolean): string {
  return isLibp2p ? `/ip4/${host}/tcp/${port}` : `ws://${host}:${port}`
}

async function open({ index, nodes, variant, dir, listen, advertise, members }: Place): Promise<OpenNode> {
  const isLibp2p = variant === 'libp2p'
  const durability = isLibp2p ? 'os' : (variant as Durability)
  const roundTrips: number[] = []
  let encodedBytes = 0
  const node = await openNode({
    plugins: isLibp2p ? [(await import('../../../packages/libp2p/libp2p.ts')).libp2pPlugin] : [],
    ...(durability === 'memory' ? { memory: true as const } : { dir, durability }),
    listen: addressOf(listen, isLibp2p),
    advertise: addressOf(advertise, isLibp2p),
    // The first node founds the fleet, because some members may start late.
    join: members.filter((_, other) => index > 0 && other !== index).map((member) => addressOf(member, isLibp2p)),
    joinTimeoutMs: Infinity,
    agent: 'bench',
    observer: {
      applied({ body }) {
        encodedBytes += body.length
      },
      event(event) {
        if (event.kind === 'session' && event.report.outcome === 'done') roundTrips.push(event.report.roundTrips)
      },
    },
  })
  const space = node.space('bench')
  return {
    write(key, value) {
      const { durable } = space.register(key).set(value)
      return durability === 'memory' ? undefined : durable
    },
    lastWriteWins: (prefix) => node.conflicts.lastWriteWins('bench', { add: [{ prefix }] }),
    read: (key) => space.register<string>(key).get().value,
    count: () => node.status().spaces.find(({ name }) => name === 'bench')?.entries ?? 0,
    onChange: (listener) => void follow(space, listener),
    ready: () => node.peers.list().filter(({ linked }) => linked).length === nodes - 1,
    close: () => node.close(),
    stats: () => ({
      // The same value as in GET /readyz.
      heldBytes: node.fleet.health().queueBytes,
      encodedBytes,
      roundTrips,
    }),
    text: textOf(space),
    json: jsonOf(space),
  }
}

export const system: System = {
  name: 'skein',
  kind: 'skein',
  topology: 'mesh',
  version: 'the commit of the run',
  description:
    'A node embedded in each process, replicating over WebSockets, with a register for each key, and a watch of remote changes with their values.',
  variants: [
    { name: 'os', durability: 'os', description: 'a write is acknowledged when it survives the end of the process' },
    { name: 'disk', durability: 'disk', description: 'a write is acknowledged when it survives the loss of power' },
    {
      name: 'memory',
      durability: 'memory',
      description: 'nothing on disk, like the replicas that it is compared with',
    },
    { name: 'libp2p', durability: 'os', description: 'like os, with links over libp2p (tcp, noise, yamux)' },
  ],
  catchesUp: true,
  restarts: true,
  notComparable: [
    'It keeps the author and time of each write, concurrent values, a hash chain and a Merkle tree, unlike the others.',
    'Its text is a Yjs document kept as cells; its JSON document is a record, whose fields merge independently and whose arrays are atomic.',
  ],
  openNode: open,
}
