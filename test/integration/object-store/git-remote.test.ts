/** A git remote as storage, behind real git servers. The limit of pushes has its own test: here all push at once. */
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import { openNode, type SkeinNode } from '../../../src/index.ts'
import { newFleetKey, parseFleetKey } from '../../../src/node/security/fleet-key.ts'
import { RemoteFleet } from '../../../packages/coding-agents/git-rendezvous.ts'
import type * as Timing from '../../../src/transport/bucket/peer/timing.ts'
import { GitStorage } from '../../../src/object-store/git-storage.ts'
import { checkRemote } from '../../../src/object-store/git-remote-check.ts'
import { RemoteFiles } from '../../../src/object-store/git-remote-files.ts'
import type { NodeId } from '../../../src/wire/frame-types.ts'
import { git, httpGit, type GitServer } from '../../support/git-remote.test-kit.ts'
import { storageSuite } from '../../support/storage.suite.ts'

vi.mock('../../../src/object-store/push-rate-limit.ts', () => ({
  changePace: {},
  claimPace: {},
  joinPace: { maxPushes: 6 },
  nextPushMs: (_members: unknown, _member: unknown, nowMs: number) => nowMs,
  mayPush: () => true,
}))
vi.mock('../../../src/transport/bucket/peer/timing.ts', async (original) => {
  const timing = await original<typeof Timing>()
  return { ...timing, remoteTiming: timing.defaultBucketTiming }
})

const lab = mkdtempSync(join(tmpdir(), 'skein-remote-'))
const previousDir = process.cwd()
const ref = 'refs/skein/fleet'
let clones = 0
afterAll(() => {
  process.chdir(previousDir)
  // The git servers may still be cleaning up.
  rmSync(lab, { recursive: true, force: true, maxRetries: 10, retryDelay: 200 })
})

let server: GitServer
beforeAll(async () => (server = await httpGit(lab)))
afterAll(() => server[Symbol.asyncDispose]())
const newClone = (): Promise<string> => server.clone(join(lab, `clone-${++clones}`))

storageSuite('git over HTTP', {
  async open() {
    // The nodes of this process use the clone in which they start.
    process.chdir(await newClone())
    return new GitStorage(process.cwd(), 'origin')
  },
  bucket: 'git:origin',
  rounds: 1,
})

/** Returns a factory for members that share a fresh repository. */
async function fleetOn(): Promise<{ member: (withinMs?: number) => Promise<SkeinNode>; clone: string }> {
  const clone = await newClone()
  await git(server.dir, 'update-ref', '-d', ref)
  process.chdir(clone)
  const fleetKey = newFleetKey()
  return {
    clone,
    member: (withinMs = 100_000) => openNode({ bucket: 'git:origin', fleetKey, joinTimeoutMs: withinMs }),
  }
}

const has = (node: SkeinNode, ...keys: readonly string[]): boolean =>
  keys.every((key) => node.space('work').record(key).get().value !== undefined)

test.each([
  ['deleted by `git push --mirror`', (clone: string) => git(clone, 'push', '-q', '--mirror')],
  [
    'restored to an earlier state',
    (clone: string, old: string) => git(clone, 'push', '-qf', 'origin', `${old}:${ref}`),
  ],
])('a ref that was %s has everything again, also if a member writes at once', async (_, harm) => {
  const { member, clone } = await fleetOn()
  await using ann = await member()
  await using bob = await member()
  await ann.space('work').record('a').set({ a: 1 }).reached({ peers: 1, timeoutMs: 100_000 })
  await git(clone, 'fetch', '-q', 'origin', ref)
  const old = await git(clone, 'rev-parse', 'FETCH_HEAD')
  await bob.space('work').record('b').set({ b: 1 }).reached({ peers: 1, timeoutMs: 100_000 })
  await expect.poll(() => has(ann, 'a', 'b')).toBe(true)
  await git(clone, 'commit', '-q', '--allow-empty', '-m', 'x')
  await harm(clone, old)
  ann.space('work').record('c').set({ c: 1 })
  const newcomer = async (): Promise<boolean> => {
    const node = await member(10_000).catch(() => undefined)
    await using _node = node
    return node !== undefined && has(node, 'a', 'b', 'c')
  }
  await expect.poll(newcomer, { timeout: 150_000, interval: 3_000 }).toBe(true)
})

test('members with a new key continue where one with the old key has written', async () => {
  await fleetOn()
  const fleetKey = newFleetKey()
  const member = (name: string, key = fleetKey): Promise<SkeinNode> =>
    openNode({ bucket: 'git:origin', fleetKey: key, dir: join(lab, name), joinTimeoutMs: 100_000 })
  const old = await member('old', newFleetKey())
  await old.space('work').record('a').set({ a: 1 }).reached({ peers: 1, timeoutMs: 100_000 })
  await old.close()
  await using ann = await member('ann')
  await using bob = await member('bob')
  ann.space('work').record('b').set({ b: 1 })
  await expect.poll(() => has(bob, 'b')).toBe(true)
})

test('a node whose only peer is a git remote begins a task without waiting for it, and asks members that it has met', async () => {
  const clone = await newClone()
  process.chdir(clone)
  const fleetKey = newFleetKey()
  await (await openNode({ bucket: 'git:origin', fleetKey, dir: join(lab, 'alone') })).close()
  await git(clone, 'remote', 'set-url', 'origin', join(lab, 'nowhere.git'))
  const begin = async (task: string): Promise<[SkeinNode, number]> => {
    const node = await openNode({ bucket: 'git:origin', fleetKey, dir: join(lab, 'alone') })
    const asked = vi.spyOn(node, 'synced').mockResolvedValue()
    const { tasks } = node.space('s')
    await tasks.add(task, { input: {}, effect: { visibilityDelayMs: 1_000 } })
    expect((await tasks.next(['issue']))?.id).toBe(task)
    return [node, asked.mock.calls.length]
  }
  const [node, before] = await begin('issue/1')
  const other = await openNode({ dir: join(lab, 'other'), fleetKey, listen: 'ws://127.0.0.1:0' })
  node.driver.feed({ kind: 'discovered', node: other.id as NodeId, address: other.status().listening[0] ?? '' })
  await expect.poll(() => node.peers.list().some(({ linked }) => linked)).toBe(true)
  await node.close()
  await other.close()
  const [again, after] = await begin('issue/2')
  await again.close()
  expect([before, after]).toEqual([0, 1])
})

test('two founders at the same moment have one fleet key, and `gc` of the server removes nothing', async () => {
  await git(server.dir, 'update-ref', '-d', ref)
  const door = async (): Promise<RemoteFleet> => new RemoteFleet(new RemoteFiles(await newClone(), 'origin'))
  const [ann, bob, keeper] = [await door(), await door(), await door()]
  const entering = [ann, bob].map((member) => member.join('repo/shop', () => undefined, AbortSignal.timeout(150_000)))
  const founder = await Promise.race(entering)
  expect(founder.isNew).toBe(true)
  await git(server.dir, 'gc', '-q', '--prune=now')
  const tending = setInterval(
    () =>
      void keeper
        .maintain(() => founder.key, 'a'.repeat(16), { host: 'ann', addresses: [], space: 'repo/shop' })
        .catch(() => undefined),
    500,
  )
  const found = await Promise.all(entering)
  clearInterval(tending)
  expect(found.map(({ key }) => key)).toEqual([founder.key, founder.key])
  expect(found.filter(({ isNew }) => isNew)).toHaveLength(1)
  expect(parseFleetKey(founder.key)).toHaveLength(32)
})

test('a hostile member blocks no other: a huge file is not read, the next push removes it, and names may be odd', async () => {
  const clone = await newClone()
  const [own, hostile] = [new RemoteFiles(clone, 'origin'), new RemoteFiles(await newClone(), 'origin')]
  await own.refresh()
  await own.write(() => new Map([['own', Buffer.from('x')]]))
  await hostile.refresh()
  expect(
    await hostile.push(
      new Map([
        ['huge', Buffer.alloc(17_000_000)],
        ['"odd\nname', Buffer.from('x')],
      ]),
    ),
  ).toBe(true)
  await own.refresh()
  expect([own.files.has('huge'), own.files.has('own')]).toEqual([false, true])
  expect((await checkRemote(clone, 'origin'))[1]).toMatchObject({
    check: 'size',
    message: expect.stringContaining('17 MB') as string,
  })
  await own.write(() => new Map([['own', Buffer.from('y')]]))
  expect(await git(server.dir, 'ls-tree', '--name-only', ref)).not.toContain('huge')
})

test('a remote that accepts only branches, or is read-only, gets an actionable message', async () => {
  const reader = await newClone()
  const url = await git(reader, 'remote', 'get-url', 'origin')
  await git(reader, 'remote', 'set-url', 'origin', url.replace('ann:', 'reader:'))
  const checkOutput = async (clone: string): Promise<string> =>
    (await checkRemote(clone, 'origin'))
      .map(({ check, status, message }) => `${check} ${status}: ${message}`)
      .join('\n')
  expect(await checkOutput(await newClone())).toMatch(
    /^reading ok.*\nother refs ok.*\nconcurrent pushes ok.*\ndeleting ok/,
  )
  expect(await checkOutput(reader)).toMatch(/^reading ok.*\nother refs failed: .*Request push access/)
  const hook = join(server.dir, 'hooks', 'update')
  writeFileSync(hook, '#!/bin/sh\ncase $1 in refs/heads/*) ;; *) exit 1; esac\n', { mode: 0o755 })
  expect(await checkOutput(await newClone())).toMatch(/other refs failed: .*The remote may accept only branches/)
  rmSync(hook)
})

test('a colleague who clones, fetches and pushes transfers less than 1 kB more', async () => {
  const cost = async (): Promise<number> => {
    const before = server.bytes()
    const clone = await newClone()
    await git(clone, 'fetch', '-q')
    await git(clone, 'commit', '-q', '--allow-empty', '-m', 'work')
    await git(clone, 'push', '-q', 'origin', `HEAD:refs/heads/b${clones}`)
    return server.bytes() - before
  }
  await cost()
  await git(server.dir, 'update-ref', '-d', ref)
  const without = await cost()
  const files = new RemoteFiles(await newClone(), 'origin')
  for (let at = 0; at < 10; at++) await files.write(() => new Map([[`file-${at}`, randomBytes(10_000)]]))
  expect((await cost()) - without).toBeLessThan(1_000)
})
