// @module-tag issue
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'

const run = promisify(execFile)

/** Allocates many medium-lived objects, so that V8 keeps growing the young generation. Prints its peak size in MB. */
const program = `
  import { getHeapSpaceStatistics } from 'node:v8'
  const { limitHeapGrowth } = await import(${JSON.stringify(new URL('v8-heap.ts', import.meta.url).href)})
  limitHeapGrowth()
  let most = 0
  let kept = []
  for (let turn = 0; turn < 150; turn++) {
    for (let at = 0; at < 30_000; at++) kept.push({ at, more: [at, turn] })
    if (kept.length > 200_000) kept = kept.slice(100_000)
    most = Math.max(most, getHeapSpaceStatistics().find((space) => space.space_name === 'new_space').space_size)
    await new Promise((resolve) => setImmediate(resolve))
  }
  console.log(Math.round(most / 1e6))
`

test('the young generation of V8 stays bounded under load', async () => {
  // While V8 marks the old generation, it lets the young one overflow, by more the longer its threads wait for a core.
  const { stdout } = await run(process.execPath, ['--no-incremental-marking', '--input-type=module', '-e', program])
  // Without the limit, it reaches 67 or 134 MB on a machine with ample memory.
  expect(Number(stdout)).toBeLessThan(40)
})

// The trace is not a stable interface, so this test runs on only one version of Node.js.
test.runIf(process.version.startsWith('v24.'))('under load, the old generation grows by 30 % at a time', async () => {
  const args = ['--trace-gc-verbose', '--input-type=module', '-e', program]
  const { stdout } = await run(process.execPath, args, { maxBuffer: 2 ** 26 })
  // V8 prints the factor that it chose after each full collection. Without the limit, that is up to 4.
  const factors = Array.from(stdout.matchAll(/\[HeapController\] factor ([\d.]+)/g), ([, factor]) => factor)
  expect(factors.at(-1)).toBe('1.3')
})

/** Makes many functions hot at once, so that the compiler always has a queue. Prints the peak of its memory in MB. */
const optimizations = `
  import { getHeapStatistics } from 'node:v8'
  const body = Array.from({ length: 40 }, (_, at) => 'sum += list.map((item) => item + ' + at + ').length').join(';')
  const functions = Array.from({ length: 150 }, (_, at) => new Function('list', 'let sum = ' + at + ';' + body))
  let peak = 0
  for (let turn = 0; turn < 700; turn++) {
    for (const each of functions) each([1])
    peak = Math.max(peak, getHeapStatistics().malloced_memory)
  }
  console.log(Math.round(peak / 1e6))
`

test('under load, finished compiler jobs are freed while others wait', async () => {
  const { stdout } = await run(process.execPath, ['--input-type=module', '-e', program + optimizations])
  // Without the flag, it reaches about 100 MB.
  expect(Number(stdout.trim().split('\n').at(-1))).toBeLessThan(60)
})

/** Fills the heap once, keeps every third object, and then stays busy. Prints the least that it has resident, in MB. */
const afterBurst = (compactionIntervalMs: number): string => `
  const { limitHeapGrowth } = await import(${JSON.stringify(new URL('v8-heap.ts', import.meta.url).href)})
  limitHeapGrowth(${compactionIntervalMs})
  let [burst, recent, least] = [[], [], Infinity]
  for (let turn = 0; turn < 900; turn++) {
    for (let at = 0; at < 10_000; at++) (turn < 100 ? burst : recent).push({ at, more: [at, turn] })
    if (turn === 100) burst = burst.filter((_, at) => at % 3 === 0)
    if (recent.length > 100_000) recent = recent.slice(50_000)
    if (turn > 500) least = Math.min(least, process.memoryUsage.rss())
    await new Promise((resolve) => setImmediate(resolve))
  }
  console.log(Math.round(least / 1e6), burst.length)
`

test.runIf(process.version.startsWith('v24.'))('ordinary collections follow one that compacts', async () => {
  const { stdout } = await run(process.execPath, ['--trace-gc', '--input-type=module', '-e', afterBurst(0)])
  const kinds = Array.from(stdout.matchAll(/Mark-Compact( \(reduce\))?/g), ([, reduces]) => (reduces ? 'c' : 'o'))
  expect(kinds.join('')).toMatch(/c+o+c+o/)
})

test('a process that stays busy returns the memory of a burst', async () => {
  const residentWith = async (compactionIntervalMs: number): Promise<number> => {
    const { stdout, stderr } = await run(process.execPath, [
      '--input-type=module',
      '-e',
      afterBurst(compactionIntervalMs),
    ])
    expect(stderr).not.toContain('flag')
    return Number.parseInt(stdout)
  }
  // About 135 MB against 250.
  expect(await residentWith(0)).toBeLessThan((await residentWith(Infinity)) - 40)
})

/**
 * Works, shrinks the young generation as a compaction does, and then makes one long call whose objects all survive.
 * Prints the size of the young generation in MB: before that call, after it, and after some more work.
 */
const longCall = `
  import { getHeapSpaceStatistics } from 'node:v8'
  const { limitHeapGrowth } = await import(${JSON.stringify(new URL('v8-heap.ts', import.meta.url).href)})
  limitHeapGrowth()
  const young = () => getHeapSpaceStatistics().find((space) => space.space_name === 'new_space').space_size / 1e6
  let recent = []
  async function workUntil(isDone) {
    for (let turn = 0; turn < 1_000 && !isDone(); turn++) {
      for (let at = 0; at < 3_000; at++) recent.push({ at, more: [at, turn] })
      if (recent.length > 200_000) recent = recent.slice(100_000)
      await new Promise((resolve) => setImmediate(resolve))
    }
  }
  await workUntil(() => young() > 16)
  await new Promise((resolve) => setTimeout(resolve, 10))
  recent = []
  gc({ type: 'major', execution: 'sync', flavor: 'last-resort' })
  const shrunk = young()
  for (let turn = 0; turn < 3; turn++) await new Promise((resolve) => setImmediate(resolve))
  Array.from({ length: 600_000 }, (_, at) => ({ at, more: [at] }))
  const afterCall = young()
  await workUntil(() => young() > 16)
  console.log(shrunk, afterCall, young())
`

test('after a compaction, the young generation regains its size, and a long call does not enlarge it', async () => {
  const flags = ['--no-incremental-marking', '--expose-gc', '--max-semi-space-size=64']
  const args = [...flags, '--input-type=module', '-e', longCall]
  const [shrunk, afterCall, afterWork] = (await run(process.execPath, args)).stdout.split(' ').map(Number)
  expect(shrunk).toBeLessThan(8)
  expect(afterCall).toBeLessThan(20)
  expect(afterWork).toBeGreaterThan(16)
  expect(afterWork).toBeLessThan(20)
})
