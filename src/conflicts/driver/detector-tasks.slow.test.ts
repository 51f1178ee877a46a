/** Detectors, and the evidence that resolvers receive, on real nodes. */
import { expect, test } from 'vitest'
import {
  allConflicts,
  eventually,
  examined,
  nodePair,
  soloNode,
} from '../../../test/support/node/conflicts/meaning.test-kit.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { defineSpace } from '../../open/define-space.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { DetectorResponse, DetectorBody, ResolverResponse, ResolverBody } from './endpoints.ts'
import { maxGroupTasks } from './detector-tasks.ts'

const deploy = 'Deploy on Friday.'
const freeze = 'Freeze all deploys this week.'
const rule = { rule: 'meaning', detector: 'judge' } as const

/** A detector that reports a contradiction if one side mentions Friday and the other a freeze. */
function recordingDetector(): {
  readonly asked: DetectorBody[]
  readonly judge: (body: DetectorBody) => DetectorResponse
} {
  const asked: DetectorBody[] = []
  const judge = (body: DetectorBody): DetectorResponse => {
    asked.push(body)
    const has = (word: string): boolean => body.sides.some(({ text }) => text.includes(word))
    return { score: has('Friday') && has('Freeze') ? 0.9993 : 0.1, model: 'tiny-1', reason: 'Friday is in this week' }
  }
  return { asked, judge }
}

const textsOf = ({ sides }: DetectorBody): string[] => sides.map(({ text }) => text).sort()
const sortedTexts = (asked: readonly DetectorBody[]): string[][] =>
  asked.map(textsOf).sort((a, b) => a.join().localeCompare(b.join()))
const never = (): Promise<never> => new Promise(() => undefined)

/** Appends two contradictory items to a log, as two agents. */
function contradict(node: SkeinNode, key: string = 'plan'): void {
  node.space('s').as({ agent: 'ada' }).log(key).append(deploy)
  node.space('s').as({ agent: 'bob' }).log(key).append(freeze)
}

async function detectorTasks(node: SkeinNode): Promise<number> {
  return (await node.space('s').tasks.list({ name: 'skein:detector:judge', limit: 1000 })).tasks.length
}

test('[M41] concurrent writes are evaluated once, in full, and both nodes get the verdict', async () => {
  const { asked, judge } = recordingDetector()
  const { nodes, partition, heal } = await nodePair({
    rules: [{ ...rule, prefix: 'plan' }],
    disable: ['field'],
    conflicts: { detectors: { judge } },
  })
  const long = [deploy, freeze].map((text) => text.padEnd(20_000, ' etc.'))
  partition()
  for (const [at, node] of nodes.entries()) {
    node
      .space('s')
      .register('plan')
      .set(long[at] as string)
    node
      .space('s')
      .record('plan-lunch')
      .set({ food: ['Pizza.', 'Pasta.'][at] as string })
    node.space('s').register('plan-number').set(at)
    node
      .space('s')
      .register('other')
      .set(long[at] as string)
  }
  await heal()
  await examined(...nodes)
  expect(sortedTexts(asked)).toEqual([long, ['food: Pasta.', 'food: Pizza.']])
  for (const node of nodes) {
    await expect
      .poll(() => allConflicts(node), eventually)
      .toMatchObject([
        {
          rule: 'meaning',
          keys: ['plan'],
          state: 'open',
          hold: false,
          sides: long.map(() => ({
            canPick: true,
            values: [{ omittedBytes: expect.toSatisfy((size) => size > 20_000) as number }],
          })),
          verdicts: [{ agent: 'detector:judge', model: 'tiny-1', score: 0.9993, reason: 'Friday is in this week' }],
        },
      ])
  }
  expect(await nodes[0].conflicts.resolveAll({ choice: { kind: 'pick', side: 'ada' } })).toMatchObject({ resolved: 1 })
  expect(nodes[0].space('s').register('plan').get()).toMatchObject({ value: long[0], concurrent: [] })
})

test('[M41] edits of one passage are evaluated as each writer left it, even if they do not overlap', async () => {
  const { asked, judge } = recordingDetector()
  const { nodes, partition, heal } = await nodePair({ rules: [rule], conflicts: { detectors: { judge } } })
  const [ada, bob] = [nodes[0].space('s').text('report'), nodes[1].space('s').text('report')]
  ada.insert(0, 'Intro. We deploy on Monday. Outro.\nThe price is ten dollars.\nThe sky is blue.\nThe end.')
  await expect.poll(() => bob.get().value, eventually).not.toBe('')
  partition()
  ada.replace('We deploy on Monday.', deploy)
  bob.replace('We deploy on Monday.', freeze)
  ada.replace('ten', 'ninety-nine')
  bob.replace('dollars', 'cents')
  ada.replace('blue', 'grey')
  bob.replace('The end', 'Fin')
  await heal()
  await examined(...nodes)
  expect(sortedTexts(asked)).toEqual([
    [`Intro. ${deploy} Outro.`, `Intro. ${freeze} Outro.`],
    ['The price is ninety-nine dollars.', 'The price is ten cents.'],
  ])
  expect(asked.map(({ merged }) => merged)).toContain('The price is ninety-nine cents.')
  await expect.poll(() => allConflicts(nodes[0]), eventually).toMatchObject([{ keys: ['report'], sides: [{}, {}] }])
})

test(
  '[M41] both sides of a partition evaluate the same pair, and produce one conflict',
  { tags: 'nightly' },
  async () => {
    const { promise: partitioned, resolve: release } = Promise.withResolvers<void>()
    const judge = async (): Promise<DetectorResponse> => (await partitioned, { score: 1 })
    const { nodes, partition, heal } = await nodePair({ rules: [rule], conflicts: { detectors: { judge } } })
    contradict(nodes[0])
    await expect.poll(() => nodes[1].space('s').log('plan').get().value, eventually).toHaveLength(2)
    partition()
    release()
    for (const node of nodes) await expect.poll(() => allConflicts(node), eventually).toHaveLength(1)
    await heal()
    for (const node of nodes) expect(await allConflicts(node)).toMatchObject([{ verdicts: [{ score: 1 }] }])
  },
)

test('[M41] another node evaluates a pair if the first dies during the call', { tags: 'nightly' }, async () => {
  let victim: number | undefined
  const detector = (at: number) => ({
    limits: { timeoutMs: 2_000 },
    detectors: { judge: () => ((victim ??= at) === at ? never() : { score: 1 }) },
  })
  const { nodes } = await nodePair({ rules: [rule], conflicts: detector(0) }, detector(1))
  contradict(nodes[0])
  await expect.poll(() => victim, eventually).toBeDefined()
  await nodes[victim as number]?.close()
  await expect.poll(() => allConflicts(nodes[1 - (victim as number)] as SkeinNode), eventually).toHaveLength(1)
})

test('[M41] a node that stops before examining a write evaluates it after the restart', async () => {
  await using folder = await temporaryDir()
  const location = { dir: folder.path('node') }
  const before = await soloNode({ rules: [rule], conflicts: { detectors: { judge: never } } }, location)
  contradict(before)
  await before.close()
  const after = await soloNode({ rules: [rule], conflicts: { detectors: { judge: () => ({ score: 1 }) } } }, location)
  await expect.poll(() => allConflicts(after), eventually).toHaveLength(1)
  await after.close()
})

test('[M41] writes that arrive in a snapshot are evaluated too', async () => {
  const listen = 'ws://127.0.0.1:0'
  const pruned = await soloNode({ rules: [rule] }, { memory: true, listen })
  contradict(pruned)
  await pruned.flush()
  await pruned.prune({ retentionMs: 0, retentionBytes: 0 })
  expect((await pruned.history(pruned.replica.open('s'), 'plan')).items).toEqual([])
  const setup = { rules: [rule], conflicts: { detectors: { judge: () => ({ score: 1 }) } } }
  const joining = await soloNode(setup, { memory: true, listen, join: pruned.status().addresses })
  await expect.poll(() => allConflicts(joining), eventually).toMatchObject([{ sides: [{}, {}] }])
})

test('[M42] a detector that hangs delays no write, and a hot key leaves a bounded backlog', async () => {
  let calls = 0
  const node = await soloNode({ rules: [rule], conflicts: { detectors: { judge: () => (calls++, never()) } } })
  const hammer = async (): Promise<void> => {
    for (let at = 0; at < 200; at++)
      await node
        .space('s')
        .as({ agent: `agent-${at % 10}` })
        .log('hot')
        .append(`item ${at}`).durable
  }
  await hammer()
  await expect.poll(() => calls, eventually).toBeGreaterThan(0)
  await hammer()
  // A task for another key proves that the hot key has been skipped since.
  const before = await detectorTasks(node)
  contradict(node, 'cold')
  await expect.poll(() => detectorTasks(node), eventually).toBe(before + 1)
  expect(before).toBeLessThanOrEqual(maxGroupTasks)
})

test('[M42] a detector that flags everything holds no entry, and triggers no policy that does not name its rule', async () => {
  const policies = [
    { name: 'named', resolution: 'keep-both', rules: ['control'] },
    { name: 'catch-all', resolution: 'keep-first', rules: ['field'] },
  ] as const
  const rules = [
    { ...rule, prefix: 'plan' },
    { ...rule, name: 'control', prefix: 'control' },
  ]
  const { nodes, partition, heal } = await nodePair({
    rules,
    disable: ['field'],
    policies,
    conflicts: { detectors: { judge: () => ({ score: 1 }) } },
  })
  partition()
  for (const node of nodes) node.space('s').register('plan').set(node.settings.agent)
  await heal()
  const [node] = nodes
  await expect.poll(() => allConflicts(node), eventually).toHaveLength(1)
  const { value } = node.space('s').register('plan').get()
  contradict(node, 'control')
  const stages = async (): Promise<object> =>
    Object.fromEntries((await allConflicts(node)).map((each) => [each.rule, each.stage]))
  await expect.poll(stages, eventually).toEqual({ meaning: 'open', control: 'resolved' })
  expect(node.space('s').register('plan').get()).toMatchObject({ value, concurrent: [{}] })
  expect(node.space('s').register('plan').set('later').changed).toBe(true)
  expect(() => defineSpace({ rules: [{ ...rule, hold: true }] })).toThrow('must not block writes')
})

test.each([
  ['throws', () => Promise.reject(new Error('down'))],
  ['returns nothing', () => undefined],
  ['returns a score out of range', () => ({ score: 7 })],
  ['returns NaN', () => ({ score: Number.NaN })],
])('[M42] a detector that %s raises nothing, and the pair counts as unexamined', async (_, judge) => {
  const node = await soloNode({
    rules: [rule],
    conflicts: { limits: { attempts: 1 }, detectors: { judge: judge as never } },
  })
  contradict(node)
  await examined(node)
  expect(await node.conflicts.stats()).toMatchObject([{ open: 0, unexamined: 1, notEvaluated: [] }])
})

test('a node without the detector lists the rule as not evaluated', async () => {
  const node = await soloNode({ rules: [rule] })
  contradict(node)
  expect(await node.conflicts.stats()).toMatchObject([{ notEvaluated: ['meaning'] }])
})

test('[M44] a resolver gets long values and the passage of a text, and a listing does not', async () => {
  const asked = new Map<string | undefined, ResolverBody>()
  const model = (body: ResolverBody): ResolverResponse => {
    asked.set(body.conflict.keys[0], body)
    return { choice: { kind: 'dismiss' }, confidence: 0.1, reason: 'looked' }
  }
  const { nodes, partition, heal } = await nodePair({
    rules: [{ rule: 'field', prefix: 'plan' }, { rule: 'text' }],
    policies: [{ name: 'ask', resolution: 'accept', resolver: 'model', confidence: 0.9 }],
    conflicts: { resolvers: { model } },
  })
  const [ada, bob] = [nodes[0].space('s'), nodes[1].space('s')]
  const sentence = 'We deploy the payment service on Monday, after the review.'
  ada.text('report').insert(0, `Title\nIntro. ${sentence} Outro.\nAppendix`)
  await expect.poll(() => bob.text('report').get().value, eventually).not.toBe('')
  partition()
  ada.text('report').replace(sentence, deploy)
  bob.text('report').replace(sentence, freeze)
  const values = ['A'.repeat(20_000), 'B'.repeat(5_000)] as const
  ada.register('plan').set(values[0])
  bob.register('plan').set(values[1])
  await heal()
  const valuesAsked = (): unknown[] | undefined =>
    asked.get('plan')?.conflict.sides.map((side) => side.values[0]?.value)
  await expect.poll(() => valuesAsked()?.toSorted(), eventually).toEqual(values)
  await expect.poll(() => asked.get('report')?.passages[0]?.sides.length, eventually).toBe(2)
  const [passage] = asked.get('report')?.passages ?? []
  expect(passage?.merged).toBe(ada.text('report').get().value.split('\n')[1])
  expect(passage?.sides.toSorted((a, b) => a.agent.localeCompare(b.agent))).toMatchObject([
    { agent: 'ada', text: `Intro. ${deploy} Outro.`, inserted: deploy, deleted: sentence },
    { agent: 'bob', text: `Intro. ${freeze} Outro.`, inserted: freeze, deleted: sentence },
  ])
  expect(JSON.stringify(await allConflicts(nodes[0]))).not.toContain('AAAA')
})
