import { createHash } from 'node:crypto'
import { cpSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { openNode, type SkeinNode } from '../../index.ts'
import { backup, restore } from '../../open/backup.ts'

const megabyte = 1_000_000

function temporaryDir(): string {
  const dir = mkdtempSync(join(tmpdir(), 'skein-reclaim-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  return dir
}

/** The size of the database. That of the redo log never changes. */
function diskBytes(dir: string): number {
  const sizeOf = (name: string): number => statSync(join(dir, 'db', name), { throwIfNoEntry: false })?.size ?? 0
  return readdirSync(join(dir, 'db'), { recursive: true, encoding: 'utf8' }).reduce(
    (sum, name) => sum + sizeOf(name),
    0,
  )
}

/** Writes entries of 2 kB that do not compress. Each is stored twice, in its row and in the log. */
async function fill(node: SkeinNode, space: string, entries: number): Promise<void> {
  for (let at = 0; at < entries; at++) {
    const value = createHash('shake128', { outputLength: 2000 }).update(`${space} ${at}`).digest()
    node.space(space).register(`k${at}`).set(new Uint8Array(value))
  }
  await node.flush()
}

/** Opens a node with the small space `kept` and the large space `gone`. */
async function openFilled(dir: string): Promise<SkeinNode> {
  const node = await openNode({ dir })
  await fill(node, 'gone', 1500)
  await fill(node, 'kept', 10)
  expect(diskBytes(dir)).toBeGreaterThan(6 * megabyte)
  return node
}

async function expectFreed(node: SkeinNode, dir: string): Promise<void> {
  await node.reclaimer.run()
  await node.cleaner.check()
  expect(diskBytes(dir)).toBeLessThan(megabyte)
  expect(await node.spaceNames()).toEqual(['kept'])
  expect(await Array.fromAsync(node.space('kept').entries())).toHaveLength(10)
}

test.each(['in the write-ahead log', 'in tables'])(
  '[S11] deleting a space frees its disk: rows %s',
  { tags: 'nightly' },
  async (where) => {
    const dir = temporaryDir()
    await using node = await openFilled(dir)
    if (where === 'in tables') await node.store.compact()
    await node.deleteSpace('gone')
    await expectFreed(node, dir)
  },
)

test('[S11] neither the deletion nor other writes wait for the compaction', async () => {
  const dir = temporaryDir()
  await using node = await openFilled(dir)
  const [started, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const compact = node.store.compact.bind(node.store)
  node.store.compact = () => {
    started.resolve()
    return released.promise.then(() => compact())
  }
  await node.deleteSpace('gone')
  await started.promise
  await node.space('kept').register('k0').set(1).durable
  released.resolve()
  await expectFreed(node, dir)
})

test.each(['removal', 'compaction'])(
  '[S11] the next start frees the disk after a crash in the %s',
  { tags: 'nightly' },
  async (step) => {
    const [dir, crashed] = [temporaryDir(), temporaryDir()]
    await using node = await openFilled(dir)
    // A copy of an open directory is what a killed process leaves behind.
    const crash = (): never => {
      if (readdirSync(crashed).length === 0) cpSync(dir, crashed, { recursive: true, preserveTimestamps: true })
      throw new SkeinError('closed', 'crashed')
    }
    const remove = node.replica.remove.bind(node.replica)
    const compact = node.store.compact.bind(node.store)
    let removed = 0
    if (step === 'removal') node.replica.remove = (key) => (removed++ < 700 ? remove(key) : crash())
    else node.store.compact = () => compact({ signal: AbortSignal.abort() }).catch(crash)
    await node.deleteSpace('gone')
    await node.reclaimer.run()
    await node.cleaner.check()
    expect(diskBytes(crashed)).toBeGreaterThan(6 * megabyte)
    await using restarted = await openNode({ dir: crashed })
    await expectFreed(restarted, crashed)
  },
)

test('[S11] a backup taken halfway through the removal restores only the new space of the same name', async () => {
  const [dir, other] = [temporaryDir(), temporaryDir()]
  await using node = await openFilled(dir)
  const remove = node.replica.remove.bind(node.replica)
  let removed = 0
  node.replica.remove = (key) => {
    if (removed++ >= 700) throw new SkeinError('closed', 'interrupted')
    remove(key)
  }
  await node.deleteSpace('gone')
  await node.reclaimer.run()
  await node.space('gone').register('k1400').set('new').durable
  await backup(node, join(other, 'backup'))

  const restoredDir = join(other, 'restored')
  await restore(join(other, 'backup'), restoredDir)
  await using restored = await openNode({ dir: restoredDir })
  await restored.reclaimer.run()
  await restored.cleaner.check()
  expect(diskBytes(restoredDir)).toBeLessThan(megabyte)
  expect(await Array.fromAsync(restored.space('gone').entries(), ({ key }) => key)).toEqual(['k1400'])
  expect(restored.space('gone').register('k1400').get().value).toBe('new')
})

test('[S11] rows that a snapshot was still reading are freed by a later attempt', { tags: 'nightly' }, async () => {
  const dir = temporaryDir()
  await using node = await openFilled(dir)
  {
    using _snapshot = node.store.snapshot()
    await node.deleteSpace('gone')
    await node.reclaimer.run()
    await node.cleaner.check()
    expect(diskBytes(dir)).toBeGreaterThan(5 * megabyte)
  }
  await expectFreed(node, dir)
})

test('[S11] small spaces that are deleted one by one are freed together', { tags: 'nightly' }, async () => {
  const dir = temporaryDir()
  await using node = await openNode({ dir })
  await fill(node, 'kept', 10)
  for (let job = 0; job < 30; job++) await fill(node, `job-${job}`, 50)
  await node.store.compact()
  for (let job = 0; job < 30; job++) {
    await node.deleteSpace(`job-${job}`)
    await node.reclaimer.run()
  }
  await expectFreed(node, dir)
})

test('a space that is a small part of the store does not bring the clean-up forward', async () => {
  await using node = await openFilled(temporaryDir())
  await fill(node, 'job', 100)
  const compact = vi.spyOn(node.store, 'compact')
  await node.deleteSpace('job')
  await node.reclaimer.run()
  await node.cleaner.check()
  expect(compact).not.toHaveBeenCalled()
})
