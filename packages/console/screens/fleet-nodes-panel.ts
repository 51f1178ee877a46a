/** The list of nodes beside the agents, and the dialog that compares all nodes. */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import type { NodeView, PeerView, ResponseOf } from '@skein/core/plugin'
import { Dialog } from '../dialog.ts'
import { html } from '../html.ts'
import { connection } from '../connection.ts'
import { useQuery } from '../use-query.ts'
import { QueryResult, StateLabel, Time, count, spanText, type Shape } from '../components.ts'
import { to } from '../route.ts'

type VerifyResponse = ResponseOf<'verify'>

/** Returns a node's name, or else its abbreviated id. */
export const nodeDisplayName = (status: NodeView | undefined, node: string): string =>
  (node === status?.node ? status.name : status?.peers.find((peer) => peer.node === node)?.name) ?? node.slice(0, 8)

const isBehind = ({ missing }: PeerView): boolean => missing.locally + missing.onPeer > 0
const hasLeft = ({ state }: PeerView): boolean => state === 'left'
/** A node that has left is not expected back, so it does not count as unreachable. */
const isUnreachable = (peer: PeerView): boolean => peer.state !== 'alive' && !hasLeft(peer)

export function Nodes({ data: { node, name, peers } }: { readonly data: NodeView }): VNode {
  return html`<section>
    <h2>Nodes <span class="trailing num">${peers.length + 1}</span></h2>
    <ul>
      <li class="line">
        <${StateLabel} is="ok"
          ><a class="strong" href=${to(['node', node])} title=${node}>${name ?? node.slice(0, 8)}</a><//
        >
        <span>serves this page</span>
      </li>
      ${peers.map((peer) => html`<${PeerLine} key=${peer.node} data=${peer} />`)}
    </ul>
  </section>`
}

export function PeerLine({ data: peer }: { readonly data: PeerView }): VNode {
  const { node, name, state, linkBroken = false, lastSeenAgoMs, missing } = peer
  const shape: Shape = hasLeft(peer)
    ? 'away'
    : isUnreachable(peer) || linkBroken
      ? 'warn'
      : isBehind(peer)
        ? 'run'
        : 'ok'
  const lastSeen =
    lastSeenAgoMs === undefined
      ? 'never seen'
      : lastSeenAgoMs < 3_000
        ? 'seen just now'
        : `last seen ${spanText(lastSeenAgoMs)} ago`
  const lagTexts = [
    missing.onPeer > 0 && `${count(missing.onPeer, 'change')} behind`,
    missing.locally > 0 && `${count(missing.locally, 'change')} ahead`,
  ].filter(Boolean)
  const summary = [state !== 'alive' ? state : linkBroken && 'no link', ...lagTexts, lastSeen]
    .filter(Boolean)
    .join(', ')
  return html`<li class="line">
    <${StateLabel} is=${shape}
      ><a class="strong" href=${to(['node', node])} title=${node}>${name ?? node.slice(0, 8)}</a><//
    ><span>${summary}</span>
  </li>`
}

/** A dialog that compares all nodes after confirmation, and shows which differ. */
export function Verify({ close }: { readonly close: () => void }): VNode {
  const runCount = useSignal(0)
  const status = useQuery('status').value
  const result = useQuery(runCount.value === 0 ? undefined : 'verify')
  const isDisabled = connection.value.kind !== 'live'
  const compare = (): void => {
    if (isDisabled) return
    if (runCount.value++ > 0) result.refresh()
  }
  const keys = { 'Ctrl+Enter': { label: 'compare now', press: compare } }
  return html`<${Dialog} title="Compare all nodes" close=${close} keys=${keys}>
    <p class="soft">Compares the Merkle roots of all nodes, and exchanges missing changes. This can take 20 seconds.</p>
    ${
      runCount.value === 0 &&
      status?.verified &&
      html`<p class="soft">
        Last compared <${Time} relative at=${status.verified.atMs} />:
        ${status.verified.equal ? ' converged.' : ' not converged.'}
      </p>`
    }
    ${
      runCount.value > 0 &&
      html`<div class="note" role="status">
        <${QueryResult} from=${result}
          >${(value: VerifyResponse) => html`<${Result} data=${value} status=${status} />`}<//
        >
      </div>`
    }
    <div class="buttons">
      <button type="button" class="btn main" disabled=${isDisabled} onClick=${compare}>
        Compare now <kbd>Ctrl ↵</kbd>
      </button>
    </div>
  <//>`
}

function Result({
  data: { equal, spaces },
  status,
}: {
  readonly data: VerifyResponse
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
