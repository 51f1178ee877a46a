// @module-tag nightly
/** Kills a process with SIGKILL while it writes and builds an index, and compares the index rows with the entries. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { expect, onTestFinished, test } from 'vitest'
import { countWithPlan, expectedRows, listRecords, readPages } from '../../../test/support/node/queries.test-model.ts'
import { seeds } from '../../../test/support/random-runs.ts'
import { prng } from '../../base/prng.ts'
import type { Where } from '../../handles/where-filter.ts'
import { openNode } from '../../open/open.ts'

const records = 3_000

/** Writes without pause, and prints a line for each stored batch. It builds a second index again and again. */
const writer = `
  import { openNode } from '${new URL('../../open/open.ts', import.meta.url).href}'
  const [dir, round] = process.argv.slice(1)
  const node = await openNode({ dir, durability: 'os' })
  const space = node.space('shop')
  for (let step = 0; step < 100_000; step++) {
    for (let at = 0; at < 100; at++) {
      const key = 'r-' + ((step * 131 + at * 29) % ${records})
      if (at % 10 === 0) space.delete(key)
      else space.record(key).set({ status: 's' + ((step + at) % 3), n: Number(round) * step - at })
    }
    if (step % 8 === 0) void space.dropIndex({ fields: ['n'] })
    if (step % 8 === 1) void space.createIndex({ fields: ['n'] })
    console.log(step)
    await node.flush()
  }`

test(
  '[M70] after SIGKILL, an index lists exactly the stored records, without a rebuild',
  { timeout: 600_000 },
  async () => {
    const dir = await mkdtemp(join(tmpdir(), 'skein-index-crash-'))
    onTestFinished(() => rm(dir, { recursive: true, force: true }))
    {
      await using node = await openNode({ dir, durability: 'os' })
      await node.space('shop').createIndex({ fields: ['status', 'n'] })
      for (let at = 0; at < records; at++) node.space('shop').record(`r-${at}`).set({ status: 'new', n: at })
    }
    for (const round of seeds(2, 30)) {
      const killAt = 9 + prng(round).below(7)
      const child = spawn(process.execPath, ['--input-type=module', '-e', writer, dir, `${round + 1}`], {
        stdio: ['ignore', 'pipe', 'inherit'],
      })
      onTestFinished(() => void child.kill('SIGKILL'))
      const exited = once(child, 'exit')
      for await (const line of createInterface(child.stdout)) if (Number(line) === killAt) child.kill('SIGKILL')
      expect(await exited).toEqual([null, 'SIGKILL'])

      await using node = await openNode({ dir, durability: 'os' })
      const space = node.space('shop')
      // A rebuilt index would have a new number, and would hide a disagreement.
      const numbers = node.replica.find('shop')?.indexes.sorted.map(({ number }) => number)
      expect([node.store.opening.found, numbers?.includes(1)]).toEqual(['unclean', true])
      await space.createIndex({ fields: ['n'] })
      await expect
        .poll(() => space.indexes(), { timeout: 60_000 })
        .toMatchObject([{ state: 'ready' }, { state: 'ready' }])
      const listed = await listRecords(space)
      for (const orderBy of [['status', 'n'], ['n']]) {
        const query = { orderBy, limit: 1_000 }
        expect(await readPages(space, query)).toEqual({
          rows: expectedRows(listed, query),
          index: `(${orderBy.join()})`,
        })
      }
      // These counts come from the index rows alone, so they include any row whose record is gone.
      const everything: readonly Where[] = [{ status: { gte: '' } }, { n: { gte: -1e9 } }]
      for (const where of everything)
        expect(await countWithPlan(node, space, { where })).toMatchObject({
          count: listed.length,
          scanned: listed.length,
        })
    }
  },
)
