/** Faults in admission and eviction, and in the limits on what a member or a party on the path can do. */
import type { Fault } from '../fault.ts'

const rules = ['src/node/security/admission.slow.test.ts']
const rotation = ['test/integration/node/eviction.test.ts']
const containment = ['test/integration/node/bounded-damage.test.ts']

export const keyFaults: readonly Fault[] = [
  {
    name: 'keys: an eviction leaves the links of the evicted node open',
    file: 'src/node/fleet/membership/join-tokens.ts',
    find: 'for (const peer of peers) this.#closeIfRefused(admission, peer)',
    replace: '',
    tests: rotation,
  },
  {
    name: 'keys: an evicted node keeps serving',
    file: 'src/node/node.ts',
    find: 'if (exclusion?.isEvicted === true) throw',
    replace: 'if (exclusion === null) throw',
    tests: rotation,
  },
  {
    name: 'keys: a voucher is not verified',
    file: 'src/node/security/member-keys.ts',
    find: 'else if (!isValidVoucher(member)) break',
    replace: 'else if (member === null) break',
    tests: rules,
  },
  {
    name: 'keys: anybody may rotate the token',
    file: 'src/node/security/member-keys.ts',
    find: 'if (!isByMember || ',
    replace: 'if (isByMember === null || ',
    tests: rules,
  },
  {
    name: 'keys: a forgotten rotation can be replayed',
    file: 'src/node/security/member-keys.ts',
    find: 'generation > newest - limits.missedRotations && ',
    replace: '',
    tests: rules,
  },
  {
    name: 'keys: a concurrent rotation undoes an eviction',
    file: 'src/node/security/member-keys.ts',
    find: '(lineage.has(other.token) ? [] : other.evicted)',
    replace: 'other.evicted.slice(0, 0)',
    tests: rules,
  },
  {
    name: 'keys: a token returns when the rotation that ended it is forgotten',
    file: 'src/node/security/member-keys.ts',
    find: '!candidates.includes(token) || ',
    replace: '',
    tests: rules,
  },
  {
    name: 'keys: a replayed rotation lets a replaced token rotate',
    file: 'src/node/security/member-keys.ts',
    find: 'if (!this.#isReplaced(token)) trusted.set',
    replace: 'trusted.set',
    tests: rules,
  },
  {
    name: 'keys: an identity that an evicted node has shown to a pending member is readmitted',
    file: 'src/node/security/member-keys.ts',
    find: ' && this.#barredFrom(token).size === 0',
    replace: '',
    tests: rules,
  },
  {
    name: 'keys: a deceived member stays linked',
    file: 'src/node/security/admission.ts',
    find: 'theirs !== undefined && keys.disagreesWith(theirs)',
    replace: 'theirs === null && keys.disagreesWith(theirs)',
    tests: rules,
  },
  {
    name: 'keys: a stranger is told the members',
    file: 'src/node/security/admission.ts',
    find: 'this.#encode(isStranger ?',
    replace: 'this.#encode(isStranger === null ?',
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
]
