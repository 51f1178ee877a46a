/** The five paths by which agents reach Skein. */
import { execFile } from 'node:child_process'
import { existsSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client'
import { pythonCommand, pythonEnvironment } from '../../support/python.test-kit.ts'
import { connect, type ClientSpace } from '../../../packages/client/index.ts'
import { SkeinStore } from '../../../packages/frameworks/langgraph.ts'
import type { AnyFields } from '../../../src/handles/space-schema-types.ts'
import type { TestMember } from '../../cluster/member.ts'
import { runAgent, type Access, type Assignment } from './agent.ts'
import type { Fields } from './checker.ts'
import { recordAccess } from './record-access.ts'

export interface Path {
  /** Runs the agents of one node until they are told to stop. `signal` aborts if the test has failed. */
  run(assignments: readonly Assignment[], home: TestMember, signal: AbortSignal): Promise<unknown>
  create(space: ClientSpace, card: string, fields: Fields): PromiseLike<unknown>
  /** The card's key is this prefix and its name. */
  readonly keyPrefix: string
  /** The fields of the record that enclose the card. */
  readonly fieldPath: readonly string[]
  /** A store cannot tell its caller that a write is stale, so it keeps both values as a conflict. */
  readonly canReject: boolean
}

const records = {
  create: (space, card, fields) => space.record(card).set(fields as AnyFields),
  keyPrefix: '',
  fieldPath: [],
  canReject: true,
} satisfies Partial<Path>

const namespace = ['board']
/** Only ends a hang. An agent with one node waits for its restart, and resends the write that was in flight. */
const timeoutMs = 60_000

export const paths: Readonly<Record<'embedded' | 'client' | 'python' | 'mcp' | 'store', Path>> = {
  embedded: {
    ...records,
    async run(assignments, { home }, signal) {
      writeFileSync(join(home, 'agents.new'), JSON.stringify(assignments))
      renameSync(join(home, 'agents.new'), join(home, 'agents.json'))
      while (!existsSync(join(home, 'agents.done'))) await sleep(20, undefined, { signal })
    },
  },
  client: { ...records, run: (assignments) => runClients(assignments, recordAccess) },
  python: {
    ...records,
    run(assignments, _home, signal) {
      const program = join(import.meta.dirname, 'agents.py')
      return promisify(execFile)(pythonCommand, [program, JSON.stringify(assignments)], {
        env: pythonEnvironment,
        signal,
      })
    },
  },
  mcp: { ...records, run: (assignments) => Promise.all(assignments.map((each) => runAgent(each, mcpAccess(each)))) },
  store: {
    run: (assignments) => runClients(assignments, storeAccess),
    create: (space, card, fields) => new SkeinStore(space).put(namespace, card, fields),
    keyPrefix: 'memory/board//',
    fieldPath: ['value'],
    canReject: false,
  },
}

function runClients(
  assignments: readonly Assignment[],
  accessOf: (space: ClientSpace, assignment: Assignment) => Access,
): Promise<unknown> {
  return Promise.all(
    assignments.map(async (assignment) => {
      await using client = await connect({ node: assignment.nodes, agent: assignment.agent, timeoutMs })
      await runAgent(assignment, accessOf(client.space(assignment.space), assignment))
    }),
  )
}

/** Plain `get` and `put` of whole items. A blind agent puts through a store that has read nothing. */
function storeAccess(space: ClientSpace, { isBlind }: Assignment): Access {
  const store = new SkeinStore(space)
  return {
    async turn(key, think, random) {
      let card = (await store.get(namespace, key))?.value
      for (let puts = 1 + random.below(2); puts > 0; puts--) {
        card = merged(card, await think(card))
        await (isBlind ? new SkeinStore(space) : store).put(namespace, key, card)
        think.acknowledge()
      }
    },
  }
}

/**
 * The default tools, through the official SDK. Every second agent has a session of the 2025 protocol. The tools have no
 * blind write, so a blind agent reads again just before it writes, and ignores the result.
 */
function mcpAccess({ agent, seed, space, nodes, isBlind }: Assignment): Access {
  let client: Client | undefined
  let failures = 0
  async function open(): Promise<Client> {
    const options = seed % 2 === 0 ? {} : ({ versionNegotiation: { mode: { pin: '2026-07-28' } } } as const)
    const opened = new Client({ name: 'model', version: '1' }, options)
    const url = new URL(`${nodes[failures % nodes.length]}/mcp?space=${space}`)
    await opened.connect(new StreamableHTTPClientTransport(url, { requestInit: { headers: { 'skein-agent': agent } } }))
    return opened
  }
  async function close(): Promise<void> {
    await client?.close()
    client = undefined
  }
  async function call<Result>(name: string, args: Record<string, unknown>): Promise<Result> {
    let response
    try {
      client ??= await open()
      response = await client.callTool({ name, arguments: args }, { timeout: timeoutMs })
    } catch (cause) {
      failures++
      await close()
      throw Object.assign(new Error('the MCP connection failed', { cause }), { code: 'outcome_unknown' })
    }
    const [{ text }] = response.content as unknown as [{ readonly text: string }]
    const result = JSON.parse(text) as Result & { readonly error?: string }
    if (response.isError === true) throw Object.assign(new Error(text), { code: result.error })
    return result
  }
  // Only an agent without a session gets versions.
  type Read = { readonly value?: Fields; readonly version?: string }
  return {
    async turn(key, think, random) {
      const read = random.chance(1 / 2)
        ? await call<Read>('get_record', { key })
        : (await call<{ readonly rows: readonly Read[] }>('query_records', { prefix: key })).rows[0]
      let card = read?.value
      let basedOn = read?.version
      for (let writes = 1 + random.below(2); writes > 0; writes--) {
        const fields = await think(card)
        if (isBlind) basedOn = (await call<Read>('get_record', { key })).version
        basedOn = (await call<Read>('set_record', { key, fields, basedOn })).version
        think.acknowledge()
        card = merged(card, fields)
      }
    },
    close,
  }
}

/** Returns the card as an agent knows it after its own write. */
function merged(card: Fields | undefined, fields: Fields): Fields {
  return { ...card, ...fields, review: { ...(card?.['review'] as Fields), ...(fields['review'] as Fields) } }
}
