/** The screen of one node: its connection, replication lag, agents and their tasks, and escrow rights. */
import type { VNode } from 'preact'
import type { AgentView } from '@skein/agents'
import type { AgentPage } from '@skein/health/activity'
import type { NodeView } from '@skein/core/plugin'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { useAgentListing, useQuery } from '../use-query.ts'
import { QueryResult, TerminalCommand, Empty, Heading, count } from '../components.ts'
import { go, route, to } from '../route.ts'
import { AgentTable } from './agents.ts'
import { reportText } from './fleet-matrix.ts'
import { quantityText, describeNodes, latencyText } from './fleet-model.ts'
import { InlineCode, useWorstProblem } from './problems.ts'
import { PeerLine, nodeDisplayName } from './fleet-nodes-panel.ts'

const everyMs = 5_000
const maxAgents = 1_000

export function NodeScreen(): VNode {
  const node = route.value.path[0] ?? ''
  const status = useQuery('status', {}, { everyMs })
  const problem = useWorstProblem(['node', node])
  useKeys({ Escape: { label: 'back to all nodes', press: () => go(to(['fleet'])) } })
  return html`<nav class="crumb" aria-label="Path">
      <a href=${to(['fleet'])}>Fleet</a> <span class="faint">/</span> <span class="num">${node}</span>
    </nav>
    <${QueryResult} from=${status}>
      ${(view: NodeView) => {
        const peer = view.peers.find((candidate) => candidate.node === node)
        if (peer === undefined && view.node !== node) return html`<${Unknown} node=${node} />`
        return html`<${Heading}
            title=${problem?.summary ?? nodeDisplayName(view, node)}
            subtitle=${problem && html`<${InlineCode} text=${`${problem.detail} ${problem.remedy}`} />`}
          />
          <div class="rail node-details">
            ${
              peer &&
              html`<section>
                <h2>State</h2>
                <ul>
                  <${PeerLine} data=${peer} />
                </ul>
              </section>`
            }
            <${Details} node=${node} status=${view} />
            <${Rights} node=${node} />
          </div>
          <${AgentsOf} node=${node} status=${view} />
          <footer><${TerminalCommand} argv=${['skein', peer === undefined ? 'status' : 'peers']} /></footer>`
      }}
    <//>`
}

function Unknown({ node }: { readonly node: string }): VNode {
  return html`<${Heading} title="Unknown node" />
    <${Empty} title=${`No known node has the id ${node}`}>
      <a class="link" href=${to(['fleet'])}>All nodes</a>
    <//>`
}

/** The node's address and version, its link to the node that serves the page, and its replica of the largest space. */
function Details({ node, status }: { readonly node: string; readonly status: NodeView }): VNode {
  const { value: replication } = useQuery('replication', {}, { everyMs })
  const peer = status.peers.find((candidate) => candidate.node === node)
  const described = replication === undefined ? [] : describeNodes(replication)
  const { replica, roundTripMs, lacksText } = described.find((candidate) => candidate.node === node) ?? {}
  const { disk } = status.latency
  const link = roundTripMs === undefined ? 'open' : `open, round trip ${latencyText(roundTripMs)}`
  const details = {
    Address: peer === undefined ? status.addresses.join(', ') : peer.address,
    Version: (peer ?? status).version,
    Zone: peer?.zone,
    Link: peer && (peer.linked ? link : 'none'),
    'Write to disk':
      !peer && disk && `median ${latencyText(disk.medianMs)}, from ${quantityText(disk.count, 'sample')}`,
    Space: replica && replication?.clocks?.space,
    'Merkle root': replica?.root?.hash,
    'Lacks changes': replica && lacksText,
    Reported: peer && replica && reportText(replica),
  }
  return html`<section>
    <h2>Details</h2>
    <dl class="details">
      ${Object.entries(details).flatMap(([name, value]) => (value ? [html`<dt>${name}</dt>`, html`<dd>${value}</dd>`] : []))}
    </dl>
  </section>`
}

function AgentsOf({ node, status }: { readonly node: string; readonly status: NodeView }): VNode {
  const agents = useQuery(useAgentListing(), { limit: maxAgents }, { everyMs })
  return html`<${QueryResult} from=${agents}>
    ${({ agents: all }: AgentPage<AgentView>) => {
      const local = all.filter((agent) => agent.node === node)
      if (local.length === 0) return null
      return html`<div class="section"><h2>${count(local.length, 'agent')}</h2></div>
        <${AgentTable} agents=${local} status=${status} />`
    }}
  <//>`
}

/** Lists the node's escrow rights: the shares of budgets that no other node can spend. */
function Rights({ node }: { readonly node: string }): VNode | null {
  const { value } = useQuery('budgets', {}, { everyMs: 6 * everyMs })
  const shares = (value?.budgets ?? []).flatMap(({ space, key, value: { rights } }) => {
    const sum = Object.entries(rights).reduce(
      (total, [origin, amount]) => total + (origin.startsWith(node) ? amount : 0),
      0,
    )
    return sum > 0 ? [{ space, key, sum }] : []
  })
  if (shares.length === 0) return null
  return html`<section>
    <h2>Escrow rights</h2>
    <ul>
      ${shares.map(
        ({ space, key, sum }) =>
          html`<li class="line">
            <a class="link" href=${to(['budgets', space, key])}>${key}</a
            ><span class="num">${sum.toLocaleString('en')}</span>
          </li>`,
      )}
    </ul>
  </section>`
}
