/** Operations on the work of coding agents in a repository. */
import type { SpaceHandle } from '@skein/core'
import { parseAgentPresence, issueName, sharedFiles, listAssignments } from './assignments.ts'
import { costBudget, costKey, parseSessionCosts, unitsPerCent, unitsPerDollar } from './cost-metrics.ts'
import { existingTasksOf, hasPermission, operation } from '@skein/core/plugin'
import { anything, boolean, integer, listOf, number, object, string } from '@skein/core/schema'

export const assignment = object({
  agent: string,
  'host?': string,
  'issue?': { ...string, description: 'The id of its task.' },
  'title?': string,
  'branch?': string,
  files: { ...listOf(string), description: 'The files that the agent changed most recently.' },
  since: { ...integer, description: 'When the agent took the issue, or else when it started.' },
  'cost?': { ...number, description: 'The cost of the issue so far, in US dollars, as reported by clients.' },
  'isUnresponsive?': {
    ...boolean,
    description: 'The agent has stopped sending heartbeats. Its issue is released within a minute.',
  },
})

export const repositoryOperations = [
  operation({
    name: 'assignments',
    http: 'GET /v1/spaces/{space}/assignments',
    summary: 'Lists the coding agents of a repository, with their issues, branches and files.',
    permission: 'read',
    parameters: object({
      space: { ...string, description: "The repository's space, such as `repo/github.com/acme/shop`." },
    }),
    response: object({
      agents: listOf(assignment),
      shared: {
        ...listOf(object({ file: string, agents: listOf(string) })),
        description: 'Files that several agents are changing.',
      },
      free: { ...integer, description: 'The number of unassigned issues.' },
    }),
    codes: ['not_found', 'invalid_key'],
    isLarge: true,
    async run(service, _caller, { space }) {
      const handle = service.requireSpace(space)
      const { presence, tasks } = handle
      const counts = await (await existingTasksOf(service, space))?.countsByKind((name) => name === issueName)
      const running = counts === undefined ? [] : (await tasks.list({ name: issueName, state: 'running' })).tasks
      const agents = listAssignments(presence.list(), running)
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
    name: 'recordCosts',
    http: 'POST /v1/telemetry/metrics',
    body: ['resourceMetrics'],
    summary:
      "Accepts OTLP JSON metrics from coding clients. An agent's cost is attributed to its issue, and spent from the repository's budget `cost`.",
    permission: 'checked-inside',
    parameters: object({ resourceMetrics: listOf(anything) }),
    response: object({}),
    codes: [],
    run(service, caller, { resourceMetrics }) {
      const costs = parseSessionCosts(resourceMetrics)
      for (const { name } of costs.size === 0 ? [] : service.node.replica.spaces) {
        if (!hasPermission(caller, 'write', name, costBudget)) continue
        const handle = service.requireSpace(name)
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

/**
 * How long a spend waits for other nodes to transfer budget rights to this node. It equals the interval at which coding
 * clients report costs.
 */
const rightsTimeoutMs = 10_000

/**
 * Adds a cost to the issue's counter, and spends it from the budget in whole cents. If the cost exceeds the remaining
 * budget, only what is left of the budget is spent.
 */
function recordCost(space: SpaceHandle, issue: string | undefined, cost: number): void {
  const counter = space.counter(costKey(issue))
  const before = counter.get().value
  counter.incr(cost)
  const cents = Math.floor((before + cost) / unitsPerCent) - Math.floor(before / unitsPerCent)
  const budget = space.budget(costBudget)
  const amount = Math.min(cents, budget.get().value.available)
  // Other nodes may hold the rights to the budget. If they are unreachable, the spend fails, and the cost appears only
  // in the counter.
  if (amount > 0) void budget.spend(amount, { waitMs: rightsTimeoutMs }).catch(() => undefined)
}
