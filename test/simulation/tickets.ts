/**
 * Nodes that shut down cleanly and resume their last origin, as `src/node/fleet/membership/origin-resumption.ts` does on a real node. Meanwhile their directories are
 * copied and restored, and peers restart. The rule `one dot` reports a sequence that two runs wrote.
 */
import { prng } from '../../src/base/prng.ts'
import {
  IssuedTickets,
  decodeTicket,
  encodeTicket,
  resumeOrigin,
  ticketChannel,
  ticketRow,
} from '../../src/node/fleet/membership/origin-resumption.ts'
import { encodeMessage, type RpcMessage } from '../../src/wire/channels.ts'
import type { NodeId } from '../../src/wire/frame-types.ts'
import type { Checker, CheckerContext } from '../../packages/testing/sim/checker-interface.ts'
import { SimBatch } from '../../packages/testing/sim/disk.ts'
import type { Host, NodeRun } from '../../packages/testing/sim/node-driver.ts'
import type { SimOptions } from '../../packages/testing/sim/random-options.ts'
import type { Action, Scenario } from '../../packages/testing/sim/scenario.ts'

const waitMs = 1_000
const lookAgainMs = 20
/** How long a node that stops waits for its disk. */
const settleMs = 5_000

interface Stop {
  readonly at: number
  readonly node: number
  readonly downMs: number
}

function stopsOf({ seed, nodes, faultsMs }: SimOptions): readonly Stop[] {
  const chance = prng(seed).fork(70)
  return Array.from({ length: 4 + chance.below(8) }, () => ({
    at: chance.below(faultsMs),
    node: chance.below(nodes),
    downMs: 1_000 + chance.below(3_000),
  }))
}

/** While a node is stopped, its directory is copied to another host, or backed up and restored later. */
export function withCopies({ options, actions }: Scenario): Scenario {
  const chance = prng(options.seed).fork(71)
  const copies = stopsOf(options).flatMap(({ at, node, downMs }): Action[] => {
    const then = { at: at + chance.below(downMs), chance: chance.uint32(), node }
    const to = (node + 1 + chance.below(options.nodes - 1)) % options.nodes
    const how = chance.below(4)
    if (how === 0) return [{ kind: 'clone', ...then, from: node, to }]
    const later = { ...then, at: at + downMs + chance.below(10_000) }
    return how === 1
      ? [
          { kind: 'backup', ...then },
          { kind: 'restore', ...later },
        ]
      : []
  })
  // The memory of a twin has the origin of its original, whatever tickets say.
  const others = actions.filter(({ kind }) => kind !== 'twin')
  const all = [...others, ...copies].filter(({ at }) => at < options.faultsMs)
  return { options, actions: all.sort((a, b) => a.at - b.at) }
}

export function tickets(context: CheckerContext): Checker {
  const chance = prng(context.options.seed).fork(72)
  /** Each process has those that it issued in memory only. */
  const issued = new WeakMap<NodeRun, IssuedTickets>()
  const waiting = new Map<number, (said: string | undefined) => void>()
  let asked = 0

  const send = (host: Host, to: NodeId, message: RpcMessage<string, string>): void =>
    host.ask({ kind: 'send', to, frame: encodeMessage(ticketChannel, message) })

  /** `then` is not called if the process has ended. */
  const ask = (host: Host, peer: NodeId, shown: string, then: (said: string | undefined) => void): void => {
    const nodeRun = host.current
    const seq = ++asked
    waiting.set(seq, (said) => {
      waiting.delete(seq)
      if (host.current === nodeRun) then(context.now < host.frozenUntil ? undefined : said)
    })
    send(host, peer, { seq, request: shown })
    context.plan(context.now + waitMs, () => waiting.get(seq)?.(undefined))
  }

  const answer = (host: Host, from: NodeId, seq: number, shown: string): void => {
    const nodeRun = host.current
    if (nodeRun === undefined) return
    const own = issued.get(nodeRun) ?? new IssuedTickets()
    issued.set(nodeRun, own)
    const said = own.respond(from, shown, () => `ticket-${chance.uint32()}`)
    send(host, from, { seq, response: said })
  }

  const stop = (host: Host, downMs: number): void => {
    const nodeRun = host.current
    if (nodeRun === undefined || context.now < host.frozenUntil) return
    const { replica, links } = nodeRun.machine
    const wrote = (): number => replica.spaces.reduce((sum, { vector }) => sum + (vector.get(replica.origin) ?? 0), 0)
    const end = (): void => {
      host.crash('kill')
      context.plan(context.now + downMs, () => host.start())
    }
    nodeRun.rights.leave(host.nowMs)
    host.wrote()
    const untilMs = context.now + settleMs
    const look = (): void => {
      if (host.current !== nodeRun) return
      host.flush()
      if (!host.settled && context.now < untilMs) return context.plan(context.now + lookAgainMs, look)
      const [peer] = links?.peers ?? []
      if (!host.settled || peer === undefined) return end()
      const [origin, before] = [replica.origin, wrote()]
      ask(host, peer.node, '', (ticket) => {
        // A real node rejects writes by now.
        if (ticket !== undefined && origin === replica.origin && wrote() === before) {
          const batch = new SimBatch()
          batch.put(ticketRow, encodeTicket(replica, peer.node, ticket))
          host.disk.apply(batch)
          context.count('ticket: kept')
        }
        end()
      })
    }
    look()
  }

  const use = (host: Host, nodeRun: NodeRun): void => {
    const kept = host.current === nodeRun ? host.disk.get(ticketRow) : undefined
    if (kept === undefined) return
    const { replica, links } = nodeRun.machine
    const found = decodeTicket(replica, kept)
    replica.putLocal(ticketRow, undefined)
    host.wrote()
    if (found === undefined) return
    const untilMs = context.now + waitMs
    const look = (): void => {
      if (host.current !== nodeRun) return
      if (links?.peer(found.peer as NodeId) === undefined) {
        if (context.now < untilMs) context.plan(context.now + lookAgainMs, look)
        return
      }
      ask(host, found.peer as NodeId, found.ticket, (said) => {
        context.count(`ticket: ${said ?? 'rejected'}`)
        if (said === 'yes') resumeOrigin(replica, found.epoch, (input) => host.receive(input))
      })
    }
    look()
  }

  for (const { at, node, downMs } of stopsOf(context.options)) {
    context.plan(at, () => stop(context.hosts[node] as Host, downMs))
  }
  return {
    opened(host, nodeRun) {
      const receive = (peer: { readonly node: NodeId }, message: RpcMessage<string, string>): void =>
        context.plan(context.now, () => {
          if ('request' in message) answer(host, peer.node, message.seq, message.request)
          else waiting.get(message.seq)?.(message.response === '' ? undefined : message.response)
        })
      nodeRun.machine.attach(() => ({ channel: ticketChannel, receive }))
      context.plan(context.now, () => use(host, nodeRun))
    },
  }
}
