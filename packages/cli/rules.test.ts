/** `skein spaces rules` shows the whole change, and asks before one that ends or decides something. */
import { writeFile } from 'node:fs/promises'
import { expect, onTestFinished, test } from 'vitest'
import { z } from 'zod'
import { defineSpace, openNode, type SkeinNode } from '../../src/index.ts'
import { runCommand } from '../../test/support/cli/run-command.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import type { CommandResult } from './command.ts'
import { Client } from './http-client.ts'

const waitlist = { where: { status: 'held' }, loser: { status: 'waitlisted' } } as const
const cap = (max: number) =>
  ({ rule: 'bound', prefix: 'res/', by: ['team'], field: 'hours', max, hold: false, ...waitlist }) as const
const effect = { rule: 'effect', prefix: 'refund-', receipt: 'receipt' } as const
const policies = [{ name: 'first come', resolution: 'keep-first', rules: ['bound'] }] as const

interface Lab {
  readonly node: SkeinNode
  readonly rules: (file?: unknown, ...options: string[]) => Promise<CommandResult>
}

/** A team holds three bookings of 10 hours, under a cap of 40. */
async function openLab(): Promise<Lab> {
  const folder = await temporaryDir()
  const it = await serveNode(await openNode({ memory: true }))
  onTestFinished(async () => {
    await it[Symbol.asyncDispose]()
    await folder[Symbol.asyncDispose]()
  })
  const definition = defineSpace({ rules: [effect, cap(40)], approvers: ['ada'], policies, due: { high: 60_000 } })
  const lab = it.node.space('lab', definition)
  for (const at of [1, 2, 3]) lab.record(`res/${at}`).set({ team: 'nlp', hours: 10, status: 'held' })
  const client = new Client({ node: it.server.url, token: undefined, agent: 'eve' })
  return {
    node: it.node,
    async rules(file, ...options) {
      if (file !== undefined) await writeFile(folder.path('rules.json'), JSON.stringify(file))
      const words = ['spaces', 'rules', 'lab', ...(file === undefined ? [] : [folder.path('rules.json')]), ...options]
      return (await runCommand(words, { client: () => client })) as CommandResult
    },
  }
}

test('[M150] a list replaces only the rules, and raising a cap needs no confirmation', async () => {
  const { node, rules } = await openLab()
  expect((await rules([effect, cap(60)])).text).toBe('~ rules: bound (max: 40 -> 60)\n2 rules of version 2 in lab')
  expect(node.conflicts.rules('lab')).toMatchObject({ approvers: ['ada'], policies, due: { high: 60_000 } })
})

test('[M56] a change that makes a policy decide says so, and needs --yes', async () => {
  const { node, rules } = await openLab()
  const waitlisted = (): Promise<unknown> => node.space('lab').count({ where: { status: 'waitlisted' } })
  const refused = await rules([effect, cap(15)])
  expect(refused).toMatchObject({ ok: false })
  expect((refused.text as string).split('\n')).toEqual([
    '~ rules: bound (max: 40 -> 15)',
    'rule bound flags 3 entries',
    'policy first come decides 1 conflict, which can change 3 entries',
    '--yes would declare this as version 2',
  ])
  expect([node.conflicts.rules('lab').version, await waitlisted()]).toEqual([1, 0])
  await rules([effect, cap(15)], '--yes')
  await expect.poll(waitlisted).toBe(2)
})

test.each([
  [[cap(40)], '- rules: effect\n1 open conflict ends without a decision'],
  [[{ ...effect, prefix: 'refund-eu-' }, cap(40)], '(prefix: "refund-" -> "refund-eu-")\n1 open conflict ends'],
  [{ approvers: [] }, '- approvers: ada'],
  [{ policies: [] }, '- policies: first come'],
  [{ disable: ['text'] }, '+ disable: text'],
])('[M56] %j shows what ends, and needs --yes', async (file, text) => {
  const { node, rules } = await openLab()
  for (const receipt of ['re_1', 're_2']) node.space('lab').record('refund-9').set({ receipt })
  const expected = { text: expect.stringContaining(text) as unknown }
  expect(await rules(file, '--dry-run')).toMatchObject(expected)
  expect(await rules(file)).toMatchObject({ ...expected, ok: false })
  expect(node.conflicts.rules('lab').version).toBe(1)
  expect(await rules(file, '--yes')).toMatchObject({ ...expected, data: { version: 2 } })
})

test('the output of --json can be fed back: as it is, edited, and to roll back', async () => {
  const { rules } = await openLab()
  const { data: saved, note } = await rules()
  expect(note).toBe(
    'approvers: ada\npolicy first come: {"resolution":"keep-first","rules":["bound"]}\ndue: high after 1 min',
  )
  expect((await rules(saved)).text).toBe('nothing to change: lab has version 1')
  await rules({ ...(saved as object), approvers: ['ada', 'bob'], disable: ['text'], lastWriteWins: ['at'] }, '--yes')
  expect(await rules(saved, '--dry-run', '--version', '2')).toMatchObject({ ok: false })
  await rules(saved, '--yes')
  expect((await rules()).data).toEqual({ ...(saved as object), version: 3 })
})

test('[M56] a preview includes the schemas of a definition, and the order of policies', async () => {
  const { node } = await openLab()
  const dismiss = { name: 'never mind', resolution: 'dismiss', rules: ['bound'] } as const
  node.space('lab', defineSpace({ version: 2, policies: [...policies, dismiss] }))
  const schemas = { 'res/': z.object({ team: z.string(), hours: z.number().max(8), status: z.string() }) }
  const { changes, impact } = await node.conflicts.preview(
    'lab',
    defineSpace({ schemas, policies: [dismiss, ...policies] }),
  )
  expect(changes.map(({ change, name }) => `${change} ${name}`)).toEqual([
    'changed first come',
    'changed never mind',
    'added res/',
  ])
  expect(impact).toContainEqual({ rule: 'schema', flagged: 3, held: 0 })
})
