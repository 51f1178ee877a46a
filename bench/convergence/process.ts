/** One process of a fleet: a node or the hub of one system. It acts only on commands from its parent. */
import { createHash } from 'node:crypto'
import { flushCompileCache } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'
import { Arrivals } from './arrivals.ts'
import { onWire } from './wire.ts'
import { nowUs, untilUs } from './clock.ts'
import type { Envelope, CommandName, Commands } from './control.ts'
import { typing } from '../harness/typing.ts'
import { stampOf } from './stamp.ts'
import type { Hub, OpenNode } from './system.ts'
import { loadSystem } from './systems.ts'
import { writesPerTick, pace, burst } from './writing.ts'

let node: OpenNode | undefined
let hub: Hub | undefined
let index = -1

/** The polling interval of `until`. */
const pollMs = 2

const phases = new Map<number, Arrivals>()

function came(key: string, value: string): void {
  const atUs = nowUs()
  const stamp = stampOf(value)
  if (stamp === undefined || stamp.writer === index) return
  let arrivals = phases.get(stamp.phase)
  if (arrivals === undefined) phases.set(stamp.phase, (arrivals = new Arrivals()))
  arrivals.add(key, stamp, atUs)
}

function opened(): OpenNode {
  if (node === undefined) throw new Error('no node is open in this process')
  return node
}

type Handlers = {
  readonly [Name in CommandName]: (command: Commands[Name]['command']) => Promise<Commands[Name]['response']>
}

const handlers: Handlers = {
  async openHub({ system, place }) {
    hub = await (await loadSystem(system)).openHub?.(place)
    return { pids: hub?.pids ?? [], isElsewhere: hub?.isElsewhere ?? false, replicas: hub?.replicas ?? [] }
  },
  async open({ system, place }) {
    const loaded = await loadSystem(system)
    const startedUs = nowUs()
    index = place.index
    node = await loaded.openNode(place)
    node.onChange(came)
    const tookUs = nowUs() - startedUs
    // The process will be killed in the end, which would lose the compile cache.
    flushCompileCache()
    return { tookUs, pids: node.pids ?? [] }
  },
  async ready() {
    return { isReady: await opened().ready() }
  },
  write: (command) => (command.kind === 'pace' ? pace(opened(), index, command) : burst(opened(), index, command)),
  async arrived({ phase, forgets = false }) {
    const arrivals = phases.get(phase) ?? new Arrivals()
    if (forgets) phases.delete(phase)
    return arrivals.result()
  },
  async count() {
    return { count: await opened().count() }
  },
  async until({ count, untilUs: endUs }) {
    for (;;) {
      const there = await opened().count()
      const atUs = nowUs()
      if (there >= count || atUs >= endUs) return { count: there, atUs }
      await sleep(pollMs)
    }
  },
  async digest({ keys }) {
    const hash = createHash('sha256')
    let found = 0
    for (const key of keys) {
      const value = await opened().read(key)
      if (value !== undefined) found++
      hash.update(`${key}\0${value ?? ''}\0`)
    }
    return { digest: hash.digest('hex'), found }
  },
  async follow() {
    const { json, text } = opened()
    if (json === undefined || text === undefined) throw new Error('this system has no texts and JSON documents')
    json.onChange((path, value) => came(path.join('/'), String(value)))
    return {}
  },
  async type({ count, startUs }) {
    const { text } = opened()
    if (text === undefined) throw new Error('this system has no texts')
    const edits = typing(count)
    await untilUs(startUs, true)
    for (const [at, edit] of edits.entries()) {
      if (edit.removed > 0) await text.delete(edit.at, edit.removed)
      if (edit.inserted !== '') await text.insert(edit.at, edit.inserted)
      if (at % writesPerTick === writesPerTick - 1) await new Promise((resolve) => setImmediate(resolve))
    }
    return {}
  },
  async text() {
    const text = opened().text?.read() ?? ''
    return { digest: createHash('sha256').update(text).digest('hex'), length: text.length }
  },
  async wire() {
    return node?.wire?.() ?? onWire()
  },
  async stats() {
    return { stats: opened().stats?.() }
  },
  async shown({ keys }) {
    const seqs: number[] = []
    for (const key of keys) seqs.push(stampOf((await opened().read(key)) ?? '')?.seq ?? -1)
    return { seqs }
  },
  async close() {
    await node?.close()
    await hub?.close()
    return {}
  },
}

process.on('message', ({ id, name, command }: Envelope) => {
  // Each handler receives the command of its own name, which the compiler cannot infer from the table.
  const handler = handlers[name] as (command: unknown) => Promise<unknown>
  handler(command).then(
    (response) => process.send?.({ id, response }),
    (error: unknown) => {
      const failed = error instanceof Error ? error.message : String(error)
      process.send?.({ id, failed })
    },
  )
})
// The parent is gone, so the measurement is over.
process.on('disconnect', () => process.exit(0))
