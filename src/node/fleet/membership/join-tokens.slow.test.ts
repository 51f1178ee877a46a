import { expect, onTestFinished, test, vi } from 'vitest'
import { temporaryDir } from '../../../../test/support/service/http/server.test-kit.ts'
import { wireLimits } from '../../../base/wire-limits.ts'
import { openNode } from '../../../open/open.ts'
import { newJoinToken } from '../../security/join-token.ts'

test('the keys of hosts that the fleet no longer knows do not block joins or rotations', async () => {
  const { memberKeys } = wireLimits
  Object.assign(wireLimits, { memberKeys: 6 })
  onTestFinished(() => void Object.assign(wireLimits, { memberKeys }))
  const now = performance.now.bind(performance)
  let skippedMs = 0
  await using folder = await temporaryDir()
  const options = { joinToken: newJoinToken(), listen: 'ws://127.0.0.1:0', joinTimeoutMs: 60_000, observer: {} }
  await using seed = await openNode({ ...options, dir: folder.path('seed') })
  using _clock = vi.spyOn(performance, 'now').mockImplementation(() => now() + skippedMs)
  const stopped: string[] = []
  // The first stays on the roster. The others drop off it, as they do after `limits.unreachableMembers` further hosts.
  vi.spyOn(seed.peers, 'isMember').mockImplementation((node) => !stopped.includes(node, 1))
  for (let at = 0; at <= wireLimits.memberKeys; at++) {
    const host = await openNode({ ...options, dir: folder.path(`host-${at}`), join: seed.status().addresses })
    await host.close()
    stopped.push(host.id)
    await expect.poll(() => seed.machine.links.count).toBe(0)
    skippedMs += 61_000
  }
  const { pending } = await seed.joinToken.rotate({ timeoutMs: 0 })
  expect(pending.map(({ node }) => node)).toContain(stopped[0])
})
