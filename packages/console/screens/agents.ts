/** The agents screen: all agents with their states, and the nodes that they run on. */
import type { VNode } from 'preact'
import type { AgentView } from '@skein/agents'
import type { AgentPage, AgentState } from '@skein/health/activity'
import type { NodeView } from '@skein/core/plugin'
import { agentStateMarks } from '../agent-state-icons.ts'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { useAgentListing, useQuery } from '../use-query.ts'
import {
  QueryResult,
  Empty,
  Heading,
  StateLabel,
  TerminalCommand,
  ValueBlock,
  count,
  thead,
  spanText,
} from '../components.ts'
import { replaceQuery, route, to } from '../route.ts'
import { Pager, usePages, useRowKeys } from '../pagination.ts'
import { nodeNow } from '../connection.ts'
import { Nodes, nodeDisplayName } from './fleet-nodes-panel.ts'
import { FleetTabs } from './fleet-tabs.ts'

const everyMs = 2_000
const pageSize = 50

export function AgentsScreen(): VNode {
  const state = route.value.query['state'] as AgentState | undefined
  const listing = useAgentListing()
  const agents = usePages(listing, { state, limit: pageSize }, { everyMs })
  const status = useQuery('status', {}, { everyMs })
  const command = listing === 'agents' ? ['skein-agents', 'list'] : ['skein', 'activity']
  const filter = (): void => {
    const counts = agents.value?.counts
    const populated = agentStateMarks.filter(({ state }) => (counts?.[state] ?? 0) > 0)
    replaceQuery({ state: populated[populated.findIndex((mark) => mark.state === state) + 1]?.state })
  }
  useRowKeys()
  useKeys({ f: { label: 'next filter', press: filter } })
  return html`<${QueryResult} from=${agents}>
    ${({ agents: rows, counts }: AgentPage<AgentView>) =>
      html`<${Heading}
          title=${`${count(sum(counts), 'agent')} on ${count(1 + (status.value?.peers.length ?? 0), 'node')}`}
        />
        <${FleetTabs} />
        <div class="split">
          <div>
            ${
              sum(counts) === 0
                ? html`<${NoAgents} />`
                : html`<${Filter} counts=${counts} chosen=${state} />
                    <${AgentTable} agents=${rows} status=${status.value} /><${Pager} data=${agents} />`
            }
          </div>
          <aside class="rail">
            <${QueryResult} from=${status}>${(view: NodeView) => html`<${Nodes} data=${view} />`}<//>
            <section>
              <${TerminalCommand} argv=${[...command, ...(state === undefined ? [] : ['--state', state])]} />
            </section>
          </aside>
        </div>`}
  <//>`
}

const sum = (counts: AgentPage<AgentView>['counts']): number =>
  Object.values(counts).reduce((total, stateCount) => total + stateCount, 0)

function Filter({
  counts,
  chosen,
}: {
  readonly counts: AgentPage<AgentView>['counts']
  readonly chosen: AgentState | undefined
}): VNode {
  const chip = (state: AgentState | undefined, number: number, content: unknown): VNode =>
    html`<button
      type="button"
      class="chip"
      aria-pressed=${String(chosen === state)}
      onClick=${() => replaceQuery({ state })}
    >
      ${content} ${number}
    </button>`
  return html`<div class="filters" role="group" aria-label="State">
    ${chip(undefined, sum(counts), 'All')}
    ${agentStateMarks
      .filter(({ state }) => counts[state] > 0 || state === chosen)
      .map(({ state, shape, label }) => chip(state, counts[state], html`<${StateLabel} is=${shape}>${label}<//>`))}
  </div>`
}

/** A table of the agents of the fleet, or of one node. */
export function AgentTable({
  agents,
  status,
}: {
  readonly agents: readonly AgentView[]
  readonly status: NodeView | undefined
}): VNode {
  if (agents.length === 0) return html`<p class="more">No agents are in this state.</p>`
  return html`<table class="list stack">
    ${thead('Agent', 'State', 'Activity', ['Duration', 'r'], 'Node')}
    <tbody>
      ${agents.map((agent) => html`<${Row} key=${`${agent.space}/${agent.agent}`} data=${agent} status=${status} />`)}
    </tbody>
  </table>`
}

function Row({
  data: { agent, space, state, phase, cause, since, task, tasks = 1, node },
  status,
}: {
  readonly data: AgentView
  readonly status: NodeView | undefined
}): VNode {
  const { shape, label } = agentStateMarks.find((mark) => mark.state === state) ?? { shape: 'away', label: state }
  const sinceMs = since ?? task?.since
  return html`<tr>
    <td>
      <a class="strong row-link" href=${to(['agent', agent], { space })}>${agent}</a><span class="sub">${space}</span>
    </td>
    <td>
      <${StateLabel} is=${shape}>${label}<//>${phase && html`<span class="sub">${phase.replace('_', ' ')}</span>`}
    </td>
    <td class="full">
      ${task === undefined ? html`<span class="faint">no task</span>` : html`<a class="link" href=${to(['tasks', space, task.id])}>${task.id}</a>`}
      ${tasks > 1 && html` <span class="soft">and ${tasks - 1} more</span>`}
      ${cause && html`<span class="sub">${cause}</span>`}
    </td>
    <td class="r num optional">${sinceMs === undefined ? '' : spanText(nodeNow() - sinceMs)}</td>
    <td class="soft num optional">
      ${node === undefined ? 'unknown' : html`<a class="link" href=${to(['node', node])}>${nodeDisplayName(status, node)}</a>`}
    </td>
  </tr>`
}

const presenceExample = `const node = await openNode({ dir: 'data', agent: 'billing-7' })
const { presence } = node.space('fleet')
await presence.keep({ doing: 'invoices' }, { signal })`

function NoAgents(): VNode {
  return html`<${Empty} title="How agents report">
    <p>An agent is listed while it reports presence in a space, or works on a task:</p>
    <${ValueBlock} data=${presenceExample} />
  <//>`
}
