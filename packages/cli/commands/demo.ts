/** The `skein demo` commands. The demos are loaded on demand, because they import the whole node. */
import type { Command } from '../command.ts'

const nodes =
  'Three real nodes run on this host, on free ports and in a temporary directory. On a terminal they keep running until Ctrl-C, so that you can inspect them. Everything is removed afterwards.'

export const demoCommands: readonly Command[] = [
  {
    name: 'demo',
    summary: 'watch gossip, a race with one winner, a partition, anti-entropy, and a conflict that is resolved',
    description: `Takes about 15 seconds. ${nodes} Exits with 1 if any check fails.`,
    options: { fast: { help: 'Do not pause for reading.' } },
    examples: ['skein demo', 'skein demo --fast'],
    local: true,
    run: async (call) => (await import('../demo/demo.ts')).demo(call),
  },
  {
    name: 'demo conflicts',
    summary: 'show how a conflict is detected and resolved when two agents refund the same order',
    description: `Takes under a minute. ${nodes}`,
    options: { fast: { help: 'Do not pause for reading.' } },
    examples: ['skein demo conflicts', 'skein demo conflicts --fast'],
    local: true,
    run: async (call) => (await import('../demo/conflicts-demo.ts')).demoConflicts(call),
  },
  {
    name: 'demo tasks',
    summary: 'show that a refund is paid once, although its worker dies before it receives the response',
    description: `Takes half a minute. ${nodes} Exits with 1 unless each order was refunded once.`,
    options: { fast: { help: 'Do not pause for reading.' } },
    examples: ['skein demo tasks', 'skein demo tasks --fast'],
    local: true,
    run: async (call) => (await import('../demo/effects-demo.ts')).demoTasks(call),
  },
]
