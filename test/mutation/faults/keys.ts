/** Faults in key rotation, and in the limits on what a member or a party on the path can do. */
import type { Fault } from '../fault.ts'

const rules = ['src/node/security/key-rotation.test.ts']
const rotation = ['test/integration/node/key-rotation.test.ts']
const containment = ['test/integration/node/bounded-damage.test.ts']

export const keyFaults: readonly Fault[] = [
  {
    name: 'keys: an eviction leaves the links of the evicted node open',
    file: 'src/node/fleet/join-tokens.ts',
    find: "driver.feed({ kind: 'reject', peer, reason })",
    replace: 'void [driver, reason]',
    tests: rotation,
  },
  {
    name: 'keys: the old key admits a member that has confirmed',
    file: 'src/node/fleet/join-tokens.ts',
    find: '!keyring.state.confirmed.includes(node) && ',
    replace: '',
    tests: rotation,
  },
  {
    name: 'keys: a later rotation admits a node that an earlier one left out',
    file: 'src/node/security/key-rotation.ts',
    find: 'waiting?.minGeneration ?? generation',
    replace: 'waiting?.minGeneration ?? 0',
    tests: rules,
  },
  {
    name: 'keys: concurrent evictions keep the derived key',
    file: 'src/node/security/key-rotation.ts',
    find: 'return isExposed && ',
    replace: 'return false && ',
    tests: rules,
  },
  {
    name: 'keys: a forged timestamp dates the writes after a restart',
    file: 'src/crdt/hybrid-clock.ts',
    find: 'if (timeToMs(time) <= nowMs + maxResumeAheadMs) ',
    replace: '',
    tests: containment,
  },
  {
    name: 'keys: the deletion of a space is not audited',
    file: 'src/node/node.ts',
    find: 'if (change.source !== undefined) this.#auditDeletion',
    replace: 'if (change.source === null) this.#auditDeletion',
    tests: containment,
  },
  {
    name: 'keys: tampering is not counted',
    file: 'src/node/driver/driver.ts',
    find: 'this.tampering.add(node, this.#node.now())',
    replace: 'void node',
    tests: containment,
  },
  {
    name: 'keys: a key update keeps the key',
    file: 'src/transport/crypto.ts',
    find: "primitives.derive(key.export(), utf8('skein-link-1'), keyUpdateLabel)",
    replace: 'key.export()',
    tests: ['src/transport/handshake.test.ts'],
  },
]
