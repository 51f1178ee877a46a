/** The fleet screen: all agents with their states, and all nodes with their replication lag. */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import type { AgentPage, AgentState, AgentView } from '../../agents/agent-view.ts'
import type { NodeView } from '../../../src/service/service.ts'
import { agentStateMarks } from '../agents.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { useQuery } from '../loaded.ts'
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
} from '../parts.ts'
import { moment, replaceQuery, route, to } from '../route.ts'
import { Pager, usePages, useRowKeys } from '../rows.ts'
import { nodeNow } from '../live.ts'
import { Nodes, Verify, WriteStatus, nodeDisplayName } from './nodes.ts'

const everyMs = 2_000
const pageSize = 50

export function FleetScreen(): VNode {
  const state = route.value.query['state'] as AgentState | undefined
  const agents = usePages('agents', { state, limit: pageSize }, { everyMs })
  const status = useQuery('status', {}, { everyMs })
  const isVerifying = useSignal(false)
  const verify = (): void => void (isVerifying.value = moment() === undefined)
  const filter = (): void => {
    const counts = agents.value?.counts
    const populated = agentStateMarks.filter(({ state }) => (counts?.[state] ?? 0) > 0)
    replaceQuery({ state: populated[populated.findIndex((mark) => mark.state === state) + 1]?.state })
  }
  useRowKeys()
  useKeys({ v: { says: 'compare all nodes', press: verify }, f: { says: 'next filter', press: filter } })
  return html`<${QueryResult} from=${agents}>
      ${({ agents: rows, counts }: AgentPage) =>
        html`<${Heading}
            title=${`${count(sum(counts), 'agent')} on ${count(1 + (status.value?.peers.length ?? 0), 'node')}`}
          />
          <div class="split">
            <div>
              ${
                sum(counts) === 0
                  ? html`<${NoAgents} />`
                  : html`<${Filter} counts=${counts} chosen=${state} />
                      <${AgentTable} agents=${rows} status=${status.value} /><${Pager} of=${agents} />`
              }
            </div>
            <aside class="rail">
              <${QueryResult} from=${status}>
                ${(view: NodeView) => html`<${Nodes} of=${view} /><${WriteStatus} of=${view} verify=${verify} />`}
              <//>
              <section>
                <${TerminalCommand} words=${['skein', 'agents', ...(state === undefined ? [] : ['--state', state])]} />
              </section>
            </aside>
          </div>`}
    <//>
    ${isVerifying.value && html`<${Verify} close=${() => void (isVerifying.value = false)} />`}`
}

const sum = (counts: AgentPage['counts']): number =>
  Object.values(counts).reduce((total, stateCount) => total + stateCount, 0)

function Filter({
  counts,
  chosen,
}: {
  readonly counts: AgentPage['counts']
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
      .map(({ state, shape, says }) => chip(state, counts[state], html`<${StateLabel} is=${shape}>${says}<//>`))}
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
  if (agents.length === 0) return html`<p class="more">No agent is in this state now.</p>`
  return html`<table class="list stack">
    ${thead('Agent', 'State', 'Doing', ['For', 'r'], 'Node')}
    <tbody>
      ${agents.map((agent) => html`<${Row} key=${`${agent.space}/${agent.agent}`} of=${agent} status=${status} />`)}
    </tbody>
  </table>`
}

function Row({
  of: { agent, space, state, phase, cause, since, task, tasks = 1, node },
  status,
}: {
  readonly of: AgentView
  readonly status: NodeView | undefined
}): VNode {
  const { shape, says } = agentStateMarks.find((mark) => mark.state === state) ?? { shape: 'away', says: state }
  const sinceMs = since ?? task?.since
  return html`<tr>
    <td>
      <a class="strong row-link" href=${to(['agent', agent], { space })}>${agent}</a><span class="sub">${space}</span>
    </td>
    <td><${StateLabel} is=${shape}>${says}<//>${phase && html`<span class="sub">${phase.replace('_', ' ')}</span>`}</td>
    <td class="full">
      ${task === undefined ? html`<span class="faint">no task</span>` : html`<a class="link" href=${to(['work', space, task.id])}>${task.id}</a>`}
      ${tasks > 1 && html` <span class="soft">and ${tasks - 1} more</span>`}
      ${cause && html`<span class="sub">${cause}</span>`}
    </td>
    <td class="r num lo">${sinceMs === undefined ? '' : spanText(nodeNow() - sinceMs)}</td>
    <td class="soft num lo">
      ${node === undefined ? 'unknown' : html`<a class="link" href=${to(['node', node])}>${nodeDisplayName(status, node)}</a>`}
    </td>
  </tr>`
}

const presenceExample = `const node = await openNode({ dir: 'data', agent: 'billing-7' })
const { presence } = node.space('fleet')
await presence.keep({ doing: 'invoices' }, { signal })`

function NoAgents(): VNode {
  return html`<${Empty} title="How agents report">
    <p>An agent is listed while it is present in a space, or works on a task:</p>
    <${ValueBlock} of=${presenceExample} />
  <//>`
}
