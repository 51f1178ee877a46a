/** A git remote as storage, behind real git servers. The limit of pushes has its own test: here all push at once. */
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import { openNode, type SkeinNode } from '../../../src/index.ts'
import { newFleetKey, parseFleetKey } from '../../../src/node/security/fleet-key.ts'
import { RemoteFleet } from '../../../packages/repository/remote-fleet.ts'
import type * as Timing from '../../../src/transport/bucket/peer/timing.ts'
import { GitStorage } from '../../../src/transport/storage/git-storage.ts'
import { examineRemote } from '../../../src/transport/storage/remote-check.ts'
import { RemoteFiles } from '../../../src/transport/storage/remote-files.ts'
import type { NodeId } from '../../../src/wire/frame.ts'
import { git, httpGit, type GitServer } from '../../support/git-remote.test-kit.ts'
import { storageSuite } from '../../support/storage.suite.ts'

vi.mock('../../../src/transport/storage/push-turns.ts', () => ({
  changePace: {},
  claimPace: {},
  newcomerPace: { most: 6 },
  nextTurnMs: (_members: unknown, _member: unknown, nowMs: number) => nowMs,
  mayPush: () => true,
}))
vi.mock('../../../src/transport/bucket/peer/timing.ts', async (original) => {
  const timing = await original<typeof Timing>()
  return { ...timing, remoteTiming: timing.usualTiming }
})

const lab = mkdtempSync(join(tmpdir(), 'skein-remote-'))
const home = process.cwd()
const ref = 'refs/skein/fleet'
let clones = 0
afterAll(() => {
  process.chdir(home)
  // The servers of git may still tidy up.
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

/** Members in a repository of their own. */
async function fleetOn(): Promise<{ member: (withinMs?: number) => Promise<SkeinNode>; clone: string }> {
  const clone = await newClone()
  await git(server.dir, 'update-ref', '-d', ref)
  process.chdir(clone)
  const fleetKey = newFleetKey()
  return { clone, member: (withinMs = 100_000) => openNode({ bucket: 'git:origin', fleetKey, synced: withinMs }) }
}

const has = (node: SkeinNode, ...keys: readonly string[]): boolean =>
  keys.every((key) => node.space('work').record(key).get().value !== undefined)

test.each([
  ['deleted by `git push --mirror`', (clone: string) => git(clone, 'push', '-q', '--mirror')],
  [
    'put back to an earlier state',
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

test('members with a new key go on where one with the old key has written', async () => {
  await fleetOn()
  const fleetKey = newFleetKey()
  const member = (name: string, key = fleetKey): Promise<SkeinNode> =>
    openNode({ bucket: 'git:origin', fleetKey: key, dir: join(lab, name), synced: 100_000 })
  const old = await member('old', newFleetKey())
  await old.space('work').record('a').set({ a: 1 }).reached({ peers: 1, timeoutMs: 100_000 })
  await old.close()
  await using ann = await member('ann')
  await using bob = await member('bob')
  ann.space('work').record('b').set({ b: 1 })
  await expect.poll(() => has(bob, 'b')).toBe(true)
})

test('a node that knows nobody but a git remote begins a task without waiting for it, and asks members that it has met', async () => {
  const clone = await newClone()
  await git(clone, 'remote', 'set-url', 'origin', join(lab, 'nowhere.git'))
  process.chdir(clone)
  const fleetKey = newFleetKey()
  const begin = async (task: string): Promise<[SkeinNode, number]> => {
    const node = await openNode({ bucket: 'git:origin', fleetKey, dir: join(lab, 'alone') })
    const asked = vi.spyOn(node, 'synced').mockResolvedValue()
    const { tasks } = node.space('s')
    await tasks.add(task, { input: {}, effect: { findAfterMs: 1_000 } })
    expect((await tasks.next(['issue']))?.id).toBe(task)
    return [node, asked.mock.calls.length]
  }
  const [node, before] = await begin('issue/1')
  const other = await openNode({ memory: true, fleetKey, listen: 'ws://127.0.0.1:0' })
  node.network.feed({ kind: 'found', node: other.id as NodeId, address: other.status().listening[0] ?? '' })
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
  const entering = [ann, bob].map((one) => one.enter('repo/shop', () => undefined, AbortSignal.timeout(150_000)))
  const founder = await Promise.race(entering)
  expect(founder.isNew).toBe(true)
  await git(server.dir, 'gc', '-q', '--prune=now')
  const tending = setInterval(
    () =>
      void keeper
        .tend(() => founder.key, 'a'.repeat(16), { host: 'ann', addresses: [], space: 'repo/shop' })
        .catch(() => undefined),
    500,
  )
  const found = await Promise.all(entering)
  clearInterval(tending)
  expect(found.map(({ key }) => key)).toEqual([founder.key, founder.key])
  expect(found.filter(({ isNew }) => isNew)).toHaveLength(1)
  expect(parseFleetKey(founder.key)).toHaveLength(32)
})

test('a hostile member stops nobody: a huge file is not read, the next push removes it, and names may be odd', async () => {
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
  expect((await examineRemote(clone, 'origin'))[1]).toMatchObject({
    what: 'size',
    said: expect.stringContaining('17 MB') as string,
  })
  await own.write(() => new Map([['own', Buffer.from('y')]]))
  expect(await git(server.dir, 'ls-tree', '--name-only', ref)).not.toContain('huge')
})

test('a remote that takes only branches, or may only be read, is explained in plain words', async () => {
  const reader = await newClone()
  const url = await git(reader, 'remote', 'get-url', 'origin')
  await git(reader, 'remote', 'set-url', 'origin', url.replace('ann:', 'reader:'))
  const said = async (clone: string): Promise<string> =>
    (await examineRemote(clone, 'origin')).map(({ what, verdict, said }) => `${what} ${verdict}: ${said}`).join('\n')
  expect(await said(await newClone())).toMatch(/^reading well.*\nother refs well.*\ntwo at once well.*\ndeleting well/)
  expect(await said(reader)).toMatch(/^reading well.*\nother refs damaged: .*Ask for the right to push/)
  const hook = join(server.dir, 'hooks', 'update')
  writeFileSync(hook, '#!/bin/sh\ncase $1 in refs/heads/*) ;; *) exit 1; esac\n', { mode: 0o755 })
  expect(await said(await newClone())).toMatch(/other refs damaged: .*It may take only branches/)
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
