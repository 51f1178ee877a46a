/**
 * Nodes that stop in order and go on under their last origin, as `src/node/fleet/origin-ticket.ts` does on a real node. Meanwhile their directories are
 * copied and put back, and peers restart. The rule `one dot` reports a sequence that two runs wrote.
 */
import { prng } from '../../src/base/prng.ts'
import { IssuedTickets, decodeTicket, encodeTicket, goOn, ticketRow } from '../../src/node/fleet/origin-ticket.ts'
import type { ArbiterResponseFrame, ArbiterRequestFrame, NodeId } from '../../src/wire/frame.ts'
import type { Checker, Scene } from '../../packages/testing/sim/checker.ts'
import { SimBatch } from '../../packages/testing/sim/disk.ts'
import type { Host, NodeRun } from '../../packages/testing/sim/host.ts'
import type { SimOptions } from '../../packages/testing/sim/options.ts'
import type { Action, Story } from '../../packages/testing/sim/story.ts'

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

/** While a node is stopped, its directory is copied to another host, or backed up and put back later. */
export function withCopies({ options, actions }: Story): Story {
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

export function tickets(scene: Scene): Checker {
  const chance = prng(scene.options.seed).fork(72)
  /** Each process has those that it issued in memory only. */
  const issued = new WeakMap<NodeRun, IssuedTickets>()
  const waiting = new Map<number, (said: string | undefined) => void>()
  let asked = 0

  const send = (host: Host, to: NodeId, frame: ArbiterRequestFrame | ArbiterResponseFrame): void =>
    host.ask((machine, nowMs) => machine.sendToMember?.(to, frame, nowMs))

  /** `then` is not called if the process has ended. */
  const ask = (host: Host, peer: NodeId, shown: string, then: (said: string | undefined) => void): void => {
    const life = host.current
    const seq = ++asked
    waiting.set(seq, (said) => {
      waiting.delete(seq)
      if (host.current === life) then(scene.now < host.frozenUntil ? undefined : said)
    })
    send(host, peer, { kind: 'arbiter-ask', seq, isWrite: false, key: 'ticket', value: shown, version: '' })
    scene.plan(scene.now + waitMs, () => waiting.get(seq)?.(undefined))
  }

  const answer = (host: Host, from: NodeId, { seq, value: shown }: ArbiterRequestFrame): void => {
    const life = host.current
    if (life === undefined) return
    const own = issued.get(life) ?? new IssuedTickets()
    issued.set(life, own)
    const said = own.answer(from, shown, () => `ticket-${chance.uint32()}`)
    const answered = { isDone: said !== undefined, value: said ?? '', version: '', refusal: '' }
    send(host, from, { kind: 'arbiter-answer', seq, ...answered })
  }

  const stop = (host: Host, downMs: number): void => {
    const life = host.current
    if (life === undefined || scene.now < host.frozenUntil) return
    const { replica, links, giveRights } = life.machine
    const wrote = (): number => replica.spaces.reduce((sum, { vector }) => sum + (vector.get(replica.origin) ?? 0), 0)
    const end = (): void => {
      host.crash('kill')
      scene.plan(scene.now + downMs, () => host.start())
    }
    giveRights?.call(life.machine, host.nowMs)
    host.wrote()
    const untilMs = scene.now + settleMs
    const look = (): void => {
      if (host.current !== life) return
      if (!host.settled && scene.now < untilMs) return scene.plan(scene.now + lookAgainMs, look)
      const [peer] = links?.peers ?? []
      if (!host.settled || peer === undefined) return end()
      host.disk.sync()
      const [origin, before] = [replica.origin, wrote()]
      ask(host, peer.node, '', (ticket) => {
        // A real node refuses writes by now.
        if (ticket !== undefined && origin === replica.origin && wrote() === before) {
          const batch = new SimBatch()
          batch.reach = host.disk.reach
          batch.put(ticketRow, encodeTicket(replica, peer.node, ticket))
          host.disk.apply(batch)
          host.disk.sync()
          scene.count('ticket: kept')
        }
        end()
      })
    }
    look()
  }

  const use = (host: Host, life: NodeRun): void => {
    const kept = host.current === life ? host.disk.get(ticketRow) : undefined
    if (kept === undefined) return
    const { replica, links } = life.machine
    const found = decodeTicket(replica, kept)
    replica.keep(ticketRow, undefined)
    host.wrote()
    if (found === undefined) return
    const untilMs = scene.now + waitMs
    const look = (): void => {
      if (host.current !== life) return
      if (links?.peer(found.peer as NodeId) === undefined) {
        if (scene.now < untilMs) scene.plan(scene.now + lookAgainMs, look)
        return
      }
      ask(host, found.peer as NodeId, found.ticket, (said) => {
        scene.count(`ticket: ${said ?? 'refused'}`)
        if (said === 'yes') goOn(replica, found.incarnation, (input) => host.receive(input))
      })
    }
    look()
  }

  for (const { at, node, downMs } of stopsOf(scene.options)) {
    scene.plan(at, () => stop(scene.hosts[node] as Host, downMs))
  }
  return {
    opened: (host, life) => scene.plan(scene.now, () => use(host, life)),
    event(host, event) {
      if (event.kind !== 'arbiter') return
      const { from, frame } = event
      scene.plan(scene.now, () => {
        if (frame.kind === 'arbiter-ask') answer(host, from, frame)
        else waiting.get(frame.seq)?.(frame.isDone ? frame.value : undefined)
      })
    },
  }
}
