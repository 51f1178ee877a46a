/** Commands that create and rotate the join token, and evict members. */
import { open, readFile } from 'node:fs/promises'
import type { KeyStatus } from '@skein/core'
import { oneLine, SkeinError } from '@skein/core/base'
import { parseKeyFile } from '../config.ts'
import { joinTokenName, newJoinToken, parseJoinToken } from '@skein/core/keys'
import { UsageError, type CommandResult, type Call, type Command } from '../command.ts'
import { lastCopyOption } from './fleet-status.ts'
import { longRequestTimeoutMs } from '../http-client.ts'
import { programName } from '../program-name.ts'
import { parseDurationArgument } from './entries.ts'

const keyFile = { name: 'FILE' } as const

const rotateOptions = {
  'key-file': {
    placeholder: 'FILE',
    help: 'Use the key in this file, from `skein join-token new`.',
  },
  timeout: { placeholder: 'TIME', help: 'How long to wait for the live members to confirm (10s).' },
} as const

export const keyCommands: readonly Command[] = [
  {
    name: 'join-token new',
    summary: 'create a join token',
    description:
      'Copy the file to every host, and start each node with --join-token-file. An existing file is never overwritten.',
    args: [keyFile],
    examples: ['skein join-token new join.token'],
    local: true,
    async run({ args }) {
      const [file = ''] = args
      const key = newJoinToken()
      await writeNew(file, `${key}\n`)
      const name = joinTokenName(parseJoinToken(key))
      return {
        data: { file, key: name },
        text: `key ${name} is in ${file}; copy it to every node, and keep it secret`,
      }
    },
  },
  {
    name: 'join-token rotate',
    summary: 'replace the join token on all nodes, without a restart',
    description:
      'Run it once, on any node. The new key travels over the links between members, and each stores it in its data directory. A member that is offline gets it when it returns. New and diskless nodes need it in their configuration: see `skein join-token export`. Exits with 1 while a member has not confirmed.',
    options: rotateOptions,
    examples: ['skein join-token rotate', 'skein join-token rotate --key-file new.key'],
    async run(call) {
      const args = await rotateArguments(call)
      call.screen.progress('distributing the key …')
      return formatKeyStatus(await call.client().call('rotateKey', args, { timeoutMs: longRequestTimeoutMs }))
    },
  },
  {
    name: 'peers evict',
    summary: 'lock nodes out of the fleet, by rotating the key without them',
    description:
      'NODE is an id or a name. Run it once, on another node. Every member closes its links to NODE, rejects the old key, and stops waiting for NODE. The data that NODE has read or written stays where it is. A node that is under hostile control can interfere until all members have confirmed, and may have joined under further ids: stop it or block it if you can, and check the list of members that the command prints.',
    args: [{ name: 'NODE', repeatable: true }],
    options: { ...rotateOptions, ...lastCopyOption },
    examples: ['skein peers evict host-c', 'skein peers evict 6dedb4efc6684685 host-d'],
    async run(call) {
      const args = { nodes: call.args, force: call.has('yes'), ...(await rotateArguments(call)) }
      call.screen.progress('distributing the key …')
      return formatKeyStatus(await call.client().call('evict', args, { timeoutMs: longRequestTimeoutMs }))
    },
  },
  {
    name: 'join-token status',
    summary: 'show which members have confirmed the last key rotation',
    examples: ['skein join-token status'],
    run: async (call) => formatKeyStatus(await call.client().call('keyStatus')),
  },
  {
    name: 'join-token export',
    summary: 'write the current join token to a file, for new nodes',
    description:
      "Run it on the host of a member, because the key passes only through the node's socket. With `-` as FILE, the key is printed. An existing file is never overwritten.",
    args: [keyFile],
    examples: ['skein join-token export current.key'],
    async run(call) {
      const [file = ''] = call.args
      const { key } = await call.client().call('exportKey')
      if (file === '-') return { data: { key }, text: key }
      await writeNew(file, `${key}\n`)
      const name = joinTokenName(parseJoinToken(key))
      return { data: { file, key: name }, text: `key ${name} is in ${file}; keep it secret` }
    },
  },
  {
    name: 'join-token metrics',
    summary: 'print a token with which Prometheus can scrape every node of a fleet',
    description:
      'The token is derived from the join token in the file. It does not reveal the key, and cannot read entries. A key rotation invalidates it: print it again from the file that `skein join-token export` writes.',
    args: [keyFile],
    examples: ['skein join-token metrics join.token > metrics.token'],
    local: true,
    async run({ args }) {
      const [file = ''] = args
      const key = await readKey(file)
      const { metricsToken } = await import('@skein/core/auth')
      const token = metricsToken(parseJoinToken(key))
      return { data: { token }, text: token }
    },
  },
]

async function rotateArguments(call: Call): Promise<{ readonly key?: string; readonly timeoutMs: number }> {
  const file = call.text('key-file')
  const timeoutMs = parseDurationArgument(call.text('timeout') ?? '10s', 's')
  if (file === undefined) return { timeoutMs }
  // The node rejects a key on any other connection, but by then the key would have crossed the network.
  if ((await call.client().call('me')).id !== 'socket') {
    throw new UsageError("--key-file requires the node's socket: run the command on its host, without a token")
  }
  return { key: await readKey(file), timeoutMs }
}

function formatKeyStatus(status: KeyStatus): CommandResult {
  const { key, generation, confirmed, pending, departed, evicted, isConfiguredKeyStale } = status
  const list = (label: string, nodes: KeyStatus['confirmed']): string[] =>
    nodes.map(({ node, name }) => oneLine(`${label.padEnd(10)} ${node}  ${name}`))
  const total = confirmed.length + pending.length
  const summary =
    generation === 0 ? 'This node knows of no rotation.' : `${confirmed.length} of ${total} members have confirmed it.`
  const notes = [
    pending.length > 0 &&
      `A pending member gets the key by itself when it reaches a confirmed one, and accepts the old key until then. Follow it with \`${programName} join-token status\`, or evict it if it must not return.`,
    departed.length > 0 && 'A departed node may have the key, or still get it. Evict it if you do not know it.',
    isConfiguredKeyStale &&
      `This node was started with an earlier key. Members with a data directory restart without a change. For any other node, new, diskless or not listed here, configure the key that \`${programName} join-token export FILE\` writes. Renew the token of \`${programName} join-token metrics\` too.`,
  ].filter((note) => note !== false)
  const lines = [
    ...list('confirmed', confirmed),
    ...list('pending', pending),
    ...list('departed', departed),
    ...list('evicted', evicted),
  ]
  return {
    data: status,
    text: [`The join token is ${key}. ${summary}`, ...lines].join('\n'),
    ...(notes.length > 0 && { note: notes.join('\n') }),
    ok: pending.length === 0,
  }
}

async function readKey(file: string): Promise<string> {
  const text = await readFile(file, 'utf8').catch((error: unknown) => {
    throw new SkeinError('file_failed', `${file} cannot be read`, {}, error)
  })
  const key = parseKeyFile(text)
  if (key === undefined) throw new UsageError(`${file} has no key; \`${programName} join-token new\` creates one`)
  return key
}

/** Creates a file, by default one that only its owner can read. Throws if it exists. */
export async function writeNew(file: string, text: string, mode: number = 0o600): Promise<void> {
  try {
    await using handle = await open(file, 'wx', mode)
    await handle.writeFile(text)
    await handle.sync()
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code === 'EEXIST') throw new SkeinError('invalid_argument', `${file} already exists: choose a new path`)
    throw new SkeinError('file_failed', `${file} cannot be written`, {}, error)
  }
}
