/** What a token for one tenant is shown of a conflict that another tenant has left. */
import { expect, test } from 'vitest'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { bearerOf, writeTokenFile } from '../../../test/support/service/token-file.test-kit.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asFields } from '../../base/encoding/value.ts'
import type { Space } from '../../replica/space.ts'
import type { ConflictEndpointOptions } from '../driver/endpoint-options.ts'
import { plainRule } from '../rules/rule-interface.ts'
import { race } from '../rules/race.ts'
import { reasonsValue } from '../record/reason-codec.ts'
import { concernedKeys, ConflictRecord, ConflictRecordWriter } from '../record/conflict-record.ts'
import type { Subject } from '../record/subject.ts'
import type { Conflict } from './evidence.ts'

const space = 'crm'
const zeta = 'user/zeta/1'
const rules = [{ rule: 'unique', prefix: 'user/', field: 'email' }]
const correction = { kind: 'write', entries: { [zeta]: { email: 'zeta-address' } } }

/** Opens a conflict between an account of zeta and `count` of acme. */
async function shareAddress(count: number = 2, conflicts: ConflictEndpointOptions = {}) {
  await using stack = new AsyncDisposableStack()
  const { tokens } = stack.use(
    await writeTokenFile({
      boss: ['read,write,resolve,admin'],
      acme: ['read,resolve,admin:crm/user/acme/'],
      both: ['read,admin:crm/user/'],
    }),
  )
  const { node, request } = stack.use(
    await serveNode(await openNodeWithPlugins({ memory: true, conflicts }), { tokens }),
  )
  const call = async (agent: string, name: string, body: object) => {
    const response = await request('POST', `/v1/call/${name}`, { headers: bearerOf(agent), body })
    expect(response.status, JSON.stringify(response.body)).toBeLessThan(300)
    return response.body
  }
  const setAddress = (key: string, email: string) => node.space(space).record(key).set({ email })
  for (const key of [zeta, ...Array.from({ length: count }, (_, at) => `user/acme/${at}`)])
    await setAddress(key, 'info')
  await call('boss', 'declare', { space, rules })
  const list = () => Array.fromAsync(node.conflicts.list())
  await expect.poll(list).toHaveLength(1)
  const [{ id }] = (await list()) as [Conflict]
  const act = (action: string, args: { readonly reason: string; readonly [name: string]: unknown }) =>
    call('boss', action, {
      conflict: id,
      ...args,
      ...('choice' in args && { revision: node.conflicts.get(id)?.revision }),
    })
  const read = async (agent: string) => (await call(agent, 'conflict', { conflict: id })) as unknown as Conflict
  /** Returns the marked texts in everything that shows the conflict. */
  const textsFor = async (agent: string): Promise<readonly string[]> => {
    const shown = [
      await read(agent),
      await call(agent, 'conflicts', { state: 'all' }),
      await call(agent, 'conflicts', { sort: 'due' }),
      await call(agent, 'conflictGroups', {}),
    ]
    return [...new Set(JSON.stringify(shown).match(/(?:zeta|acme)-[a-z]+/g))].sort()
  }
  const finds = async (agent: string, text: string): Promise<boolean> =>
    JSON.stringify(await call(agent, 'find', { text, history: true })).includes('"foundIn":"conflict"')
  const triage = async (tenant: string, choice: object): Promise<void> => {
    await act('ack', { reason: `${tenant}-ack`, agent: 'boss' })
    await act('assign', { to: tenant, reason: `${tenant}-assign` })
    await act('snooze', { forMs: 60_000, reason: `${tenant}-snooze` })
    await act('propose', { choice, reason: `${tenant}-proposal` })
  }
  return Object.assign(stack.move(), { node, id, call, act, read, textsFor, finds, triage, setAddress })
}

const notesOf = (tenant: string): string[] => ['ack', 'assign', 'proposal', 'snooze'].map((note) => `${tenant}-${note}`)

test('[M160] notes and proposals are shown only to callers that may read the entries which they concerned', async () => {
  await using it = await shareAddress()
  await it.triage('zeta', correction)
  await it.setAddress(zeta, 'other')
  // This replaces the keys in the head of the record.
  await it.call('acme', 'propose', {
    conflict: it.id,
    revision: (await it.read('acme')).revision,
    choice: { kind: 'keep-both' },
    reason: 'acme-proposal',
  })
  expect(await it.textsFor('acme')).toEqual(['acme-proposal'])
  expect(await it.read('acme')).toMatchObject({ stage: 'snoozed', assigned: { agent: 'boss' } })
  expect(JSON.stringify(await it.call('acme', 'ack', { conflict: it.id }))).not.toContain('zeta-')
  for (const agent of ['boss', 'both'])
    expect(await it.textsFor(agent)).toEqual(['acme-proposal', 'zeta-address', ...notesOf('zeta').slice(1)])

  for (const text of notesOf('zeta'))
    expect([await it.finds('acme', text), await it.finds('both', text)], text).toEqual([false, true])
  expect(await it.finds('acme', 'acme-proposal')).toBe(true)
})

test('[M160] so are decisions, with the values that were in dispute and the receipts of their actions', async () => {
  await using it = await shareAddress(2, { actions: { call: ({ conflict }) => conflict.decisions.at(-1)?.reason } })
  const receipts = async () => (await it.read('boss')).compensations.flatMap(({ receipt }) => receipt ?? [])
  const compensate = async (reason: string): Promise<void> => {
    await it.act('resolve', { choice: { kind: 'compensate', action: 'call' }, reason })
    await expect.poll(receipts).toContain(reason)
  }
  await it.act('resolve', { choice: correction, reason: 'zeta-correction' })
  expect(await it.read('acme')).toMatchObject({ state: 'open', decisions: [] })
  expect((await it.read('boss')).decisions).toMatchObject([
    { values: expect.arrayContaining([expect.objectContaining({ key: zeta })]) as unknown },
  ])
  await compensate('acme-call')
  expect(await it.read('acme')).toMatchObject({
    decisions: [{ reason: 'acme-call' }],
    compensations: [{ receipt: 'acme-call' }],
  })
  expect(await it.textsFor('acme')).toEqual(['acme-call'])
  expect(await it.finds('acme', 'zeta-')).toBe(false)
})

test('[M160] the receipt of a decision about another tenant stays hidden when the conflict opens again', async () => {
  await using it = await shareAddress(2, { actions: { call: () => 'zeta-receipt' } })
  await it.act('resolve', { choice: { kind: 'compensate', action: 'call' }, reason: 'zeta-decision' })
  await expect.poll(() => it.textsFor('boss')).toContain('zeta-receipt')
  await it.node.space(space).delete(zeta)
  await it.node.space(space).delete('user/acme/0')
  await it.call('boss', 'declare', { space, rules: [], version: 2 })
  await it.setAddress('user/acme/2', 'info')
  await it.call('boss', 'declare', { space, rules, version: 3 })
  await expect.poll(() => it.read('boss')).toMatchObject({ state: 'open', keys: ['user/acme/1', 'user/acme/2'] })
  expect(await it.textsFor('acme')).toEqual([])
  expect(await it.textsFor('both')).toEqual(['zeta-decision', 'zeta-receipt'])
})

test("[M160] a resolver's proposal concerns the past that the resolver was shown", async () => {
  await using it = await shareAddress(2, {
    resolvers: {
      model: ({ conflict }) => ({
        choice: { kind: 'keep-both' },
        confidence: 0,
        reason: `as in ${conflict.decisions[0]?.reason}`,
      }),
    },
  })
  await it.act('resolve', { choice: correction, reason: 'zeta-correction' })
  const policies = [{ name: 'ask', resolution: 'accept', resolver: 'model', confidence: 1 }]
  await it.call('boss', 'declare', { space, policies, version: 2 })
  await expect.poll(() => it.read('both')).toMatchObject({ proposals: [{ reason: 'as in zeta-correction' }] })
  expect(await it.textsFor('acme')).toEqual([])
})

test('[M160] what 0.11 wrote is shown to a reader of the whole space, and to others if its entries are known', async () => {
  await using it = await shareAddress()
  const { replica } = it.node
  const stored = replica.find(space) as Space
  const removeKeys = (): void => {
    const record = ConflictRecord.read(stored, it.id)
    const cells = (['decision', 'acknowledged', 'assigned', 'snoozed', 'proposed'] as const).flatMap((cell) =>
      record.list(cell),
    )
    replica.transact(stored, { nowMs: Date.now(), agent: 'boss', reason: undefined }, (change) => {
      const writer = new ConflictRecordWriter(change, stored, record.subject as Subject, record.keys)
      for (const [path, [sibling]] of cells) {
        const { keys, ...older } = asFields(sibling && tryDecodeValue(sibling.value))
        if (keys !== undefined) writer.put(path, older)
      }
    })
  }
  await it.act('resolve', { choice: correction, reason: 'zeta-correction' })
  removeKeys()
  const ofAcme = { kind: 'write', entries: { 'user/acme/0': { name: 'Ann' } } }
  await it.act('resolve', { choice: ofAcme, reason: 'acme-correction' })
  removeKeys()
  await it.triage('acme', { kind: 'keep-both' })
  const ownTexts = [...notesOf('acme'), 'acme-correction'].sort()
  expect(await it.textsFor('acme')).toEqual(ownTexts)
  removeKeys()
  expect(await it.textsFor('boss')).toEqual([...ownTexts, 'zeta-address', 'zeta-correction'])
  expect(await it.textsFor('acme')).toEqual(['acme-correction'])
})

test('[M160] a decision of 0.11 whose keys may be cut short concerns the whole space', () => {
  const decisionAbout = (count: number): Uint8Array => {
    const keys = Array.from({ length: count }, (_, at) => `order/${at}`)
    return encodeValue({ kind: 'dismiss', reasons: reasonsValue([{ rule: plainRule(race), cited: [], keys }]) })
  }
  expect([15, 43].map((count) => concernedKeys(decisionAbout(count)).length)).toEqual([15, 0])
})

test('[PU11] a purge erases the notes and proposals about an entry that has left the conflict', async () => {
  await using it = await shareAddress()
  await it.triage('zeta', correction)
  await it.setAddress(zeta, 'other')
  // This replaces the keys in the head of the record.
  await it.act('assign', { to: 'acme', reason: 'acme-assign' })
  expect(await it.finds('boss', 'zeta-')).toBe(true)
  await it.node.space(space).purge(zeta)
  expect(await it.finds('boss', 'zeta-')).toBe(false)
  expect(await it.read('boss')).toMatchObject({ state: 'open', keys: ['user/acme/0', 'user/acme/1'], proposals: [] })
})

test('[PU11] a purge of what `find` shows erases such a note also if only the log still has it', async () => {
  await using it = await shareAddress()
  await it.act('assign', { to: 'zeta', reason: 'zeta-assign' })
  await it.setAddress(zeta, 'other')
  await it.act('assign', { to: 'acme', reason: 'acme-assign' })
  await it.node.space(space).purge(zeta)
  expect(JSON.stringify(await it.call('boss', 'find', { text: 'zeta-', history: true }))).toContain(
    '"key":"user/acme/0"',
  )
  await it.node.space(space).purge('user/acme/0')
  expect(await it.finds('boss', 'zeta-')).toBe(false)
})
