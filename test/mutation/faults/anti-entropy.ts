/** Planted faults in src/anti-entropy. */
import type { Fault } from '../fault.ts'

export const antiEntropyFaults: readonly Fault[] = [
  {
    name: 'sim anti-entropy: an offer claims what its snapshot does not hold',
    file: 'src/anti-entropy/anti-entropy.ts',
    find: 'this.#storedStates.next(space, (stored) => sender.begin(stored))',
    replace: 'this.#storedStates.next(space, () => sender.begin(space.state()))',
    sim: { seeds: 300 },
  },
  {
    name: 'sim anti-entropy: a snapshot is paired with the state that memory has when its batch is stored',
    file: 'src/anti-entropy/stored-states.ts',
    find: 'for (const callback of waiting) callback(stored ?? space.state())',
    replace: 'for (const callback of waiting) callback(space.state())',
    sim: { seeds: 300 },
  },
  {
    name: 'sim anti-entropy: below the log nothing is said',
    file: 'src/replica/catch-up.ts',
    find: 'if (place === undefined) return { runs: [], sizeBytes: 0, more: false, below: true }',
    replace: 'if (place === undefined) continue',
    sim: { seeds: 300 },
  },
  {
    name: 'sim anti-entropy: the context digest is not made anew',
    file: 'src/replica/log.ts',
    find: 'if (this.#digestSeq !== this.seq) {',
    replace: 'if (this.#digestSeq === 0) {',
    sim: { seeds: 300 },
  },
  {
    name: 'sim anti-entropy: a greeting says that all is durable',
    file: 'src/anti-entropy/anti-entropy.ts',
    find: 'durable: isDurable(space),',
    replace: 'durable: space.logs.size > 0 || isDurable(space),',
    sim: { seeds: 300 },
  },
  {
    name: 'sim anti-entropy: peers are told what is applied as what is stored',
    file: 'src/anti-entropy/durability-reports.ts',
    find: 'const seq = space.logs.get(origin)?.durableSeq ?? 0',
    replace: 'const seq = space.logs.get(origin)?.seq ?? 0',
    sim: { seeds: 300 },
  },
  {
    name: 'sim anti-entropy: a snapshot is over although it was not folded in',
    file: 'src/anti-entropy/fold.ts',
    find: 'if (!isComplete) {',
    replace: 'if (!isComplete && this.#merge.isShort) {',
    sim: { seeds: 300 },
  },
  {
    name: 'sim anti-entropy: what an earlier run of the program sealed is not folded',
    file: 'src/anti-entropy/anti-entropy.ts',
    find: 'for (const space of this.#shared.replica.spaces) this.#startApplier(space)\n    // Also advance sessions that are waiting for the store, in case a batch was stored without a notification.',
    replace:
      '// Also advance sessions that are waiting for the store, in case a batch was stored without a notification.',
    sim: { seeds: 300 },
  },
  {
    name: 'sim anti-entropy: a lost adoption holds its space for ever',
    file: 'src/anti-entropy/adopt.ts',
    find: '      this.space.target = undefined\n      this.#scans.end(this.#scan)',
    replace: '      this.#scans.end(this.#scan)',
    sim: { seeds: 300 },
  },
  {
    name: 'sim anti-entropy: an offer leaves the chains before its heads behind',
    file: 'src/anti-entropy/offer.ts',
    find: 'return links.length === 0 ? undefined : links',
    replace: 'return links.length < 0 ? links : undefined',
    sim: { from: 8800, seeds: 150 },
  },
  {
    name: 'sim anti-entropy: what was written since the sums were taken stays, whatever became of it',
    file: 'src/anti-entropy/adopt.ts',
    find: 'for (const { key } of writes) if (!this.#ranges.has(leafOf(key))) keys.add(key)',
    replace: 'for (const { key } of writes) if (this.#ranges.has(leafOf(key))) keys.add(key)',
    sim: { seeds: 300, from: 60 },
  },
  {
    name: 'anti-entropy: what comes after it was given up is not gone on with',
    file: 'src/anti-entropy/exchange.ts',
    find: 'this.asked ||= this.#isAbandoned',
    replace: 'this.asked ||= false',
    tests: ['src/anti-entropy/exchange'],
  },
]
