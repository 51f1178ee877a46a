/** The `skein demo` commands. The demos are loaded on demand, because they import the whole node. */
import type { Command } from '../../packages/cli/command.ts'

const nodes =
  'Three real nodes run on this host, at free ports and in a temporary directory. On a terminal they keep running until Ctrl-C, so that you can look at them. Then everything is removed.'

export const demoCommands: readonly Command[] = [
  {
    name: 'demo',
    says: 'show what happens to writes, budgets and work when a network breaks and a worker is killed',
    more: `Takes 20 seconds. ${nodes} Exits with 1 unless everything happened as promised.`,
    options: { fast: { help: 'Do not pause for reading.' } },
    examples: ['skein demo', 'skein demo --fast'],
    local: true,
    run: async (call) => (await import('./demo.ts')).demo(call),
  },
  {
    name: 'demo conflicts',
    says: 'show how a conflict is found and decided, when two agents refund the same order',
    more: `Takes most of a minute. ${nodes}`,
    options: { fast: { help: 'Do not pause for reading.' } },
    examples: ['skein demo conflicts', 'skein demo conflicts --fast'],
    local: true,
    run: async (call) => (await import('./conflicts.ts')).demoConflicts(call),
  },
  {
    name: 'demo tasks',
    says: 'show that a refund is made once, although its worker dies before it hears that the bank has paid',
    more: `Takes half a minute. ${nodes} Exits with 1 unless each order was refunded once.`,
    options: { fast: { help: 'Do not pause for reading.' } },
    examples: ['skein demo tasks', 'skein demo tasks --fast'],
    local: true,
    run: async (call) => (await import('./tasks.ts')).demoTasks(call),
  },
]
