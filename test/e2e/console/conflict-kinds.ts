/** Two nodes with one open conflict of each kind. `node test/e2e/console/conflict-kinds.ts` serves them until Ctrl-C. */
import { setTimeout as sleep } from 'node:timers/promises'
import { defaultPlugins } from '../../../packages/cli/daemon/plugins.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import type { SpaceHandle } from '../../../src/node/api/space-handle.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { defineSpace } from '../../../src/open/define-space.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'

const desk = defineSpace({
  rules: [
    { rule: 'unique', prefix: 'user/', field: 'email' },
    { rule: 'bound', keys: ['points'], min: 0 },
    { rule: 'reference', prefix: 'note/', field: 'team', to: 'team/' },
    { rule: 'schema', prefix: 'offer', schema: { not: { required: ['discount', 'gift'] } } },
    { rule: 'exclusive', prefix: 'order', field: 'status', values: [['sent', 'void']] },
    { rule: 'effect', prefix: 'payment', receipt: 'receipt' },
    { rule: 'document', prefix: 'plan' },
  ],
})

export interface ConflictKinds extends AsyncDisposable {
  /** The console of `node`. */
  readonly url: string
  readonly node: SkeinNode
  /** The space on `node`, for the agent ada. */
  readonly ada: SpaceHandle
}

export async function openConflictKinds(): Promise<ConflictKinds> {
  const fleet = await cluster(2, { node: () => ({ plugins: defaultPlugins() }) })
  const [node, peer] = fleet.nodes
  const server = await createHttp({ node, auth: 'none', port: 0 })
  const [ada, bob] = [node.space('desk', desk).as({ agent: 'ada' }), peer.space('desk', desk).as({ agent: 'bob' })]
  for (const key of ['customer', 'ticket', 'draft', 'order']) ada.record(key).set({ status: 'new', seen: 0 })
  ada.record('policy').set({ refunds: 'allowed' })
  ada.record('team/1').set({ name: 'Support' })
  ada.counter('points').incr(100)
  ada.text('letter').insert(0, 'Dear Eve,\nWe ship on Monday.\nRegards')
  ada.doc('plan').set(['launch'], { day: 'Monday', owner: 'eve' })
  ada.record('deploy').set({ day: 'Friday' })
  ada.record('freeze').set({ from: 'Thursday' })
  await fleet.converged()
  await fleet.partition([0], [1])
  const { version } = bob.record('policy').get()
  ada.record('policy').set({ refunds: 'frozen' })
  ada.record('draft').delete()
  ada.record('team/1').delete()
  ada.record('offer').set({ discount: 10 })
  for (const [space, name, amount, status] of [
    [ada, 'ada', 80, 'sent'],
    [bob, 'bob', 70, 'void'],
  ] as const) {
    // A premise is stale only if it changed before the write, and bob's values are to be the visible ones.
    await sleep(5)
    space.record('customer').set({ tags: [name], summary: `called ${name}` })
    space.record('ticket').set({ status })
    space.record('order').set({ status })
    space.register('motto').set(`ask ${name}`)
    space.record(`user/${name}`).set({ email: 'eve@example.com', name })
    space.counter('points').incr(-amount)
    space.record('payment').set({ receipt: `re_${name}` })
    space.as({ local: true }).claim('printer').acquire(3_600_000)
    space.text('letter').replace('Monday', `${name}'s day`)
    space.doc('plan').set(['launch', 'day'], `${name}'s day`)
  }
  bob
    .as({ basedOn: { policy: version }, local: true })
    .record('refund')
    .set({ state: 'approved', amount: 40 })
  bob.record('draft').set({ status: 'ready' })
  bob.record('note/1').set({ team: '1', text: 'call back' })
  bob.record('offer').set({ gift: 'mug' })
  await fleet.heal()
  await fleet.converged()
  node.conflicts.raise({ space: 'desk', keys: ['deploy', 'freeze'], reason: 'Friday is within the freeze' })
  return {
    url: server.url,
    node,
    ada,
    async [Symbol.asyncDispose](): Promise<void> {
      await server.close()
      await fleet.close()
    },
  }
}

if (import.meta.main) {
  await using kinds = await openConflictKinds()
  console.log(kinds.url)
  await new Promise((resolve) => process.once('SIGINT', resolve).once('SIGTERM', resolve))
}
