/** Audit of external resources: desired state, drift, repairs, effects and decisions, in the same log as conflicts. */
import { expect, test } from 'vitest'
import { digestOf } from '../../src/base/encoding/value-digest.ts'
import { openNode } from '../../src/open/open.ts'
import { RejectedError, createWorker, type ObservedResource, type ResourceAdapter } from './index.ts'

test('[AU1] the audit follows a resource from desired state to repair, with actor, reason, evidence and remaining uncertainty', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('cloud')
  const resources = new Map<string, ObservedResource>([
    ['m1', { id: 'm1', desiredId: 'acme', fields: { size: 'small' } }],
  ])
  const shop: ResourceAdapter = {
    visibilityDelayMs: 0,
    list: async function* () {
      yield* resources.values()
    },
    update: async (found, fields) => void resources.set(found.id, { ...found, fields: { ...found.fields, ...fields } }),
  }
  const worker = createWorker(space)
  const machine = worker.reconciler('machine', {
    adapters: { shop },
    authority: { size: 'want' },
    repair: ['different', 'unlinked'],
    graceMs: 0,
  })
  await space.as({ agent: 'boss', reason: 'a larger plan' }).record('want/machine/acme').set({ size: 'large' }).durable
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  await expect.poll(() => resources.get('m1')?.fields['size']).toBe('large')
  const lines = async (what: string) =>
    (await Array.fromAsync(node.conflicts.audit({ space: 'cloud' }))).filter((line) => line.what === what)
  await expect.poll(() => lines('repaired')).toHaveLength(1)
  expect(await lines('wanted')).toMatchObject([
    { id: 'machine/acme', agent: 'boss', reason: 'a larger plan', details: { size: 'large' } },
  ])
  const [drifted] = await lines('drifted')
  expect(drifted).toMatchObject({ id: 'machine', details: { drift: { different: 1 } } })
  expect(JSON.stringify(drifted)).toMatch(/"differences":\[.*"id":"acme".*"confidence":1/)
  const [repaired] = await lines('repaired')
  expect(repaired).toMatchObject({
    id: 'machine/acme',
    agent: 'ann',
    details: {
      did: 'update',
      before: { fields: { size: 'small' } },
      after: { size: 'large' },
      looked: ['shop'],
      doubts: ['no independent verification was made'],
    },
  })
  expect(repaired?.reason).toContain('size')
  await machine.deleteDesired('acme')
  expect(await lines('unwanted')).toMatchObject([{ id: 'machine/acme', agent: 'ann' }])
  expect(await node.conflicts.verifyAudit()).toMatchObject({ isIntact: true })
  stop.abort()
  await working
})

test('[AU1] the audit records the receipts, rejections and unknown outcomes of effects, and who decided', async () => {
  await using node = await openNode({ memory: true, agent: 'agent-7' })
  const space = node.space('shop')
  const worker = createWorker(space)
  const pay = worker.task('pay', {
    key: (order: string) => order,
    run: async (order) => {
      if (order === 'refused') throw new RejectedError('no such card')
      if (order === 'lost') throw new Error('timeout')
      return { id: `re_${order}` }
    },
    attempts: 1,
    once: { receipt: ({ id }) => id },
  })
  expect(await pay('1')).toMatchObject({ receipt: 're_1' })
  for (const order of ['refused', 'lost']) await expect(pay(order)).rejects.toThrow()
  await space.as({ agent: 'ada' }).tasks.decide('pay/lost', 'done re_2', 'it is in their book')
  await space.as({ agent: 'ada' }).tasks.decide('pay/refused', 'drop', 'the card is gone')
  const lines = await Array.fromAsync(node.conflicts.audit({ space: 'shop' }))
  expect(lines.filter(({ what }) => what === 'effect')).toMatchObject([
    { id: 'pay/1', agent: 'agent-7', details: { end: 'done', receiptDigest: digestOf('re_1'), inDoubtIds: [] } },
    { id: 'pay/refused', details: { end: 'failed', inDoubtIds: [] } },
    { id: 'pay/lost', details: { end: 'unknown', inDoubtIds: [expect.any(String)] } },
  ])
  expect(lines.filter(({ what }) => what === 'closed')).toMatchObject([
    { agent: 'ada', details: { value: 'done', task: 'pay/lost' } },
    { agent: 'ada', details: { value: 'drop', task: 'pay/refused' } },
  ])
  expect(JSON.stringify(lines)).not.toContain('"decided"')
  await space.tasks.add('later/1', { input: null })
  await space.tasks.decide('later/1', 'drop', 'not needed')
  const last = (await Array.fromAsync(node.conflicts.audit({ space: 'shop' }))).at(-1)
  expect(last).toMatchObject({ what: 'decided', id: 'later/1', agent: 'agent-7', details: { choice: 'drop' } })
})
