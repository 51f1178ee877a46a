// A counter sums the increments of all writers. A flag is a boolean in which enable wins over a concurrent disable.
import { SkeinError, openNode } from 'skein'

await using node = await openNode({ memory: true })
const stats = node.space('stats')

const runs = stats.counter('runs')
runs.incr()
runs.incr(41)
runs.incr(-2)
console.log('runs:', runs.get().value)

// Counters are exact up to 2^53 - 1. A write beyond that is rejected and changes nothing.
try {
  runs.incr(Number.MAX_SAFE_INTEGER)
} catch (error) {
  if (!(error instanceof SkeinError)) throw error
  console.log(error.code, '->', runs.get().value)
}

// `enable` wins over a concurrent `disable`. For a kill switch, let `disable` win.
const paused = stats.flag('paused')
paused.enable()
console.log('paused:', paused.get().value)
paused.disable({ wins: 'disable' })
console.log('paused:', paused.get().value)

// prints:
// runs: 40
// out_of_range -> 40
// paused: true
// paused: false
