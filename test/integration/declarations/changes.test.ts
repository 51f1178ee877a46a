/**
 * Walks all that can be declared. Each setting is declared with everything else, and then edited, changed, left out, undercut
 * by the old release and rolled back. After each step, the change is in force or its caller was told, and nothing else has
 * changed.
 *
 * A change is in force if its space stores and does the same as one that has had the new value from the start.
 */
import { writeFile } from 'node:fs/promises'
import { isDeepStrictEqual } from 'node:util'
import { afterAll, expect, test, vi } from 'vitest'
import type { z } from 'zod'
import { toErrorReport } from '../../../packages/cli/command.ts'
import { Client } from '../../../packages/cli/http-client.ts'
import { connect } from '../../../packages/client/index.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { createWorker } from '../../../packages/worker/index.ts'
import { checkRate } from '../../../packages/worker/task-definition.ts'
import { printed } from '../../../src/base/async/warn-once.ts'
import { keyOfTask } from '../../../src/base/reserved-keys.ts'
import { fieldNames } from '../../../src/base/schema.ts'
import { commonRuleSettings } from '../../../src/conflicts/rule-set.ts'
import { ruleKinds } from '../../../src/conflicts/rules/all-rules.ts'
import { budget } from '../../../src/crdt/types/budget/budget.ts'
import { defineSpace, SkeinError, type SkeinNode } from '../../../src/index.ts'
import { every } from '../../../src/tasks/schedule.ts'
import { runCommand } from '../../support/cli/run-command.ts'
import { operations } from '../../support/daemon-routes.ts'
import { firstSeed, isFullSize, sized } from '../../support/random-runs.ts'
import { serveNode, temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { cases, data, everything, type Declared } from './cases.test-kit.ts'

const warnings: string[] = []
vi.spyOn(process, 'emitWarning').mockImplementation((message) => void warnings.push(message as string))
// The walks often wait for the timers of refills and schedules. More of them at once would time out on a busy machine.
vi.setConfig({ maxConcurrency: 5 })

const fleet = await cluster(2)
const [node, peer] = fleet.nodes as [SkeinNode, SkeinNode]
const served = await serveNode(node)
const folder = await temporaryDir()
const http = new Client({ node: served.server.url, token: undefined, agent: 'operator' })
afterAll(async () => {
  for (const resource of [served, fleet, folder]) await resource[Symbol.asyncDispose]()
})

const synced = (spaces: readonly string[]): Promise<unknown> => node.synced({ spaces, timeoutMs: 60_000 })

// The settings, from the product's own lists

interface JsonShape {
  readonly properties?: Readonly<Record<string, JsonShape>>
  readonly items?: JsonShape
}

const namesIn = (shape: JsonShape | undefined): string[] => Object.keys((shape?.items ?? shape)?.properties ?? {})
const parametersOf = (name: string): JsonShape => operations.find((each) => each.name === name)?.parameters as JsonShape

/** Returns the options that a function lists when it rejects an unknown one. */
function optionsOf(call: (options: never) => unknown): string[] {
  try {
    call({ '?': 1 } as never)
  } catch (error) {
    return /use ([\w, ]+)/.exec((error as Error).message)?.[1]?.split(', ') ?? []
  }
  throw new Error('an unknown option was accepted')
}

test('every setting has a case', () => {
  const declare = parametersOf('declare')
  const under = (part: string, names: readonly string[]): string[] => names.map((name) => `${part}.${name}`)
  // These say how to declare, and `schema` is short for `schemas`.
  const isSetting = (name: string): boolean => !/(^|\.)(space|agent|version|dryRun)$|^schema$/.test(name)
  const settings = [
    ...optionsOf(defineSpace),
    ...namesIn(declare),
    ...under('rules', fieldNames(commonRuleSettings)),
    ...ruleKinds.flatMap(({ name, settings: own }) => under(`rules.${name}`, fieldNames(own))),
    ...['due', 'policies'].flatMap((part) => under(part, namesIn(declare.properties?.[part]))),
    ...under('indexes', namesIn(parametersOf('createIndex'))),
    ...under('refill', budget.operations['refill']?.parameters ?? []),
    ...under(
      'rate',
      optionsOf((rate) => checkRate('mail', rate)),
    ),
    ...under('schedule', namesIn(every as JsonShape)),
  ]
  expect(Object.keys(cases).sort()).toEqual([...new Set(settings.filter(isSetting))].sort())
})

// Declaring

const ways = ['embedded', 'client', 'HTTP', 'command'] as const
type Way = (typeof ways)[number]
const isProgram = (way: Way): boolean => way === 'embedded' || way === 'client'

let mails = 0
/** By space: the attempts that have started under its rate limit. */
const started = new Map<string, number>()

/** Tasks are named after their space, so that a warning about one shows which walk it belongs to. */
const scheduleOf = (space: string): string => `report-${space}/every/sales`

/** Starts a program that declares these parts, on the other node or as a client. */
async function runProgram(name: string, { refill, rate, schedule, ...parts }: Declared, version: number, way: Way) {
  await using client = way === 'client' ? await connect({ node: served.server.url }) : undefined
  const definition = Object.keys(parts).length === 0 ? undefined : defineSpace({ ...parts, version })
  const space = (client?.space(name, definition) ?? peer.space(name, definition)) as ReturnType<SkeinNode['space']>
  await space.counter('starts').incr()
  if (refill !== undefined) await space.budget('spend').refill(refill as never)
  const worker = createWorker(space)
  // A worker stores its limit before its first task.
  if (rate !== undefined)
    await worker.task(`mail-${name}`, {
      key: String,
      version,
      rate: rate as never,
      run: () => void started.set(name, (started.get(name) ?? 0) + 1),
    })(++mails)
  if (schedule === undefined) return
  const { cron, ...options } = schedule as { readonly cron: string }
  await worker.every(cron, options, worker.task(`report-${name}`, { version, run: (topic: string) => topic }), 'sales')
}

async function skein(...words: readonly unknown[]): Promise<void> {
  const result = await runCommand(words.flat().map(String), { client: () => http })
  if (result?.ok === false) throw new SkeinError('aborted', 'the command has failed')
}

/** Declares one part as an operator does. The command for a schedule has no version, so it can only be refused. */
async function operate(space: string, part: string, value: never, version: number, way: Way): Promise<unknown> {
  const { amount, every: times, timeZone, cron, missed } = value
  const isCommand = way === 'command'
  const flag = (option: string, given: unknown): unknown[] => (given === undefined ? [] : [`--${option}`, given])
  if (part === 'refill' && isCommand)
    return skein('budget', 'refill', space, 'spend', amount, flag('every', times), flag('zone', timeZone))
  if (part === 'refill')
    return http.call('op', { space, key: 'spend', operation: { type: 'budget', op: 'refill', ...(value as object) } })
  if (part === 'rate')
    return skein(
      'set',
      space,
      `rate/mail-${space}`,
      Object.entries(value).map((pair) => pair.join('=')),
    )
  if (part === 'schedule' && isCommand && version === 1)
    return skein(
      'tasks',
      'add',
      space,
      scheduleOf(space),
      'sales',
      flag('every', cron),
      flag('zone', timeZone),
      flag('missed', missed),
    )
  if (part === 'schedule')
    return http.call('addTask', { space, task: scheduleOf(space), input: 'sales', every: value, version })
  if (part === 'indexes') {
    const [{ prefix, fields }] = value as [{ prefix: string; fields: string[] }]
    return isCommand
      ? skein('indexes', 'create', space, fields, '--prefix', prefix)
      : http.call('createIndex', { space, prefix, fields })
  }
  const asJson = (schemas: Record<string, z.ZodType>): object =>
    Object.fromEntries(defineSpace({ schemas }).jsonSchemas?.all.map(({ prefix, types }) => [prefix, types]) ?? [])
  const body = { [part]: part === 'schemas' ? asJson(value) : value }
  if (!isCommand) return http.call('declare', { space, ...body, version })
  await writeFile(folder.path(space), JSON.stringify(part === 'rules' ? value : body))
  return skein('spaces', 'rules', space, folder.path(space), '--version', version, '--yes')
}

/** Resolves to whether the caller was told that its declaration is not in force. */
async function declare(name: string, declared: Declared, version: number, way: Way): Promise<boolean> {
  printed.clear()
  const earlier = warnings.length
  try {
    if (isProgram(way)) await runProgram(name, declared, version, way)
    else for (const [part, value] of Object.entries(declared)) await operate(name, part, value as never, version, way)
    return warnings.slice(earlier).some((message) => message.includes(name))
  } catch (error) {
    const code = error instanceof SkeinError ? error.code : toErrorReport(error)?.code
    if (code !== 'rules_superseded' && code !== 'idempotency_conflict') throw error
    return true
  } finally {
    await synced([name])
  }
}

// Observing

type State = Readonly<Record<string, unknown>>

async function stored(name: string): Promise<State> {
  const space = node.space(name)
  const { version: _, ...parts } = node.conflicts.rules(name)
  const { limit, perMs } = space.record(`rate/mail-${name}`).get().value ?? {}
  const { schedule } = space.record(keyOfTask(scheduleOf(name))).get().value ?? {}
  const [{ cron, timeZone, missed } = {}] = (schedule ?? []) as readonly Declared[]
  return {
    ...parts,
    ...Object.fromEntries((await space.indexes()).map((index) => [index.name, 'an index'])),
    schemas: (await http.call('schemas', { space: name })).schemas,
    refill: space.budget('spend').get().value.refill,
    rate: { limit, perMs },
    schedule: { cron, timeZone, missed },
  }
}

let refunds = 0

/** Returns what has become of the existing entries. */
async function conflictsIn(name: string): Promise<State> {
  // A listing is refused if the index of a new rule takes long.
  const list = () => Array.fromAsync(node.conflicts.list({ space: name }))
  const conflicts = (await vi.waitFor(list, { timeout: 60_000 }))
    .filter(({ keys }) => !keys[0]?.startsWith('refund/'))
    .map(({ keys, reasons, severity, hold, needsPerson, policy, loser, dueAt, raisedAt }) => {
      const rules = reasons.map(({ rule }) => rule)
      return JSON.stringify({
        keys: keys.toSorted(),
        rules,
        severity,
        hold,
        needsPerson,
        policy,
        loser,
        dueMs: dueAt - raisedAt,
      })
    })
  return { conflicts: conflicts.sort() }
}

/** Returns what some callers get. */
async function callsIn(name: string): Promise<State> {
  const space = node.space(name)
  const attempt = (call: () => unknown): Promise<unknown> =>
    Promise.try(call).then(
      () => 'accepted',
      (error: SkeinError) => error.code,
    )
  const refund = space.record(`refund/${++refunds}`)
  for (const receipt of ['a', 'b']) refund.set({ receipt })
  const [id] = refund.get().conflicts ?? []
  const dismiss = (conflict: string): unknown => {
    const { revision = '' } = node.conflicts.get(conflict, { space: name }) ?? {}
    const choice = { kind: 'dismiss' } as const
    return node.conflicts.resolve(conflict, { space: name, revision, choice, agent: 'bob', reason: 'fine' })
  }
  return {
    'bob dismisses a second refund': id === undefined ? 'no conflict' : await attempt(() => dismiss(id)),
    'a card without an owner': await attempt(() => [
      space.record('card/2').set({ title: 'x' }),
      space.delete('card/2'),
    ]),
    'the budget has': space.budget('spend').get().value.available,
    'the next run': (await space.tasks.get(scheduleOf(name)))?.summary,
  }
}

// The walk

/**
 * The gate takes one way of declaring for each setting. It also takes a short walk for the settings inside a part of a
 * definition: without limits and schedules beside them, and without the steps that concern only the part as a whole.
 */
const { refill: _refill, rate: _rate, schedule: _schedule, ...definitionOnly } = everything
const walks = Object.entries(cases).flatMap(([setting, each], at) => {
  const isShort = !isFullSize && setting !== each.part && each.part in definitionOnly
  return sized<readonly Way[]>([ways[(at + firstSeed) % ways.length] as Way], ways).map((way) => ({
    setting,
    way,
    isShort,
    ...each,
  }))
})

async function createSpaces(names: readonly string[], declared: readonly Declared[]): Promise<void> {
  for (const name of names) await node.space(name).counter('starts').incr()
  await synced(names)
  // Neither node can hear of the other's writes before this loop has ended.
  for (const name of names)
    for (const [side, records] of data.entries())
      for (const [key, fields] of Object.entries(records))
        fleet.nodes[side]
          ?.space(name)
          .record(key)
          .set(fields as never)
  await synced(names)
  await Promise.all(names.map((name, at) => runProgram(name, declared[at] as Declared, 1, 'embedded')))
  await synced(names)
  for (const name of declared[0]?.['refill'] === undefined ? [] : names) {
    const space = node.space(name)
    const isRunning = async (): Promise<boolean> =>
      space.budget('spend').get().value.available > 0 &&
      /next at/.test((await space.tasks.get(scheduleOf(name)))?.summary ?? '')
    await vi.waitUntil(isRunning, { timeout: 120_000 })
  }
}

test.concurrent.for(walks)(
  '[M150] $setting, changed by way of $way',
  async ({ setting, way, isShort, part, first, second, isStoredOnly }, { expect }) => {
    const name = `${way}-${setting}-walk`.replaceAll('.', '-')
    const base: Declared = isShort ? definitionOnly : everything
    const releases = [first, second].map((value) => ({ ...base, [part]: value })) as [Declared, Declared]
    const observe = async (space: string): Promise<State> => ({
      ...(await stored(space)),
      ...(await conflictsIn(space)),
      ...(!isShort && (await callsIn(space))),
    })
    await createSpaces([name, `${name}-second`], releases)
    const [withFirst, withSecond] = [await observe(name), await observe(`${name}-second`)]
    const differing = Object.keys({ ...withFirst, ...withSecond }).filter(
      (key) => !isDeepStrictEqual(withFirst[key], withSecond[key]),
    )
    const storedKeys = Object.keys({ ...(await stored(name)), ...(await stored(`${name}-second`)) })
    expect(differing, 'the two values must be stored differently').not.toEqual([])
    expect(
      differing.some((key) => !storedKeys.includes(key)),
      'the data must show their difference',
    ).toBe(isStoredOnly !== true)

    await node.deleteSpace(`${name}-second`)

    let state = withFirst
    /** `outcome` is undefined for a step that must change nothing. An index stays until it is dropped. */
    async function step(
      label: string,
      declared: Declared,
      version: number,
      by: Way,
      outcome?: State,
      mayBeRefused = false,
    ) {
      const wasTold = await declare(name, declared, version, by)
      expect(wasTold && !mayBeRefused, `${label}: must not be refused`).toBe(false)
      if (!wasTold) state = { ...state, ...outcome }
      await expect.poll(() => observe(name), { message: label, interval: 200, timeout: 60_000 }).toEqual(state)
    }

    const program = isProgram(way) ? way : 'client'
    await step('edited without a new version', { [part]: second }, 1, way, withSecond, true)
    await step('changed', { [part]: second }, 2, way, withSecond)
    if (!isShort) {
      const { [part]: _, ...others } = base
      await step('left out by another program', others, 3, program)
      if (part === 'refill')
        await step('left out beside the amount', { refill: { amount: (second as Declared)['amount'] } }, 3, way)
      // An operator's rate limit overrides the code, which has not changed.
      const isOverridden = part === 'rate' && !isProgram(way)
      await step('the first release restarts', releases[0], 1, program, isOverridden ? undefined : withFirst, true)
    }
    const earlier = started.get(name) ?? 0
    await step('rolled back', { [part]: first }, 4, way, withFirst)
    if (part === 'rate') {
      const { limit } = first as { readonly limit: number }
      const total = await countStarts(name, limit)
      // What another node has started under the higher limit need not count against the lower one.
      expect(total).toBeGreaterThanOrEqual(limit)
      expect(total - earlier).toBeLessThanOrEqual(limit)
    }
    await node.deleteSpace(name)
  },
)

/** Starts attempts until the rate limit refuses, and returns how many there were in the whole walk. */
async function countStarts(name: string, limit: number): Promise<number> {
  const { tasks } = node.space(name)
  for (let count = started.get(name) ?? 0; count <= 2 * limit; count++) {
    const id = `mail-${name}/${++mails}`
    await tasks.add(id, { input: null })
    if ((await tasks.next([`mail-${name}`], { id, waitMs: count < limit ? 20_000 : 0 })) === undefined) return count
  }
  return Infinity
}
