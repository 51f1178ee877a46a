/**
 * Measures idle hosts with LevelDB and TLS in real time, and sends the figure to the parent. It must run in a network
 * namespace of its own, because it reads the counter of the loopback interface. Its argument is a `FleetPlan`.
 */
import { readFileSync } from 'node:fs'
import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { newJoinToken, openNode } from '../../src/index.ts'
import {
  boardCard,
  boardSpace,
  countingMs,
  fleetFigure,
  idleBytesName,
  settlingMs,
  startIntervalMs,
  type FleetPlan,
} from './workload.ts'

const loopbackBytes = (): number => Number(/\blo:\s*(\d+)/.exec(readFileSync('/proc/net/dev', 'utf8'))?.[1])

/** All hosts share one thread here. If the work of several joins piled up, their probes and handshakes would time out. */
async function untilQuiet(): Promise<void> {
  for (let tries = 0; tries < 50; tries++) {
    const start = performance.eventLoopUtilization()
    await sleep(4 * startIntervalMs)
    if (performance.eventLoopUtilization(start).utilization < 0.7) return
  }
}

const { hosts } = JSON.parse(process.argv[2] ?? '') as FleetPlan
const joinToken = newJoinToken()
let join: readonly string[] = []
for (let index = 0; index < hosts; index++) {
  const name = `node-${index}`
  const node = await openNode({ dir: name, name, agent: `agent-${index}`, joinToken, listen: '127.0.0.1:0', join })
  if (index === 0) join = node.status().addresses
  await node.space(boardSpace).record(`card-${index}`).set(boardCard)
  await untilQuiet()
}
await sleep(settlingMs)
const before = { bytes: loopbackBytes(), ms: performance.now() }
await sleep(countingMs)
const rate = (1000 * (loopbackBytes() - before.bytes)) / (performance.now() - before.ms) / hosts
process.send?.([fleetFigure(idleBytesName, 'bytes', rate, 1000)], () => process.exit(0))
