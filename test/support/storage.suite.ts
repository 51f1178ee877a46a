/** The contract of storage with conditional writes, and members that converge through it. The same for S3 and for git remotes. */
import { randomUUID } from 'node:crypto'
import { expect, test } from 'vitest'
import { openNode, type SkeinNode } from '../../src/index.ts'
import { newFleetKey } from '../../src/node/security/fleet-key.ts'
import type { Arbiter } from '../../src/node/arbiter/arbiter-interface.ts'
import type { ConditionalStorage } from '../../src/object-store/conditional-storage-interface.ts'
import { arbiterSuite } from './node/arbiter/arbiter.suite.ts'
import { storageArbiter } from '../../src/node/arbiter/object-store-arbiter.ts'

export interface StorageSuiteOptions {
  /** Why it cannot run here. */
  readonly missing?: string | undefined
  /** Opens the storage as another member does. */
  readonly open: () => Promise<ConditionalStorage> | ConditionalStorage
  /** Two names of buckets for a fleet. They may be the same. */
  readonly bucket: string
  readonly rounds: number
}

export function storageSuite(name: string, { missing, open, bucket, rounds }: StorageSuiteOptions): void {
  let storage: ReturnType<typeof open> | undefined
  const arbiter = async (): Promise<Arbiter> => storageArbiter(await (storage ??= open()), 'arbiter/')
  arbiterSuite(name, arbiter, { missing, rounds, recreates: true })

  test.skipIf(missing)(`${name}: one of several members creates an object, and all read it`, async () => {
    const [ann, bob, eve] = [await open(), await open(), await open()]
    const [folder, bytes] = [randomUUID(), new TextEncoder().encode('x')]
    for (const object of ['a', 'b']) {
      const tries = [ann, bob, eve].map((member) => member.put(`${folder}/${object}`, bytes, { isAwaited: true }))
      expect((await Promise.all(tries)).filter((version) => version !== undefined)).toHaveLength(1)
    }
    expect((await bob.get(`${folder}/b`))?.bytes?.toString()).toBe('x')
    expect((await eve.list(folder, `${folder}/a`, false)).map((object) => object.name)).toEqual([`${folder}/b`])
    await ann.delete(`${folder}/b`)
    await expect.poll(() => eve.get(`${folder}/b`)).toBeUndefined()
  })

  test.skipIf(missing)(
    `[BU1] ${name}: two members converge, and a third returns with everything after both are gone`,
    async () => {
      // The members of a git remote are in the clone that this opens.
      await open()
      const fleetKey = newFleetKey()
      const member = (): Promise<SkeinNode> => openNode({ bucket, fleetKey, joinTimeoutMs: 100_000 })
      const [ann, bob] = [await member(), await member()]
      ann.space('work').record('a').set({ by: 'ann' })
      await expect.poll(() => bob.space('work').record('a').get().value).toEqual({ by: 'ann' })
      for (let at = 0; at < 100; at++) for (const node of [ann, bob]) node.space('work').counter('count').incr(1)
      const count = (node: SkeinNode): number => node.space('work').counter('count').get().value
      await expect.poll(() => [count(ann), count(bob)]).toEqual([200, 200])
      expect(
        await bob.space('work').record('b').set({ by: 'bob' }).reached({ peers: 1, timeoutMs: 100_000 }),
      ).toHaveLength(1)
      await Promise.all([ann.close(), bob.close()])
      await using eve = await member()
      expect([count(eve), eve.space('work').record('b').get().value]).toEqual([200, { by: 'bob' }])
      expect((await eve.verify()).spaces).toMatchObject([{ equal: true }])
    },
  )
}
