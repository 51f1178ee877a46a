/** The definition of `skein bench`. Its implementation is loaded on demand. */
import type { Command } from '../command.ts'

export const benchCommand: Command = {
  name: 'bench',
  summary: 'measure convergence lag from this node to every other node',
  description:
    'Writes to a temporary space, and reports the one-way lag until each peer has the writes on disk. It needs only this node, with the admin permission, and does not depend on synchronised clocks. The space is deleted afterwards, also after Ctrl-C. Exits with 1 if a write is not acknowledged in time, or if --max-p99 is not met.',
  options: {
    rate: {
      placeholder: 'N|max',
      help: 'Writes per second, or max to saturate the fleet and find its throughput (100).',
    },
    size: { placeholder: 'SIZE', help: 'The size of each value (128B).' },
    duration: { placeholder: 'TIME', help: 'How long to write, after a short warm-up (10s).' },
    timeout: { placeholder: 'TIME', help: 'How long to wait for a peer that does not respond (10s).' },
    peer: { placeholder: 'NAME', repeatable: true, help: 'Measure only this peer. May be repeated.' },
    'max-p99': {
      placeholder: 'TIME',
      help: 'Exit with 1 if the p99 of the lag to all nodes is higher, or if a member is unreachable.',
    },
    html: { placeholder: 'FILE', help: 'Also write the report as a self-contained page with plots.' },
    local: {
      placeholder: 'N',
      help: 'Start N node processes on this host and measure those, including convergence after a partition.',
    },
    delay: { placeholder: 'TIME', help: 'With --local: the one-way delay of every link (0).' },
    partition: { placeholder: 'TIME', help: 'With --local: how long the partition lasts (5s).' },
  },
  examples: [
    'skein bench',
    'skein bench --rate 500 --size 1kB --duration 1m --html lag.html',
    'skein bench --max-p99 250ms --json',
    'skein bench --local 3 --delay 40ms',
  ],
  local: (call) => call.has('local'),
  singleNode: true,
  run: async (call) => (await import('./run.ts')).runBench(call),
}
