/**
 * The conflict demo: two agents refund the same order on both sides of a partition, which merging cannot resolve. The
 * conflict is raised once, shown with everything needed to decide it, resolved by an operator, and recorded in the
 * audit log.
 */
import { countText, durationText } from '@skein/core/base'
import { defineSpace, type AuditLine, type Conflict, type SkeinNode } from '@skein/core'
import type { CommandResult, Call } from '../command.ts'
import { short } from '../terminal.ts'
import {
  isolateCairo,
  waitUntilConnected,
  waitUntilSynced,
  nodeNames,
  runDemo,
  type DemoResult,
  type DemoFleet,
  type DemoStage,
} from './demo-harness.ts'
import { conflictLines } from '../conflict-text.ts'

/** The operator on duty. */
const operator = 'eve'
const orders = defineSpace({
  rules: [{ rule: 'effect', name: 'one-receipt', prefix: 'refund-', receipt: 'receipt', needsPerson: true }],
  approvers: [operator],
})

export function demoConflicts(call: Call): Promise<CommandResult | undefined> {
  return runDemo(call, play)
}

interface ConflictDemoResult extends DemoResult {
  readonly id: string
  readonly raisedMs: number
  readonly conflict: Conflict | undefined
  /** The audit log of the node where the decision was made. */
  readonly audit: readonly AuditLine[]
}

async function play(stage: DemoStage, fleet: DemoFleet): Promise<ConflictDemoResult> {
  const { nodes, network } = fleet
  const { oslo, lima, cairo } = nodes
  const all = Object.values(nodes)
  const refund = (node: SkeinNode, reason: string) => node.space('orders').as({ reason }).record('refund-9')
  const raised = new Map(all.map((node) => [node, 0]))
  for (const node of all) void countRaised(node, raised)

  await stage.scene(
    'Three nodes on this host. The space `orders` has a rule: one receipt per refund, and an operator resolves violations.',
  )
  oslo.space('orders', orders)
  await stage.write('oslo', 'refund-9: order = 9, amount = 30, status = requested', () =>
    refund(oslo, 'the box was broken').set({ order: 9, amount: 30, status: 'requested' }),
  )
  await waitUntilSynced(stage, nodes)
  await stage.line('durable on all three nodes')

  await stage.scene('The network is partitioned: oslo and lima stay connected, and cairo is isolated.')
  await isolateCairo(stage, fleet)
  await stage.line('On each side, an agent sees the requested refund, has the bank pay it, and stores the receipt:')
  await stage.write('oslo', 'refund-9: status = paid, receipt = re_51', () =>
    refund(oslo, 'customer called').set({ status: 'paid', receipt: 're_51' }),
  )
  await stage.write('cairo', 'refund-9: status = paid, receipt = re_77', () =>
    refund(cairo, 'ticket 4711').set({ status: 'paid', receipt: 're_77' }),
  )
  await waitUntilSynced(stage, { oslo, lima })
  await stage.line('Each agent acted correctly, but the customer has received 60 instead of 30.')

  await stage.scene('The partition heals.')
  await network.heal()
  const raisedMs = await stage.measure(async () => {
    await waitUntilConnected(stage, nodes)
    await stage.until(() => [...raised.values()].every((times) => times > 0))
    await waitUntilSynced(stage, nodes)
  })
  const conflictsByNode = await Promise.all(
    all.map((node) => Array.fromAsync(node.conflicts.list({ space: 'orders' }))),
  )
  const id = conflictsByNode[0]?.[0]?.id ?? ''
  const isOne = conflictsByNode.every((conflicts) => conflicts.length === 1 && conflicts[0]?.id === id)
  const isOnce = [...raised.values()].every((times) => times === 1)
  await stage.line(
    `after ${durationText(raisedMs)} the nodes have reconnected and detected a conflict that merging cannot resolve:`,
  )
  await stage.check(isOne && isOnce, `one conflict, raised once, under one id on all three nodes: ${short(id)}`)

  await stage.scene(
    `${operator} is on duty. This is what \`skein conflicts show ${short(id)}\` prints, on any of the nodes:`,
  )
  const conflict = lima.conflicts.get(id)
  const history = await lima.conflicts.history(id)
  for (const line of conflict === undefined ? [] : conflictLines({ ...conflict, history }, Date.now()))
    await stage.line(line)
  await stage.check(
    conflict?.sides.length === 2 && conflict.duplicateRisk === 'high',
    'it shows both sides, and the risk of a duplicate effect',
  )

  await stage.scene('The entry is held until an authorized approver resolves the conflict.')
  await stage.write('cairo', 'refund-9: status = closed', () => refund(cairo, 'done').set({ status: 'closed' }))
  const revision = conflict?.revision ?? ''
  await stage.write('cairo', 'keep both', () =>
    cairo.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } }),
  )
  const action = 'reverse re_77'
  const reason = 'the bank shows both payments'
  const receipt = lima.conflicts.resolve(id, {
    revision,
    choice: { kind: 'compensate', action },
    agent: operator,
    reason,
  })
  await receipt.durable
  await stage.line(`${`${operator} at lima`.padEnd(13)} ${action}, since ${reason}`)
  await stage.until(() => all.every((node) => node.conflicts.get(id)?.state === 'closed'))
  await waitUntilSynced(stage, nodes)
  const decisions = all.map((node) => node.conflicts.get(id)?.decisions ?? [])
  const isDecided = decisions.every(([first, second]) => first?.agent === operator && second === undefined)
  await stage.check(isDecided, 'resolved on all three nodes')

  await stage.scene('The audit log at lima, a hash chain (`skein log --audit`):')
  const audit = await Array.fromAsync(lima.conflicts.audit({ id }))
  for (const { number, what, agent, hash } of audit) {
    const row = `${String(number).padStart(3)}  ${what.padEnd(9)} ${agent}`
    await stage.line(`${row.padEnd(56)} ${hash.slice(0, 12)}`)
  }
  const { isIntact, lines } = await lima.conflicts.verifyAudit()
  const isRecorded = audit.some(({ what, agent }) => what === 'closed' && agent === operator)
  await stage.check(isIntact && isRecorded, `${countText(lines, 'line')}; none was changed, removed or inserted`)
  const equal = (await oslo.verify()).spaces.every(
    (space) => space.equal && space.members.length === nodeNames.length - 1,
  )
  await stage.check(equal, 'all three nodes have the same Merkle root, and therefore the same content')
  return { ok: stage.allPassed, id, raisedMs: Math.round(raisedMs), conflict: lima.conflicts.get(id), audit }
}

async function countRaised(node: SkeinNode, raised: Map<SkeinNode, number>): Promise<void> {
  for await (const event of node.conflicts.watch()) {
    if (event.change === 'opened') raised.set(node, (raised.get(node) ?? 0) + 1)
  }
}
