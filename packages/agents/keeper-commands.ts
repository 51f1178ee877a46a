/**
 * CLI commands that run the agent controller (`keeper`) or send it requests. The controller itself is in
 * packages/agents/keeper, and is loaded on demand.
 */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { hostname } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import type { KeeperOptions } from './keeper/keeper.ts'
import { repairsKey } from './first-day.ts'
import { digestOf } from '../../src/base/digest.ts'
import { ifFound } from '../cli/client.ts'
import {
  CommandRejectedError,
  UsageError,
  dirOption,
  parseIntegerArgument,
  type CommandResult,
  type Call,
  type Command,
} from '../cli/command.ts'
import { configPath, readConfig } from '../cli/settings.ts'
import { inSpace, agentSpace } from './commands.ts'
import { applyEntryOperation } from '../cli/commands/entries.ts'
import { awaitTaskResult } from '../cli/commands/tasks.ts'
import { dirOf } from '../cli/reach-node.ts'

const agentArg = { name: 'AGENT' } as const
/** If no controller takes a task within this time, none is assumed to be running. */
const controllerTimeoutMs = 30_000
/** The grace period for work in progress at shutdown. The next controller continues the rest. Untuned. */
const shutdownGraceMs = 1_000

async function run(call: Call): Promise<undefined> {
  const path = configPath(call)
  const section = path === undefined ? undefined : (await readConfig(path)).agents
  if (section === undefined) throw new UsageError(`${path ?? 'skein.yaml'} has no section \`agents\``)
  const [{ reach }, { AgentController, keeperName }, { settingsIn }, { AgentSockets }] = await Promise.all([
    import('../cli/reach-node.ts'),
    import('./keeper/keeper.ts'),
    import('./keeper/settings.ts'),
    import('../../src/service/http/agent-sockets.ts'),
  ])
  const parentExited = new AbortController()
  const signal = AbortSignal.any([call.stop, parentExited.signal])
  // The parent process, `skein up`, has died.
  process.once('disconnect', () => parentExited.abort())
  const settings = settingsIn(section)
  const host = call.text('host') ?? settings.host ?? hostname()
  const { address: node } = call.client()
  const token = call.environment['SKEIN_TOKEN'] || undefined
  const caller = token === undefined ? { agent: keeperName(host) } : { token }
  const client = await reach(call, { signal, ...caller })
  const folder = join(resolve(dirOf(call)), 'agents')
  const custom = await loadCustomAdapters(settings.customSystems)
  // A Windows named pipe has no directory.
  const [, socket] = /^unix:(?:\/\/)?([^\\].*)$/.exec(settings.node ?? node) ?? []
  const sockets = socket === undefined ? undefined : new AgentSockets(dirname(socket))
  // A restart of the host or of its service stops all agents, which is no sign that they are faulty.
  const startedMs = Date.now()
  const tell = (line: string): void => call.screen.complain(line)
  const working = new AgentController({
    client,
    node,
    sockets,
    settings,
    ...custom,
    host,
    startedMs,
    folder,
    signal,
    tell,
  }).run()
  // Bound the shutdown: the node may be gone, and the controller would wait for it.
  const deadline = once(signal, 'abort').then(() => sleep(shutdownGraceMs))
  await Promise.race([working, deadline])
  await client.close({ timeoutMs: shutdownGraceMs })
  if (process.connected) process.disconnect()
  return undefined
}

type CustomAdapters = Pick<KeeperOptions, 'systems' | 'mail' | 'verify'>

async function loadCustomAdapters(file: string | undefined): Promise<CustomAdapters> {
  if (file === undefined) return { systems: {} }
  const { systems = {}, mail, verify } = (await import(pathToFileURL(resolve(file)).href)) as Partial<CustomAdapters>
  if (Object.keys(systems).length === 0 && mail === undefined && verify === undefined)
    throw new UsageError(`${file} exports neither an object named systems nor a function named mail or verify`)
  return { systems, mail, verify }
}

/** Returns the agent's host, and whether it has a volume that a move would leave behind. */
async function placementOf(
  call: Call,
  space: string,
  id: string,
): Promise<{ readonly host: string; readonly hasVolume: boolean }> {
  const read = async (key: string): Promise<AgentEntry | undefined> => {
    return (await ifFound(call.client().call('get', { space, key })))?.value as AgentEntry | undefined
  }
  const agent = await read(`want/agent/${id}`)
  if (agent?.host === undefined) {
    const message = agent === undefined ? `there is no agent ${id} in the space ${space}` : `${id} has no host yet`
    throw new CommandRejectedError('not_found', message, 'See `skein agents`.')
  }
  const plan = await read(`want/plan/${agent.plan}`)
  return { host: agent.host, hasVolume: (agent.runtime?.volume ?? plan?.runtime?.volume) !== undefined }
}

interface AgentEntry {
  readonly host?: string
  readonly plan?: string
  readonly runtime?: { readonly volume?: string }
}

/** Moves all agents off a host. Those with a volume stay, unless `--without-volume` allows an empty one. */
async function moveAll(call: Call, from: string, to: string | undefined): Promise<CommandResult> {
  const space = agentSpace(call)
  const { present } = await call.client().call('present', { space })
  const keepers = present.flatMap(({ agent }) => /^keeper@(.+)/.exec(agent)?.[1] ?? [])
  const hosts = (to === undefined ? keepers : [to]).filter((host) => host !== from && keepers.includes(host))
  const { agents } = await call.client().call('agents', { space, limit: 1000 })
  const rows: string[][] = []
  for (const { agent } of agents.filter(({ phase }) => phase !== undefined)) {
    const placement = await placementOf(call, space, agent).catch(() => undefined)
    const host = hosts[rows.length % hosts.length]
    if (placement?.host !== from) continue
    const mayMove = host !== undefined && (!placement.hasVolume || call.has('without-volume'))
    if (mayMove)
      await applyEntryOperation(call, { type: 'record', op: 'set', fields: { host } }, [space, `want/agent/${agent}`])
    const stays =
      host === undefined ? 'stays: no other host has a keeper' : 'stays: it has a volume. Say --without-volume'
    rows.push([agent, mayMove ? `moves to ${host}` : stays])
  }
  const isLeft = rows.some(([, outcome = '']) => outcome.startsWith('stays'))
  return { data: rows, text: { columns: ['agent', 'what'], rows, none: `no agent is on ${from}` }, yes: !isLeft }
}

export const keeperCommands: readonly Command[] = [
  {
    name: 'keeper',
    says: 'keep the agents of this host as their files say, until Ctrl-C or SIGTERM',
    more: '`skein up` starts it by itself if its settings have a section `agents`. Start it yourself where no node runs.',
    options: {
      config: { takes: 'FILE', help: 'Settings with the section `agents` (SKEIN_CONFIG; skein.yaml).' },
      host: { takes: 'NAME', help: 'The name of this host in the records of agents.' },
      ...dirOption,
    },
    examples: ['skein keeper --node https://node-1:7401 --config skein.yaml'],
    run,
  },
  {
    name: 'agents logs',
    says: 'print what an agent has written',
    more: 'The keeper of its host answers, so the agent may be anywhere in the fleet.',
    args: [agentArg],
    options: {
      ...inSpace,
      lines: { takes: 'COUNT', help: 'How many lines (50).' },
      follow: { help: 'Go on with new lines, until Ctrl-C.' },
    },
    examples: ['skein agents logs ada', 'skein agents logs ada --follow'],
    async run(call) {
      const [id = ''] = call.args
      const space = agentSpace(call)
      const lines = parseIntegerArgument(call.text('lines') ?? '50', '--lines')
      const name = `skein:runtime-${(await placementOf(call, space, id)).host}:logs`
      let previous: string | undefined
      for (;;) {
        const request = randomUUID()
        const input = { id, lines, request, ...(previous !== undefined && { known: digestOf([previous]) }) }
        await call.client().call('addTask', { space, task: `${name}/${request}`, input, attempts: 1 })
        const response = await awaitTaskResult(call.client(), space, `${name}/${request}`, controllerTimeoutMs)
        const { text } = response
        if (response.yes === false || typeof text !== 'string' || !call.has('follow')) return response
        const fresh = previous === undefined ? text : newLines(previous, text)
        if (fresh !== '') call.screen.line(fresh)
        previous = text
        if (call.stop.aborted) return undefined
      }
    },
  },
  {
    name: 'agents move',
    says: 'move an agent to another host, or with --from all agents of a host',
    more: 'It starts there when it has ended on its host, or when that host gives no sign of life. Its volume stays behind, so the command refuses to move an agent with one unless you say --without-volume. Repeat it with --from to see what is left there.',
    args: [{ ...agentArg, optional: true }],
    options: {
      ...inSpace,
      to: { takes: 'HOST', help: 'The host that gets it. With --from, the other hosts share them by default.' },
      from: { takes: 'HOST', help: 'Move all agents of this host, which is lost or will go.' },
      'without-volume': { help: 'Begin with an empty volume.' },
    },
    examples: ['skein agents move ada --to node-4', 'skein agents move --from node-2'],
    async run(call) {
      const [[id = ''], host, lost] = [call.args, call.text('to'), call.text('from')]
      if (lost !== undefined && id === '') return moveAll(call, lost, host)
      if (host === undefined) throw new UsageError('--to HOST is missing')
      const space = agentSpace(call)
      const { host: from, hasVolume } = await placementOf(call, space, id)
      if (hasVolume && !call.has('without-volume')) {
        throw new CommandRejectedError(
          'invalid_argument',
          `${id} has a volume on ${from}`,
          'Copy what it needs, and say --without-volume.',
        )
      }
      const lastSweep = await ifFound(call.client().call('get', { space, key: `seen/runtime-${host}` }))
      if (lastSweep === undefined) {
        throw new CommandRejectedError('not_found', `no keeper has ever run on ${host}`, `${id} stays on ${from}.`)
      }
      return {
        data: await applyEntryOperation(call, { type: 'record', op: 'set', fields: { host } }, [
          space,
          `want/agent/${id}`,
        ]),
        text: `${id} moves from ${from} to ${host}`,
      }
    },
  },
  {
    name: 'agents repair',
    says: 'let the keeper repair what it finds, or only report it',
    more: 'On its first day the keeper only reports, except for agents that were applied with --now. `on` ends that day.',
    args: [{ name: 'on|off' }],
    options: inSpace,
    examples: ['skein agents repair on'],
    async run(call) {
      const [state = ''] = call.args
      if (state !== 'on' && state !== 'off') throw new UsageError(`it is on or off, not ${state}`)
      const until = state === 'on' ? 0 : Number.MAX_SAFE_INTEGER
      const data = await applyEntryOperation(call, { type: 'record', op: 'set', fields: { until } }, [
        agentSpace(call),
        repairsKey,
      ])
      return { data, text: state === 'on' ? 'the keeper repairs what it finds' : 'the keeper only reports' }
    },
  },
]

/** Returns the lines at the end of `now` that `before` did not have. Both are tails of the same log. */
function newLines(before: string, now: string): string {
  const [old, all] = [before.split('\n'), now.split('\n')]
  for (let from = 0; from < old.length; from++) {
    const overlap = old.length - from
    if (old.slice(from).every((line, at) => line === all[at])) return all.slice(overlap).join('\n')
  }
  return now
}
