/** Operations on the work of coding agents in a repository. */
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import { parseAgentPresence, issueName, sharedFiles, listWorkers } from './at-work.ts'
import { costBudget, costKey, parseSessionCosts, unitsPerCent, unitsPerDollar } from './telemetry.ts'
import { hasPermission } from '../../src/service/access-rights.ts'
import { existingTasksOf } from '../../src/service/tasks-in.ts'
import { operation } from '../../src/service/operation.ts'
import { anything, listOf, number, object, string, boolean, integer } from '../../src/base/schema.ts'

export const worker = object({
  agent: string,
  'host?': string,
  'issue?': { ...string, description: 'The id of its task.' },
  'title?': string,
  'branch?': string,
  files: { ...listOf(string), description: 'The last files that it has changed.' },
  since: { ...integer, description: 'Since when it has the issue, or is there.' },
  'cost?': { ...number, description: 'Of its issue until now, in US dollars, as far as clients tell it.' },
  'isGone?': { ...boolean, description: 'It gives no sign of life. Its issue is free within a minute.' },
})

export const repositoryOperations = [
  operation({
    name: 'atWork',
    http: 'GET /v1/spaces/{space}/work',
    says: 'Lists the coding agents of a repository, with their issues, branches and files.',
    right: 'read',
    parameters: object({
      space: { ...string, description: 'That of the repository, such as `repo/github.com/acme/shop`.' },
    }),
    answer: object({
      agents: listOf(worker),
      shared: {
        ...listOf(object({ file: string, agents: listOf(string) })),
        description: 'Files that several agents change.',
      },
      free: { ...integer, description: 'The number of issues that an agent can take.' },
    }),
    codes: ['not_found', 'invalid_key'],
    isLong: true,
    async run(service, _caller, { space }) {
      const handle = service.known(space)
      const { presence, tasks } = handle
      const counts = await (await existingTasksOf(service, space))?.countsByKind((name) => name === issueName)
      const running = counts === undefined ? [] : (await tasks.list({ name: issueName, state: 'running' })).tasks
      const agents = listWorkers(presence.list(), running)
      const costOf = (issue: string | undefined): { readonly cost?: number } => {
        const { value } = handle.counter(costKey(issue)).get()
        return issue === undefined || value === 0 ? {} : { cost: value / unitsPerDollar }
      }
      return {
        agents: agents.map((agent) => ({ ...agent, ...costOf(agent.issue) })),
        shared: sharedFiles(agents),
        free: counts?.all.ready ?? 0,
      }
    },
  }),
  operation({
    name: 'bookCosts',
    http: 'POST /v1/telemetry/metrics',
    body: ['resourceMetrics'],
    says: 'Takes the metrics of coding clients, which are OTLP as JSON. The cost of an agent is counted for its issue, and spent from the budget `cost` of its repository.',
    right: 'checked-inside',
    parameters: object({ resourceMetrics: listOf(anything) }),
    answer: object({}),
    codes: [],
    run(service, caller, { resourceMetrics }) {
      const costs = parseSessionCosts(resourceMetrics)
      for (const { name } of costs.size === 0 ? [] : service.node.replica.spaces) {
        if (!hasPermission(caller, 'write', name, costBudget)) continue
        const handle = service.known(name)
        for (const { agent, value } of handle.presence.list()) {
          const { session = '', lastIssue, issue = lastIssue } = parseAgentPresence(value) ?? {}
          const cost = costs.get(session)
          if (cost !== undefined) recordCost(handle.as({ agent, reason: issue ?? 'no issue' }), issue, cost)
        }
      }
      return {}
    },
  }),
]

/** How long to wait for escrow rights. This is the interval at which clients report costs. */
const rightsTimeoutMs = 10_000

/**
 * Adds a cost to the issue's counter and spends it from the budget, in whole cents. A cost above the remaining budget
 * exhausts it.
 */
function recordCost(space: SpaceHandle, issue: string | undefined, cost: number): void {
  const counter = space.counter(costKey(issue))
  const before = counter.get().value
  counter.incr(cost)
  const cents = Math.floor((before + cost) / unitsPerCent) - Math.floor(before / unitsPerCent)
  const budget = space.budget(costBudget)
  const amount = Math.min(cents, budget.get().value.available)
  // Other nodes may hold the escrow rights. If they are unreachable, the cost is only counted.
  if (amount > 0) void budget.spend(amount, { waitMs: rightsTimeoutMs }).catch(() => undefined)
}
