/** Commands that run a node. Their implementations are loaded on demand, since they import the whole node. */
import { dirOption, type Command } from '../command.ts'
import { dirOf } from '../reach-node.ts'
import { settingOptions } from '../settings.ts'

export const upCommand: Command = {
  name: 'up',
  says: 'run a node, until Ctrl-C or SIGTERM',
  more: 'Without options it keeps its data in ~/.skein and serves programs on this host. In a git repository that takes part in a fleet, it is the node of that fleet. Ctrl-C stops it without any loss. A second Ctrl-C ends it at once, as a crash would: durable writes are kept.',
  options: {
    ...settingOptions,
    'set-aside': { help: 'If the directory is damaged, rename it and start empty.' },
  },
  examples: ['skein up', 'skein up --dir /var/lib/skein/node --join ws://host-a:7400 --fleet-key-file fleet.key'],
  local: true,
  run: async (call) => (await import('./up.ts')).up(call),
}

export const downCommand: Command = {
  name: 'down',
  says: 'end the node that commands and agents have started on this host',
  more: 'Such a node ends by itself some minutes after its last client, and starts again when somebody needs it. Its log is `node.log` in its data directory.',
  options: dirOption,
  examples: ['skein down'],
  local: true,
  async run(call) {
    const { endNode, startEnded } = await import('../../client/start-node.ts')
    const dir = dirOf(call)
    await startEnded(dir)
    const isEnded = await endNode(dir)
    return {
      data: { dir, isEnded },
      text: isEnded ? `the node of ${dir} has ended` : `${dir} has no node in the background. Ctrl-C ends \`skein up\``,
    }
  },
}

export const runCommand: Command = {
  name: 'run',
  says: 'run a program with a node of its own, for places where no node runs',
  more: 'For CI jobs, functions and sandboxes. The program begins when the node has everything that others have, and finds it at SKEIN_NODE. After the program, the node waits until others have its writes. It keeps nothing on disk, unless you give a --dir. The exit code is that of the program, or 3 if the node could not do its part.',
  args: [{ name: 'COMMAND', many: true }],
  options: settingOptions,
  examples: [
    'skein run --bucket s3://acme-agents/prod -- python job.py',
    'skein run --bucket s3://acme-agents/prod -- sh -c \'skein set builds "$BUILD" state=green\'',
  ],
  local: true,
  run: async (call) => (await import('./run.ts')).run(call),
}
