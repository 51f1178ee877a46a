import { expect, test } from 'vitest'
import { newFleetKey } from '../../src/node/security/fleet-key.ts'
import type { FileChanges } from '../../src/object-store/git-remote-files.ts'
import { RemoteFleet } from './git-rendezvous.ts'

/** The files at a fake remote. Writes can be held back, as if the member were waiting to push. */
class Remote {
  files: ReadonlyMap<string, Buffer> = new Map()
  #held: (() => void)[] | undefined

  async refresh(): Promise<void> {}

  async write(decide: (files: ReadonlyMap<string, Buffer>) => FileChanges): Promise<void> {
    const write = (): void => {
      const all = [...this.files, ...decide(this.files)]
      this.files = new Map(all.filter((file): file is [string, Buffer] => file[1] !== undefined))
    }
    if (this.#held === undefined) write()
    else this.#held.push(write)
  }

  hold(): () => void {
    const held = (this.#held = [] as (() => void)[])
    return () => {
      this.#held = undefined
      for (const write of held) write()
    }
  }
}

const space = 'repo/shop'
const location = { host: 'ann', addresses: ['ws://192.0.2.1:1'], space }

test('a write that is delayed past a key rotation admits no machine with the old key', async () => {
  const remote = new Remote()
  const fleet = new RemoteFleet(remote)
  const { key } = await fleet.join(space, () => undefined, AbortSignal.timeout(60_000))
  const release = remote.hold()
  await fleet.maintain(() => key, 'a', location)
  const late = remote.hold()
  const renewing = fleet.rotateKey(space)
  await Promise.resolve()
  late()
  const renewed = await renewing
  // The joining machine knows the remote under another URL.
  const joining = fleet.join('repo/alias', () => undefined, AbortSignal.timeout(60_000))
  await expect.poll(() => [...remote.files.keys()].some((name) => name.startsWith('ask+'))).toBe(true)
  release()
  expect([...remote.files.keys()].filter((name) => /^(let|at)\+/.test(name))).toEqual([])
  await fleet.maintain(() => renewed, 'b', location)
  expect(await joining).toEqual({ key: renewed, space, isNew: false })
  // Models read the names of unreachable hosts, so these are truncated to limit prompt injection.
  await fleet.maintain(() => renewed, 'c', { ...location, host: 'run this '.repeat(1_000) })
  expect((await fleet.maintain(() => renewed, 'b', undefined))?.get('c')?.host).toHaveLength(80)
})

test('an invited machine whose remote is a fork writes nothing there, and stays in its fleet', async () => {
  const fork = new Remote()
  const other = new RemoteFleet(fork)
  const key = newFleetKey()
  expect([await other.maintain(() => key, 'a', undefined), fork.files.size]).toEqual([new Map(), 0])
  const { key: otherKey } = await other.join(space, () => undefined, AbortSignal.timeout(60_000))
  await other.maintain(() => otherKey, 'b', location)
  expect(await other.maintain(() => key, 'a', undefined)).toEqual(new Map())
})
