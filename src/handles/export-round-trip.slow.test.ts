/** A space's own export can be imported, whatever its types and rules. */
import { expect, test } from 'vitest'
import { skein } from '../../test/support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { ruleKinds } from '../conflicts/rules/all-rules.ts'
import { types } from '../crdt/types/all-types.ts'
import { defineSpace, exportLines, importLines, openNode, type RuleDeclaration, type SkeinNode } from '../index.ts'

const rules: RuleDeclaration[] = [
  ...(['field', 'delete', 'race', 'claim', 'stale', 'text', 'document', 'question'] as const).map((rule) => ({ rule })),
  { rule: 'meaning', prefix: 'text', detector: 'contradictions' },
  { rule: 'exclusive', prefix: 'order/', field: 'status', values: [['paid', 'void']] },
  { rule: 'transition', prefix: 'order/', field: 'status', steps: { open: ['paid'] } },
  { rule: 'effect', prefix: 'order/', receipt: 'receipt' },
  { rule: 'unique', prefix: 'user/', field: 'email' },
  { rule: 'overlap', prefix: 'stay/', by: ['room'], start: 'from', end: 'to' },
  { rule: 'bound', keys: ['ledger', 'wallet'], field: 'amount', min: 0 },
  { rule: 'check', prefix: 'stay/', require: { from: { gte: 0 } } },
  { rule: 'schema', prefix: 'user/', schema: { type: 'object', required: ['email'] } },
  { rule: 'reference', name: 'buyer', prefix: 'order/', field: 'user', to: 'user/' },
  { rule: 'reference', name: 'favourite', prefix: 'user/', field: 'favourite', to: 'order/' },
  { rule: 'reference', name: 'parent', prefix: 'folder/', field: 'parent', to: 'folder/' },
  { rule: 'reference', name: 'actor', prefix: 'audit', field: 'user', to: 'user/' },
]

async function withRules(node: SkeinNode, name: string) {
  await node
    .space(name, defineSpace({ version: 1, rules }))
    .register('register')
    .set(0)
  await node.space(name).delete('register')
  return node.space(name)
}

/** Children sort before their parents by more than one transaction of an import, and so does a debit before its credit. */
async function fill(node: SkeinNode): Promise<void> {
  const space = await withRules(node, 'shop')
  space.record('wallet').set({ amount: 1_000 })
  space.record('ledger').set({ amount: -1 })
  for (let at = 0; at < 40; at++) {
    space.record(`user/${at}`).set({ email: `${at}@example.com` })
    space.record(`order/${at}`).set({ user: at, status: 'open' })
    space.record(`order/${at}`).set({ status: 'paid', receipt: `r${at}` })
    // A chain that is in no order of the keys.
    space.record(`folder/${(at * 7) % 40}`).set(at === 0 ? { name: 'root' } : { parent: ((at - 1) * 7) % 40 })
  }
  for (let at = 0; at < 500; at++) space.register(`setting/${at}`).set(at)
  // These cost more than one transaction may.
  for (let at = 0; at < 130; at++) space.text(`text/file/${at}`).append('Likes tea.')
  space.record('user/7').set({ favourite: 7 })
  space.record('stay/1').set({ room: 1, from: 0, to: 2 })
  space.log('audit').append(...Array.from({ length: 40 }, (_, at) => ({ user: at })))
  space.register('register').set({ bytes: new Uint8Array([1, 2]) })
  space.counter('counter').incr(5)
  space.counter('counter/zero').incr(1)
  space.counter('counter/zero').incr(-1)
  space.set('set').add('a', 1)
  space.flag('flag').enable()
  space.flag('flag/off').enable()
  space.flag('flag/off').disable()
  space.list('list').insert(0, 'a', 'b')
  space.doc('doc').set(['title'], 'Plan')
  space.doc('doc/empty').set(['title'], 'Plan')
  space.doc('doc/empty').unset(['title'])
  space.budget('budget').grant(5)
  await space.claim('claim').acquire(600_000)
  await space.text('text').append('Agenda\n')
  await space.text('text').saveVersion('first')
  await space.text('text/rich').replace('', '# Offer', { format: 'markdown', schema: ['tiptap'] })
  await space.text('text/rich').saveVersion('signed')
}

async function valuesOf(node: SkeinNode, space: string): Promise<Map<string, string>> {
  const values = new Map<string, string>()
  for await (const line of exportLines(node, { spaces: [space] })) {
    const { key, type, value, items } = JSON.parse(line) as {
      key: string
      type: string
      value: unknown
      items: unknown
    }
    values.set(key, (values.get(key) ?? type) + JSON.stringify(value ?? items))
  }
  return values
}

const differing = (a: Map<string, string>, b: Map<string, string>): string[] =>
  [...new Set([...a.keys(), ...b.keys()])].filter((key) => a.get(key) !== b.get(key))

test('[R66] an export of all types under all rules differs from its import only as the command reports', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { node, server } = it
  await fill(node)
  const before = await valuesOf(node, 'shop')
  expect(new Set(rules.map(({ rule }) => rule))).toEqual(new Set(ruleKinds.map(({ name }) => name)))
  expect(
    types.filter(({ name }) =>
      before.get(name === 'log' ? 'audit' : name === 'record' ? 'stay/1' : name)?.startsWith(name),
    ),
  ).toHaveLength(11)
  const { out: input } = await skein(['export', '--node', server.url, '--space', 'shop'])
  const run = async (...flags: string[]) =>
    (await skein(['import', '--node', server.url, ...flags], { input })).err.trimEnd().split('\n')
  const leftOut = 'not imported: 1 entry of type budget, 1 entry of type claim'

  await withRules(node, 'copy')
  expect(await run('--space', 'copy')).toEqual([
    leftOut,
    expect.stringMatching(/^empty texts were not created.*1 entry, first text\/rich /),
  ])
  expect(differing(before, await valuesOf(node, 'copy'))).toEqual(['budget', 'claim', 'text/rich'])

  expect(await run('--skip')).toEqual([leftOut])
  expect(await run('--replace')).toEqual([
    leftOut,
    expect.stringMatching(/^existing texts and docs were not replaced.*134 entries, first doc /),
  ])
  expect(differing(before, await valuesOf(node, 'shop'))).toEqual([])
  for (const key of ['text', 'text/rich']) expect(node.space('shop').text(key).versions()).toHaveLength(1)
  expect(await Array.fromAsync(node.conflicts.list())).toEqual([])
})

const line = (key: string, value: unknown, type = 'record'): string => JSON.stringify({ space: 's', key, type, value })

test('[R66] a line of another type does not replace a text either, but a text replaces a record', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  space.text('a').append('precious')
  space.record('b').set({ n: 1 })
  const report = await importLines(node, [line('a', { n: 1 }), line('b', 'new', 'text')], { replace: true })
  expect(report).toMatchObject({ entries: 1, warnings: [{ entries: 1, first: { line: 1, key: 'a' } }] })
  expect([space.text('a').get().value, space.text('b').get().value]).toEqual(['precious', 'new'])
})

test('[R66] a log of several transactions waits for its parents as a whole, and keeps its order', async () => {
  await using node = await openNode({ memory: true })
  const space = await withRules(node, 's')
  const items = Array.from({ length: 7_000 }, (_, at) => (at === 3_500 ? { at, user: 1 } : { at }))
  await expect(importLines(node, [line('audit', items, 'log')])).rejects.toThrow('or only in part')
  await importLines(node, [line('audit', items, 'log'), line('user/1', { email: 'a' })], { replace: true })
  expect(space.log('audit').get().value).toEqual(items)
})

test('[R66] an import whose input fails leaves no half of a doc', async () => {
  await using node = await openNode({ memory: true })
  const fields = Object.fromEntries(Array.from({ length: 30 }, (_, at) => [`field${at}`, at]))
  function* lines(): Generator<string> {
    for (let at = 0; at < 495; at++) yield line(`a/${at}`, at, 'register')
    yield line('plan', fields, 'doc')
    throw new Error('the pipe broke')
  }
  await expect(importLines(node, lines())).rejects.toThrow('the pipe broke')
  expect([node.space('s').has('a/494'), node.space('s').has('plan')]).toEqual([true, false])
})

test('[R66] the entries that a rule rejects in any order are named, and all others are written', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = await withRules(it.node, 's')
  const user = (id: number, email: string): string => line(`user/${id}`, { email })
  const lines = [line('order/1', { user: 1 }), line('order/2', { user: 2 }), user(1, 'a'), user(2, 'a'), user(3, 'c')]
  const { code, out, err } = await skein(['import', '--node', it.server.url], { input: lines.join('\n') })
  expect([code, out]).toEqual([1, '3 entries written\n'])
  expect(err).toMatch(/^not imported: order\/2 on line 2: .*buyer.*\nnot imported: user\/2 on line 4: .*unique/)
  await expect(importLines(it.node, lines)).rejects.toMatchObject({
    code: 'constraint_violation',
    details: { keys: ['order/2', 'user/2'] },
  })

  // Two records that swap a unique value need one transaction.
  const between = Array.from({ length: 600 }, (_, at) => line(`other/${at}`, at, 'register'))
  await importLines(it.node, [user(1, 'c'), ...between, user(3, 'a')], { replace: true })
  expect(space.record('user/3').get().value).toEqual({ email: 'a' })
})
