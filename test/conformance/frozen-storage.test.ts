/** Every version must read the data directories and backups in `frozen`. The tests set the clock, so they never age. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { binaryString } from '../../src/base/encoding/bytes.ts'
import { systemTypes } from '../../src/base/reserved-keys.ts'
import { TokenBudget } from '../../src/conflicts/driver/token-budget.ts'
import { ruleKinds } from '../../src/conflicts/rules/all-rules.ts'
import { types } from '../../src/crdt/types/all-types.ts'
import { restore } from '../../src/index.ts'
import { decodeRedoRecord, type RedoItem } from '../../src/replica/rows/redo-buffer.ts'
import { localRowKinds, table } from '../../src/replica/rows/row-keys.ts'
import { openLevelStore } from '../../src/store/level.ts'
import { allRows } from '../../src/store/store-interface.ts'
import type { Body } from '../e2e/upgrade/api.ts'
import { MapRows, cellsOf, faults, openReplica } from '../support/replica/rows.test-kit.ts'
import { temporaryDir } from '../support/service/http/server.test-kit.ts'
import { openFixtureNode, readData, readEntries, readNode, setClock } from './frozen-answers.ts'
import { frozenReleases, readFixture, unpackDirectory, type Fixture } from './frozen-files.ts'

const yearMs = 365 * 86_400_000
const sources = ['directory', 'backup'] as const
type Source = (typeof sources)[number]

/** Returns the path of a data directory in `home`. */
async function unpack({ files, backup }: Fixture, source: Source, home: string): Promise<string> {
  const dir = join(home, 'data')
  if (source === 'directory') unpackDirectory(files, dir)
  else {
    writeFileSync(join(home, 'backup'), backup, 'base64')
    await restore(join(home, 'backup'), dir)
  }
  return dir
}

async function readStore(dir: string): Promise<{ readonly rows: MapRows; readonly tail: readonly RedoItem[] }> {
  await using store = await openLevelStore({ dir })
  const rows = new MapRows()
  for await (const page of store.range(allRows)) for (const [key, value] of page) rows.put(key, value)
  return { rows, tail: store.takeRecords().flatMap((record) => [...decodeRedoRecord(record)]) }
}

/** Version 0.7 answered with `safe` and `decides`, and gave the latter even for a question that did not declare it. */
function currentRules({ answers }: Fixture): Body {
  const set = answers.data['rules'] as { readonly rules: readonly Body[] }
  const rules = set.rules.map(({ safe, decides, ...rule }) => ({
    ...rule,
    ...(safe !== undefined && { hold: safe === 'hold' }),
    ...(decides !== undefined && rule['rule'] !== 'question' && { needsPerson: decides === 'person' }),
  }))
  return { ...set, rules }
}

/** Returns the entries in a result of `readData`, by space. */
function entriesIn(data: Body): Readonly<Record<string, Body>> {
  const spaces = Object.entries(data['spaces'] as Record<string, { entries: Body }>)
  return Object.fromEntries(spaces.map(([name, { entries }]) => [name, entries]))
}

describe.each(frozenReleases())('the fixture of %s', (release) => {
  const fixture = readFixture(release)

  test.each(sources)('[B6] its %s reads as it did then, and stays consistent', async (source) => {
    using _clock = setClock(fixture.readAtMs)
    await using folder = await temporaryDir()
    const dir = await unpack(fixture, source, folder.dir)
    {
      await using served = await openFixtureNode({ dir })
      const { node, call } = served
      const data = await readData(served)
      expect(data).toMatchObject({ ...fixture.answers.data, rules: currentRules(fixture) })
      // Responses may gain fields, but no deleted entry or field may return.
      expect(entriesIn(data)).toEqual(entriesIn(fixture.answers.data))
      if (source === 'directory')
        expect(await readNode(served, dir, fixture.secrets)).toMatchObject(fixture.answers.node)
      // These do not rely on what the writing release has read.
      expect(await readEntries(call, 'tail')).toEqual({
        local: { type: 'register', value: 'only in the redo log' },
        once: { type: 'counter', value: 1 },
        remote: { type: 'register', value: 'only in the redo log' },
      })
      expect(await readEntries(call, 'merging')).toEqual({
        staged: { type: 'register', value: 'from the snapshot' },
        taken: { type: 'register', value: 'overwritten during the merge' },
      })
      expect(await readEntries(call, 'fetching')).toEqual({})
      expect((await node.scrub()).corruptions).toEqual([])
    }
    const { rows } = await readStore(dir)
    expect(openReplica(rows).spaces.flatMap((space) => faults(rows, space))).toEqual([])
    const host = { now: Date.now, get: (key: Uint8Array) => rows.get(key), keep: () => Promise.resolve() }
    await expect(new TokenBudget(host, 'model', 1000).reserve(601)).rejects.toThrow('400 of 1000')
  })

  test('[B6] twenty years later, its values expire, its logs are pruned, and the other entries remain', async () => {
    using _clock = setClock(fixture.readAtMs + 20 * yearMs)
    await using folder = await temporaryDir()
    await using served = await openFixtureNode({ dir: await unpack(fixture, 'backup', folder.dir) })
    const { node, call } = served
    await expect.poll(() => node.replica.open('features').entry('expiring').exists).toBe(false)
    await node.prune()
    expect(await node.space('saved').record('record').history()).toEqual([])
    expect(await node.space('crowded').register('last').history()).toEqual([])
    expect(await readEntries(call, 'saved')).toEqual(entriesIn(fixture.answers.data)['saved'])
  })
})

const redoKinds: Readonly<Record<RedoItem['kind'], string>> = { delta: 'redo delta', row: 'redo row' }

async function kindsIn(fixture: Fixture, source: Source): Promise<readonly string[]> {
  await using folder = await temporaryDir()
  const { rows, tail } = await readStore(await unpack(fixture, source, folder.dir))
  const keys = [...rows.rows.keys(), ...tail.flatMap((item) => (item.kind === 'row' ? binaryString(item.key) : []))]
  const hasRow = (id: number, name = ''): boolean => keys.some((key) => key.startsWith(String.fromCharCode(id) + name))
  const { rules } = fixture.answers.data['rules'] as { rules: readonly { rule: string }[] }
  return [
    ...Object.entries(table).flatMap(([name, id]) => (hasRow(id) ? `table ${name}` : [])),
    ...localRowKinds.flatMap((name) => (hasRow(table.local, name) ? `local row ${name}` : [])),
    ...openReplica(rows).spaces.flatMap((space) => cellsOf(rows, space).map(([, id]) => `type ${id}`)),
    ...rules.map(({ rule }) => `rule ${rule}`),
    ...tail.map(({ kind }) => redoKinds[kind]),
  ]
}

test.each<readonly [Source, readonly string[]]>([
  // No fixture is of a damaged node.
  ['directory', ['local row restored', 'local row damaged/']],
  // A backup has no redo log, and a restore without the identity key drops these rows.
  [
    'backup',
    [
      'table meta',
      'local row damaged/',
      'local row first-catch-up',
      'local row peers',
      'local row retired',
      ...Object.values(redoKinds),
    ],
  ],
])('[B6] every kind of record is in the %s of some fixture', { tags: 'nightly' }, async (source, absent) => {
  const registered = [
    ...Object.keys(table).map((name) => `table ${name}`),
    ...localRowKinds.map((name) => `local row ${name}`),
    ...[...types.map(({ id }) => id), ...Object.values(systemTypes)].map((id) => `type ${id}`),
    ...ruleKinds.map(({ name }) => `rule ${name}`),
    ...Object.values(redoKinds),
  ]
  const frozen = await Promise.all(frozenReleases().map((release) => kindsIn(readFixture(release), source)))
  expect(new Set(frozen.flat()), 'see "Upgrades" in docs/internals/testing.md').toEqual(
    new Set(registered.filter((kind) => !absent.includes(kind))),
  )
})
