/** CLI commands for the fleet's agents: listing their activity, and managing those that have manifests. */
import { agentSchema, planSchema } from './agent.ts'
import type { AgentPhase } from './conditions.ts'
import { countText, valueText } from '../../src/base/readable.ts'
import type { ManifestChange } from './files.ts'
import type { AgentState } from './agent-view.ts'
import { readManifests, sourceOf } from './read-files.ts'
import type { ResponseOf } from '../../src/service/calls.ts'
import { CommandRejectedError, UsageError, integerOption, reasonOption } from '../cli/command.ts'
import type { CommandResult, Call, Command, Options, Tone } from '../cli/command.ts'
import { programName } from '../cli/program.ts'
import { agoText, padded } from '../cli/screen.ts'

const tones: Readonly<Partial<Record<AgentState | AgentPhase, Tone>>> = {
  stuck: 'bad',
  away: 'doubtful',
  unknown: 'dim',
  needs_decision: 'bad',
  degraded: 'bad',
  unpaid: 'doubtful',
  ready: 'good',
}

export const agentsCommand: Command = {
  name: 'agents',
  says: 'list agents with what they are doing, stuck ones first',
  more: 'Presence, tasks and reconcilers of agents know it. Exits with 1 while an agent is stuck.',
  args: [{ name: 'SPACE', optional: true }],
  options: {
    state: { takes: 'STATE', help: 'Only agents in this state.' },
    limit: { takes: 'COUNT', help: 'How many to list (100).' },
  },
  examples: ['skein agents', 'skein agents fleet --state stuck'],
  async run(call) {
    const query = { space: call.args[0], state: call.text('state'), limit: integerOption(call, 'limit') }
    const page = await call.client().call('agents', query)
    const nowMs = Date.now()
    if (page.agents.some(({ phase }) => phase !== undefined)) return formatWithPhases(page, nowMs)
    const rows = page.agents.map(({ agent, space, state, cause = '', task, seenAt }) => {
      const tone = tones[state]
      return [
        agent,
        space,
        tone === undefined ? state : { text: state, tone },
        task?.id ?? '',
        seenAt === undefined ? '' : agoText(nowMs - seenAt),
        cause,
      ]
    })
    const { stuck, ...others } = page.counts
    const total = Object.values(others).reduce((sum, count) => sum + count, stuck)
    return {
      data: page,
      text: { columns: ['agent', 'space', 'state', 'task', 'seen', 'cause'], rows, none: 'no agents are reporting' },
      ...(stuck > 0 && { note: `${stuck} of ${countText(total, 'agent')} ${stuck === 1 ? 'is' : 'are'} stuck` }),
      yes: stuck === 0,
    }
  },
}

/**
 * Formats one table for agents with and without manifests. An agent without one shows its state in the phase column.
 */
function formatWithPhases(page: ResponseOf<'agents'>, nowMs: number): CommandResult {
  // A controller publishes presence like an agent, but is listed only if it is stuck.
  const listed = page.agents.filter(({ agent, state }) => state === 'stuck' || !agent.startsWith('keeper@'))
  const rows = listed.map(({ agent, tenant = '', plan = '', phase, state, since, cause = '' }) => {
    const [text, tone] = [phase ?? state, tones[phase ?? state]]
    const ago = since === undefined ? '' : agoText(nowMs - since)
    return [agent, tenant, plan, tone === undefined ? text : { text, tone }, ago, cause]
  })
  const columns = ['agent', 'tenant', 'plan', 'phase', 'since', 'cause']
  const isHealthy = page.agents.every(({ phase, state }) => state !== 'stuck' && !needsAttention(phase))
  return { data: page, text: { columns, rows, none: '' }, yes: isHealthy }
}

/** Reports whether the phase needs an operator's attention. */
function needsAttention(phase: AgentPhase | undefined): boolean {
  return phase === 'degraded' || phase === 'needs_decision'
}

export const inSpace: Options = { space: { takes: 'SPACE', help: 'The space of the agents (cloud).' } }
const agent = { name: 'AGENT' } as const

export function agentSpace(call: Call): string {
  return call.text('space') ?? 'cloud'
}

/** Returns the space and name of the agent that the command refers to. */
function targetAgent(call: Call) {
  return { space: agentSpace(call), name: call.args[0] ?? '' }
}

const applyCommand: Command = {
  name: 'apply',
  says: 'make agents and plans as their files say',
  more: 'FILE is a YAML file with any number of agents and plans, or a directory of them. Fields that somebody else has changed since the last apply are shown with `!`, and left alone. With --dry-run it exits with 1 if something would change.',
  args: [{ name: 'FILE', many: true }],
  options: {
    'dry-run': { help: 'Show what would change, and change nothing.' },
    plan: { takes: 'NAME', help: 'Only if it changes exactly what --dry-run listed under this name.' },
    prune: { help: 'Delete agents that came from these directories, and that no file names any more.' },
    take: { takes: 'FIELD', many: true, help: 'Take this field back from the person who changed it.' },
    now: { help: 'New agents start at once, also on the first day of a keeper.' },
    ...reasonOption,
    ...inSpace,
  },
  examples: ['skein apply agents plans --dry-run', 'skein apply agents/ada.yaml --reason "a larger plan"'],
  async run(call) {
    const documents = await readManifests(call.args)
    const [first = '', ...others] = call.args
    const prune = call.has('prune')
    if (prune && others.length > 0) throw new UsageError('--prune takes one directory at a time')
    const dryRun = call.has('dry-run')
    const request = {
      space: agentSpace(call),
      files: documents.map(({ value }) => value),
      from: sourceOf(first),
      prune,
      dryRun,
      take: call.texts('take'),
      now: call.has('now'),
      plan: call.text('plan'),
      reason: call.text('reason'),
    }
    const data = await call
      .client()
      .call('applyAgents', request)
      .catch((error: unknown) => {
        if (!(error instanceof CommandRejectedError)) throw error
        const { file, argument } = error.details
        const location = typeof file === 'number' ? documents[file]?.at(argument) : undefined
        const hint = error.code === 'invalid_argument' ? 'Correct the file.' : error.hint
        throw location === undefined
          ? error
          : new CommandRejectedError(error.code, `${location}: ${error.message}`, hint)
      })
    const count = (does: ManifestChange['does']): number => data.changes.filter((change) => change.does === does).length
    const [added, changed, deleted] = [count('add'), count('change'), count('delete')]
    const isSame = added + changed + deleted === 0
    const applyLine = `${programName} apply ${call.args.join(' ')}${prune ? ' --prune' : ''} --plan ${data.plan}`
    const note = dryRun
      ? `${added} to add, ${changed} to change, ${deleted} to delete${isSame ? '' : `. To do exactly this: ${applyLine}`}`
      : `${added} added, ${changed} changed, ${deleted} being deleted`
    return {
      data,
      text: changeLines(data.changes).join('\n') || 'everything is as the files say',
      note,
      yes: !dryRun || isSame,
    }
  },
}

const signs = { add: '+', change: '~', delete: '-', nothing: ' ' } as const

function changeLines(changes: readonly ManifestChange[]): readonly string[] {
  const names = changes.map(({ kind, id }) => (kind === 'plan' ? `plan ${id}` : id))
  const width = Math.max(...names.map((name) => name.length), 0)
  return changes.flatMap(({ does, fields, effect, left }, at) => {
    const name = padded(names[at] ?? '', width)
    const own = fields.filter(({ isLeft }) => isLeft !== true)
    const highlights = own
      .filter(({ field }) => ['tenant', 'plan', 'rights'].includes(field))
      .map(({ field, to }) => (field === 'rights' ? `rights ${formatValue(to)}` : formatValue(to)))
    const first = {
      add: [`new: ${highlights.join(', ')}`],
      delete: ['no file names it any more'],
      change: [],
      nothing: [],
    }[does]
    const changed =
      does === 'change' ? own.map(({ field, from, to }) => `${field}: ${formatValue(from)} → ${formatValue(to)}`) : []
    const skipped = fields
      .filter(({ isLeft }) => isLeft === true)
      .map(({ field, from, to }, index) => {
        return `${field}: the file says ${formatValue(to)}, the record ${formatValue(from)}. ${left[index]}`
      })
    return [
      ...[...first, ...changed, ...(effect === undefined ? [] : [effect])].map(
        (text) => `${signs[does]} ${name}  ${text}`,
      ),
      ...[...skipped, ...left.slice(skipped.length)].map((text) => `! ${name}  ${text}`),
    ]
  })
}

function formatValue(value: unknown): string {
  return value === undefined ? 'nothing' : valueText(value)
}

/**
 * Builds a command that sets or releases a hold. A hold overrides the manifest, so a pipeline's next apply cannot undo
 * it.
 */
function holdCommand(
  verb: string,
  operation: 'holdAgent' | 'releaseAgent',
  hold: 'stop' | 'pause',
  says: string,
  confirmation: string,
): Command {
  return {
    name: `agents ${verb}`,
    says,
    args: [agent],
    options: { ...(operation === 'holdAgent' && reasonOption), ...inSpace },
    examples: [`skein agents ${verb} ada${operation === 'holdAgent' ? ' --reason "incident 12"' : ''}`],
    async run(call) {
      const data = await call.client().call(operation, { ...targetAgent(call), hold, reason: call.text('reason') })
      const { phase, says } = await call.client().call('whyAgent', targetAgent(call))
      // Even without the hold, the agent may still be waiting for a decision.
      return { data, text: phase === 'needs_decision' ? says : `${call.args[0]} ${confirmation}` }
    },
  }
}

export const paidAgentCommands: readonly Command[] = [
  applyCommand,
  {
    name: 'schema',
    says: 'print the JSON schema of a file, for editors',
    args: [{ name: 'KIND' }],
    examples: ['skein schema agent > agent.schema.json'],
    local: true,
    run(call) {
      const schema = { agent: agentSchema, plan: planSchema }[call.args[0] ?? '']
      if (schema === undefined) throw new UsageError('there are schemas of `agent` and `plan`')
      return Promise.resolve({ data: schema, text: JSON.stringify(schema, undefined, 2) })
    },
  },
  {
    name: 'agents why',
    says: 'say why an agent is not ready, what happens next, and what somebody has to do',
    more: 'Exits with 1 while it waits for somebody or is degraded.',
    args: [agent],
    options: inSpace,
    examples: ['skein agents why ada'],
    async run(call) {
      const data = await call.client().call('whyAgent', targetAgent(call))
      return { data, text: data.says, yes: !needsAttention(data.phase) }
    },
  },
  {
    name: 'agents history',
    says: 'list the revisions of an agent',
    args: [agent],
    options: inSpace,
    examples: ['skein agents history ada'],
    run: async (call) => revisionTable(await call.client().call('agentHistory', targetAgent(call))),
  },
  {
    name: 'agents rollback',
    says: 'make an agent as it was in an earlier revision',
    more: 'This is a new revision. It touches neither data nor payment nor holds. The next apply leaves these fields alone, until a file is applied with --take.',
    args: [agent],
    options: { to: { takes: 'NUMBER', help: 'The revision (the one before).' }, ...reasonOption, ...inSpace },
    examples: ['skein agents rollback ada --to 12'],
    async run(call) {
      const request = { ...targetAgent(call), to: integerOption(call, 'to'), reason: call.text('reason') }
      return revisionTable(await call.client().call('rollbackAgent', request))
    },
  },
  holdCommand(
    'stop',
    'holdAgent',
    'stop',
    'stop an agent, whatever its file says',
    'is being stopped. All that it owns stays',
  ),
  holdCommand('start', 'releaseAgent', 'stop', 'end a stop, or a deletion that is not over', 'may run again'),
  holdCommand(
    'pause',
    'holdAgent',
    'pause',
    "keep Skein's hands off an agent, which goes on",
    'is paused: nothing is changed or repaired',
  ),
  holdCommand('resume', 'releaseAgent', 'pause', 'end a pause', 'is looked after again'),
  {
    name: 'agents delete',
    says: 'list what an agent owns; with --yes, delete it',
    more: 'Channels go first, then the container. A subscription goes on until somebody ends it at the payment provider. `agents start` ends the deletion while the volume is there.',
    args: [agent],
    options: { yes: { help: 'Delete it, and what it owns.' }, ...reasonOption, ...inSpace },
    examples: ['skein agents delete ada', 'skein agents delete ada --yes'],
    async run(call) {
      const isConfirmed = call.has('yes')
      const data = await (isConfirmed
        ? call.client().call('deleteAgent', { ...targetAgent(call), reason: call.text('reason') })
        : call.client().call('agent', targetAgent(call)))
      const owned = data.owns.map(({ kind, system, thing }) =>
        kind === 'access'
          ? `payment: ${thing} goes on until somebody ends it in ${system}`
          : `${kind}: ${thing} in ${system}`,
      )
      const [name = ''] = call.args
      const message = isConfirmed
        ? `${name} is being deleted`
        : `to delete it: ${programName} agents delete ${name} --yes`
      return { data, text: owned.join('\n') || `${name} owns nothing outside`, note: message, yes: isConfirmed }
    },
  },
]

function revisionTable(data: ResponseOf<'agentHistory'>): CommandResult {
  const nowMs = Date.now()
  const rows = data.revisions.map(({ number, by, at, reason: why = '', fields }, index, all) => {
    const before = all[index - 1]?.fields
    const changed = Object.keys({ ...before, ...fields }).filter(
      (name) => JSON.stringify(before?.[name]) !== JSON.stringify(fields[name]),
    )
    return [`${number}`, agoText(nowMs - at), by, before === undefined ? '' : changed.join(', '), why]
  })
  return { data, text: { columns: ['revision', 'at', 'by', 'changed', 'reason'], rows, none: 'no revisions' } }
}
