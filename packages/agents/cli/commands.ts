/** CLI commands for the fleet's agents: listing their activity, and managing those that have manifests. */
import type { ManifestChange } from '../apply.ts'
import type { AgentPhase } from '../conditions.ts'
import { agentSchema, planSchema } from '../manifest.ts'
import type { AgentState } from '@skein/health/activity'
import { valueText } from '@skein/core/base'
import { readManifests, sourceOf } from './read-manifests.ts'
import type { ResponseOf } from '@skein/core/plugin'
import {
  activityOptions,
  activityQuery,
  agoText,
  CommandRejectedError,
  integerOption,
  padded,
  reasonOption,
  repeatedCommand,
  UsageError,
  type Call,
  type Command,
  type CommandResult,
  type Options,
  type Tone,
} from '@skein/cli/program'

const tones: Readonly<Partial<Record<AgentState | AgentPhase, Tone>>> = {
  stuck: 'bad',
  offline: 'warning',
  unknown: 'dim',
  needs_decision: 'bad',
  degraded: 'bad',
  stopping: 'warning',
  unpaid: 'warning',
  ready: 'good',
}

export const listCommand: Command = {
  name: 'list',
  summary: 'list agents with their phases, those that need attention first',
  description:
    'For an agent without a manifest, the phase is its activity. Exits with 1 if an agent is stuck, degraded or unknown, or awaits a decision.',
  args: [{ name: 'SPACE', optional: true }],
  options: activityOptions,
  examples: ['skein-agents list', 'skein-agents list cloud --state stuck'],
  run: async (call) => formatWithPhases(await call.client().call('agents', activityQuery(call)), Date.now()),
}

function formatWithPhases(page: ResponseOf<'agents'>, nowMs: number): CommandResult {
  // Agent controllers (named `controller@HOST`) publish presence as agents do. List a controller only if it is stuck.
  const listed = page.agents.filter(({ agent, state }) => state === 'stuck' || !agent.startsWith('controller@'))
  const rows = listed.map(({ agent, tenant = '', plan = '', phase, state, since, cause = '' }) => {
    const [text, tone] = [phase ?? state, tones[phase ?? state]]
    const ago = since === undefined ? '' : agoText(nowMs - since)
    return [agent, tenant, plan, tone === undefined ? text : { text, tone }, ago, cause]
  })
  const columns = ['agent', 'tenant', 'plan', 'phase', 'since', 'cause']
  const isHealthy = page.agents.every(({ phase, state }) => state !== 'stuck' && !needsAttention(phase))
  return { data: page, text: { columns, rows, none: 'no agents' }, ok: isHealthy }
}

/** Reports whether the phase needs an operator's attention. */
function needsAttention(phase: AgentPhase | undefined): boolean {
  return phase === 'degraded' || phase === 'needs_decision' || phase === 'unknown'
}

export const inSpace: Options = { space: { placeholder: 'SPACE', help: 'The space of the agents (cloud).' } }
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
  summary: 'apply agent and plan manifests',
  description:
    'FILE is a YAML file with any number of agents and plans, or a directory of such files. Fields that another writer has changed since the last apply are marked with `!` and skipped. With --dry-run, exits with 1 if anything would change.',
  args: [{ name: 'FILE', repeatable: true }],
  options: {
    'dry-run': { help: 'Show the changes without applying them.' },
    fingerprint: {
      placeholder: 'HASH',
      help: 'Apply only if the changes are those that --dry-run listed with this fingerprint.',
    },
    prune: { help: 'Delete agents that were applied from this directory and no longer have a manifest.' },
    overwrite: { placeholder: 'FIELD', repeatable: true, help: "Overwrite another writer's change to this field." },
    now: { help: 'Make these changes even if the controllers only observe.' },
    ...reasonOption,
    ...inSpace,
  },
  examples: [
    'skein-agents apply agents plans --dry-run',
    'skein-agents apply agents/ada.yaml --reason "a larger plan"',
  ],
  async run(call) {
    const documents = await readManifests(call.args)
    const [first = '', ...others] = call.args
    const prune = call.has('prune')
    if (prune && others.length > 0) throw new UsageError('--prune requires exactly one directory')
    const dryRun = call.has('dry-run')
    const request = {
      space: agentSpace(call),
      manifests: documents.map(({ value }) => value),
      from: sourceOf(first),
      prune,
      dryRun,
      overwrite: call.texts('overwrite'),
      now: call.has('now'),
      fingerprint: call.text('fingerprint'),
      reason: call.text('reason'),
    }
    const data = await call
      .client()
      .call('applyAgents', request)
      .catch((error: unknown) => {
        if (!(error instanceof CommandRejectedError)) throw error
        const { manifest: index, argument } = error.details
        const location = typeof index === 'number' ? documents[index]?.at(argument) : undefined
        const hint = error.code === 'invalid_argument' ? 'Correct the manifest.' : error.hint
        throw location === undefined
          ? error
          : new CommandRejectedError(error.code, `${location}: ${error.message}`, hint)
      })
    const count = (action: ManifestChange['action']): number =>
      data.changes.filter((change) => change.action === action).length
    const [added, changed, deleted] = [count('add'), count('change'), count('delete')]
    const isSame = added + changed + deleted === 0
    const applyLine = repeatedCommand(call, { options: { 'dry-run': false, fingerprint: data.fingerprint } })
    const note = dryRun
      ? `${added} to add, ${changed} to change, ${deleted} to delete${isSame ? '' : `. To apply exactly these changes: ${applyLine}`}`
      : `${added} added, ${changed} changed, ${deleted} being deleted`
    return {
      data,
      text: changeLines(data.changes).join('\n') || 'no changes',
      note,
      ok: !dryRun || isSame,
    }
  },
}

const signs = { add: '+', change: '~', delete: '-', nothing: ' ' } as const

function changeLines(changes: readonly ManifestChange[]): readonly string[] {
  const names = changes.map(({ kind, id }) => (kind === 'plan' ? `plan ${id}` : id))
  const width = Math.max(...names.map((name) => name.length), 0)
  return changes.flatMap(({ action, fields, effect, skipped: reasons }, at) => {
    const name = padded(names[at] ?? '', width)
    const own = fields.filter(({ isSkipped }) => isSkipped !== true)
    const highlights = own
      .filter(({ field }) => ['tenant', 'plan', 'rights'].includes(field))
      .map(({ field, to }) => (field === 'rights' ? `rights ${formatValue(to)}` : formatValue(to)))
    const first = {
      add: [`new: ${highlights.join(', ')}`],
      delete: ['no longer has a manifest'],
      change: [],
      nothing: [],
    }[action]
    const changed =
      action === 'change' ? own.map(({ field, from, to }) => `${field}: ${formatValue(from)} → ${formatValue(to)}`) : []
    const skipped = fields
      .filter(({ isSkipped }) => isSkipped === true)
      .map(({ field, from, to }, index) => {
        return `${field}: ${formatValue(to)} in the manifest, ${formatValue(from)} in the record. ${reasons[index]}`
      })
    return [
      ...[...first, ...changed, ...(effect === undefined ? [] : [effect])].map(
        (text) => `${signs[action]} ${name}  ${text}`,
      ),
      ...[...skipped, ...reasons.slice(skipped.length)].map((text) => `! ${name}  ${text}`),
    ]
  })
}

function formatValue(value: unknown): string {
  return value === undefined ? 'unset' : valueText(value)
}

/**
 * Builds a command that sets or releases a hold, which is an operator's order to stop or pause an agent. A hold
 * overrides the agent's manifest, so the next `skein-agents apply` from a deployment pipeline cannot undo the order.
 */
function holdCommand(
  verb: string,
  operation: 'holdAgent' | 'releaseAgent',
  hold: 'stop' | 'pause',
  summary: string,
  confirmation: string,
): Command {
  return {
    name: verb,
    summary,
    args: [agent],
    options: { ...(operation === 'holdAgent' && reasonOption), ...inSpace },
    examples: [`skein-agents ${verb} ada${operation === 'holdAgent' ? ' --reason "incident 12"' : ''}`],
    async run(call) {
      const data = await call.client().call(operation, { ...targetAgent(call), hold, reason: call.text('reason') })
      const { phase, summary: diagnosis } = await call.client().call('explainAgent', targetAgent(call))
      // If the agent is waiting for an operator's decision, print its diagnosis instead of the usual confirmation.
      // Releasing a stop or a pause does not end that wait, so the confirmation would mislead.
      const isWaiting = operation === 'releaseAgent' && phase === 'needs_decision'
      return { data, text: isWaiting ? diagnosis : `${call.args[0]} ${confirmation}` }
    },
  }
}

export const managedAgentCommands: readonly Command[] = [
  applyCommand,
  {
    name: 'schema',
    summary: 'print the JSON Schema of a manifest, for editors',
    args: [{ name: 'KIND' }],
    examples: ['skein-agents schema agent > agent.schema.json'],
    local: true,
    run(call) {
      const schema = { agent: agentSchema, plan: planSchema }[call.args[0] ?? '']
      if (schema === undefined) throw new UsageError('KIND must be `agent` or `plan`')
      return Promise.resolve({ data: schema, text: JSON.stringify(schema, undefined, 2) })
    },
  },
  {
    name: 'why',
    summary: 'explain why an agent is not ready, what happens next, and any action required',
    description: 'Exits with 1 if the agent is degraded or awaits a decision.',
    args: [agent],
    options: inSpace,
    examples: ['skein-agents why ada'],
    async run(call) {
      const data = await call.client().call('explainAgent', targetAgent(call))
      return { data, text: data.summary, ok: !needsAttention(data.phase) }
    },
  },
  {
    name: 'history',
    summary: 'list the revisions of an agent',
    args: [agent],
    options: inSpace,
    examples: ['skein-agents history ada'],
    run: async (call) => revisionTable(await call.client().call('agentHistory', targetAgent(call))),
  },
  {
    name: 'rollback',
    summary: 'restore an earlier revision of an agent',
    description:
      'This creates a new revision. Data, billing and holds are not affected. Later applies skip the restored fields, unless you pass --overwrite.',
    args: [agent],
    options: {
      to: { placeholder: 'NUMBER', help: 'The revision to restore (the previous one).' },
      ...reasonOption,
      ...inSpace,
    },
    examples: ['skein-agents rollback ada --to 12'],
    async run(call) {
      const request = { ...targetAgent(call), to: integerOption(call, 'to'), reason: call.text('reason') }
      return revisionTable(await call.client().call('rollbackAgent', request))
    },
  },
  holdCommand(
    'stop',
    'holdAgent',
    'stop',
    'stop an agent, overriding its manifest',
    'is stopping. Its resources are retained',
  ),
  holdCommand(
    'start',
    'releaseAgent',
    'stop',
    'release a stopped agent, or cancel a deletion in progress',
    'may run again',
  ),
  holdCommand(
    'pause',
    'holdAgent',
    'pause',
    'suspend the reconciliation of an agent, which keeps running',
    'is paused: nothing is changed or repaired',
  ),
  holdCommand(
    'resume',
    'releaseAgent',
    'pause',
    'resume the reconciliation of a paused agent',
    'is being reconciled again',
  ),
  {
    name: 'delete',
    summary: "list an agent's resources; with --yes, delete the agent",
    description:
      'Channels are removed first, then the container. The subscription continues until you cancel it at the payment provider. `start` cancels the deletion as long as the volume exists.',
    args: [agent],
    options: { yes: { help: 'Delete the agent and its resources.' }, ...reasonOption, ...inSpace },
    examples: ['skein-agents delete ada', 'skein-agents delete ada --yes'],
    async run(call) {
      const isConfirmed = call.has('yes')
      const data = await (isConfirmed
        ? call.client().call('deleteAgent', { ...targetAgent(call), reason: call.text('reason') })
        : call.client().call('agent', targetAgent(call)))
      const owned = data.resources.map(({ kind, adapter, id }) =>
        kind === 'access'
          ? `payment: ${id} continues until you cancel it in ${adapter}`
          : `${kind}: ${id} in ${adapter}`,
      )
      const [name = ''] = call.args
      const message = isConfirmed
        ? `${name} is being deleted`
        : `to delete it: ${repeatedCommand(call, { options: { yes: true } })}`
      return { data, text: owned.join('\n') || `${name} owns no external resources`, note: message, ok: isConfirmed }
    },
  },
]

function revisionTable(data: ResponseOf<'agentHistory'>): CommandResult {
  const nowMs = Date.now()
  const rows = data.revisions.map(({ number, by, at, reason = '', fields }, index, all) => {
    const before = all[index - 1]?.fields
    const changed = Object.keys({ ...before, ...fields }).filter(
      (name) => JSON.stringify(before?.[name]) !== JSON.stringify(fields[name]),
    )
    return [`${number}`, agoText(nowMs - at), by, before === undefined ? '' : changed.join(', '), reason]
  })
  return { data, text: { columns: ['revision', 'at', 'by', 'changed', 'reason'], rows, none: 'no revisions' } }
}
