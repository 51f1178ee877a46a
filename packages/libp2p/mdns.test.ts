// @module-tag nightly
import { execFile, spawnSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'

/** Arguments of `unshare` for a network with only a loopback interface, so that no multicast leaves the test. */
const privateNetwork = [
  '--map-root-user',
  '--net',
  'sh',
  '-c',
  'ip link set lo up multicast on && ip route add 224.0.0.0/4 dev lo && exec "$@"',
  'sh',
]

test('[FL42] twenty pairs that start at once all meet by mDNS', async ({ skip }) => {
  skip(spawnSync('unshare', [...privateNetwork, 'true']).status !== 0, 'network namespaces are not available')
  const program = fileURLToPath(import.meta.resolve('../../test/support/libp2p/mdns-child.ts'))
  const { stdout } = await promisify(execFile)('unshare', [...privateNetwork, process.execPath, program, '20'])
  expect(stdout).toBe('20 pairs met')
})
