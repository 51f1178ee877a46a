/** Commands that run a node. Their implementations are loaded on demand, since they import the whole node. */
import { nodeDirOption, type Command } from '../command.ts'
import { liveOwner } from '@skein/core/data-dir'
import { settingOptions } from '../config-flags.ts'
import { dataDirOf } from '../select-node.ts'

export const upCommand: Command = {
  name: 'up',
  summary: 'run a node, until Ctrl-C or SIGTERM',
  description:
    'By default it stores its data in ~/.skein and serves clients on this host: your own through its socket, others on a port that requires a token. Ctrl-C shuts it down gracefully. A second Ctrl-C exits immediately, as in a crash: durable writes are kept.',
  options: {
    ...settingOptions,
    quarantine: {
      help: 'If the data directory is corrupt, rename it and start empty. If only its redo log is, keep the rest.',
    },
  },
  examples: ['skein up', 'skein up --dir /var/lib/skein/node --join ws://host-a:7400 --join-token-file join.token'],
  local: true,
  run: async (call) => (await import('./up.ts')).up(call),
}

export const downCommand: Command = {
  name: 'down',
  summary: 'stop a background node, which `skein mcp` or `openOrConnect` started',
  description:
    'A background node exits a few minutes after its last client disconnects, and those that started it restart it on demand. Its log is `node.log` in its data directory. Exits with 1 if the node was started otherwise, and keeps running.',
  options: nodeDirOption,
  examples: ['skein down'],
  local: true,
  async run(call) {
    const { stopNode, waitForPendingStart } = await import('@skein/client/background-node')
    const dir = dataDirOf(call)
    await waitForPendingStart(dir)
    const stopped = await stopNode(dir)
    const data = { dir, stopped }
    if (stopped) return { data, text: `stopped the node of ${dir}` }
    const { pid } = liveOwner(dir) ?? {}
    if (pid === undefined) return { data, text: `the node of ${dir} is not running` }
    const text = `the node of ${dir} is not a background node, and keeps running: stop it with Ctrl-C, or \`kill ${pid}\``
    return { data, text, ok: false }
  },
}

export const runCommand: Command = {
  name: 'run',
  summary: 'run a command with its own temporary node',
  description:
    "For CI jobs, serverless functions and sandboxes. The command starts once the node has caught up with its peers, and finds the node's private socket in SKEIN_NODE. After the command exits, the node waits until its writes have replicated. It copies every space unless you pass --spaces, and stores nothing on disk unless you pass --dir. SKEIN_DIR counts only without --join. The exit code is that of the command, or 3 if the node fails to start or sync.",
  args: [{ name: 'COMMAND', repeatable: true }],
  options: settingOptions,
  examples: [
    'skein run --join host-a:7400 --spaces tasks -- python job.py',
    'skein run --join host-a:7400 -- sh -c \'skein set builds "$BUILD" state=green\'',
  ],
  local: true,
  run: async (call) => (await import('./run-with-node.ts')).run(call),
}
