/** The node panel of the fleet screen: connections, missing changes, latencies, and fleet-wide verification. */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import type { Latencies } from '../../../src/node/write-times.ts'
import type { ResponseOf } from '../../../src/service/calls.ts'
import type { PeerView } from '../../../src/service/fleet-view.ts'
import type { NodeView } from '../../../src/service/service.ts'
import { Dialog } from '../dialog.ts'
import { html } from '../html.ts'
import { connection } from '../live.ts'
import { useQuery } from '../loaded.ts'
import { QueryResult, StateLabel, Time, count, spanText, type Shape } from '../parts.ts'
import { moment, to } from '../route.ts'

type VerifyResponse = ResponseOf<'verify'>

/** Returns a node's name, or else its abbreviated id. */
export const nodeDisplayName = (status: NodeView | undefined, node: string): string =>
  (node === status?.node ? status.name : status?.peers.find((peer) => peer.node === node)?.name) ?? node.slice(0, 8)

const isBehind = ({ lacks }: PeerView): boolean => lacks.here + lacks.there > 0
const hasLeft = ({ state }: PeerView): boolean => state === 'left'
/** A node that has left is not expected back, so it does not count as unreachable. */
const isUnreachable = (peer: PeerView): boolean => peer.state !== 'alive' && !hasLeft(peer)

export function Nodes({ of: { node, name, peers } }: { readonly of: NodeView }): VNode {
  return html`<section>
    <h2>Nodes <span class="far num">${peers.length + 1}</span></h2>
    <ul>
      <li class="line">
        <${StateLabel} is="ok"
          ><a class="strong" href=${to(['node', node])} title=${node}>${name ?? node.slice(0, 8)}</a><//
        >
        <span>serves this page</span>
      </li>
      ${peers.map((peer) => html`<${PeerLine} key=${peer.node} of=${peer} />`)}
    </ul>
  </section>`
}

export function PeerLine({ of: peer }: { readonly of: PeerView }): VNode {
  const { node, name, state, linked, heardMs, lacks } = peer
  const shape: Shape = hasLeft(peer) ? 'away' : isUnreachable(peer) ? 'warn' : isBehind(peer) ? 'run' : 'ok'
  const heard = heardMs === undefined ? 'never heard' : heardMs < 3_000 ? 'heard now' : `heard ${spanText(heardMs)} ago`
  const missing = [
    lacks.there > 0 && `lacks ${count(lacks.there, 'change')}`,
    lacks.here > 0 && `has ${count(lacks.here, 'change')} more`,
  ].filter(Boolean)
  const summary = [state !== 'alive' ? state : !linked && 'not linked', ...missing, heard].filter(Boolean).join(', ')
  return html`<li class="line">
    <${StateLabel} is=${shape}
      ><a class="strong" href=${to(['node', node])} title=${node}>${name ?? node.slice(0, 8)}</a><//
    ><span>${summary}</span>
  </li>`
}

export function WriteStatus({
  of: { latency, verified, spaces },
  verify,
}: {
  readonly of: NodeView
  readonly verify: () => void
}): VNode {
  const latencyText = (percentiles: Latencies['disk'] | undefined): string =>
    percentiles === undefined ? 'unknown' : `${msText(percentiles.medianMs)} (p99 ${msText(percentiles.p99Ms)})`
  const entries = spaces.reduce((total, space) => total + space.entries, 0)
  return html`<section>
    <h2>State</h2>
    <dl class="facts2 num">
      <dt>Write to this disk</dt>
      <dd>${latencyText(latency?.disk)}</dd>
      <dt>Write to all nodes</dt>
      <dd>${latencyText(latency?.fleet)}</dd>
      <dt>Nodes compared</dt>
      <dd>
        ${
          verified === undefined
            ? 'not yet'
            : html`<${Time} far at=${verified.atMs} />: ${verified.equal ? 'all equal' : html`<b>not all equal</b>`}`
        }
      </dd>
      <dt>Entries</dt>
      <dd>${entries.toLocaleString()} in ${count(spaces.length, 'space')}</dd>
    </dl>
    ${
      moment() === undefined &&
      html`<div class="acts">
        <button type="button" class="btn" onClick=${verify}>Compare all nodes <kbd>v</kbd></button>
      </div>`
    }
  </section>`
}

const msText = (ms: number): string => `${ms < 10 ? ms.toFixed(1) : Math.round(ms).toLocaleString()} ms`

/** A dialog that compares all nodes after confirmation, and shows which differ. */
export function Verify({ close }: { readonly close: () => void }): VNode {
  const runCount = useSignal(0)
  const status = useQuery('status').value
  const result = useQuery(runCount.value === 0 ? undefined : 'verify')
  const isDisabled = connection.value.kind !== 'live'
  const compare = (): void => {
    if (isDisabled) return
    if (runCount.value++ > 0) result.again()
  }
  const keys = { 'Ctrl+Enter': { says: 'compare now', press: compare } }
  return html`<${Dialog} title="Compare all nodes" close=${close} keys=${keys}>
    <p class="soft">
      Compares the content of all nodes by hash, and exchanges what is missing. It can take 20 seconds.
    </p>
    ${
      runCount.value > 0 &&
      html`<div class="says" role="status">
        <${QueryResult} from=${result}
          >${(value: VerifyResponse) => html`<${Result} of=${value} status=${status} />`}<//
        >
      </div>`
    }
    <div class="ends">
      <button type="button" class="btn main" disabled=${isDisabled} onClick=${compare}>
        Compare now <kbd>Ctrl ↵</kbd>
      </button>
    </div>
  <//>`
}

function Result({
  of: { equal, spaces },
  status,
}: {
  readonly of: VerifyResponse
  readonly status: NodeView | undefined
}): VNode {
  const mismatches = spaces.flatMap(({ space, peers }) =>
    peers.filter(({ verdict }) => verdict !== 'equal').map((peer) => ({ space, ...peer })),
  )
  if (equal) return html`<b>All nodes have the same content.</b> ${count(spaces.length, 'space')} compared.`
  return html`<b>Not all nodes have the same content.</b>
    <ul>
      ${mismatches.map(({ space, node, verdict }) => html`<li>${space} on ${nodeDisplayName(status, node)}: ${verdict}</li>`)}
    </ul>`
}
