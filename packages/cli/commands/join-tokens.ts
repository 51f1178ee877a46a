/** Commands that create and rotate the join token, and evict members. */
import { open, readFile } from 'node:fs/promises'
import type { JoinTokenStatus } from '@skein/core'
import { oneLine, SkeinError } from '@skein/core/base'
import { parseKeyFile } from '../config.ts'
import { joinTokenName, metricsToken, newJoinToken, parseJoinToken } from '@skein/core/keys'
import { UsageError, type CommandResult, type Call, type Command } from '../command.ts'
import { longRequestTimeoutMs } from '../http-client.ts'
import { programName } from '../program-name.ts'
import { parseDurationArgument } from './entries.ts'

const tokenFile = { name: 'FILE' } as const

const rotateOptions = {
  'token-file': {
    placeholder: 'FILE',
    help: 'Use the token in this file, from `skein join-token new`. By default the node creates one.',
  },
  timeout: { placeholder: 'TIME', help: 'How long to wait for the live members to confirm (10s).' },
} as const

export const joinTokenCommands: readonly Command[] = [
  {
    name: 'join-token new',
    summary: 'create a join token',
    description:
      'Copy the file to every host, and start each node with --join-token-file. An existing file is never overwritten.',
    args: [tokenFile],
    examples: ['skein join-token new join.token'],
    local: true,
    run: ({ args: [file = ''] }) => writeToken(file, newJoinToken()),
  },
  {
    name: 'join-token rotate',
    summary: 'replace the join token, without a restart',
    description:
      'Run it once, on any member. The old token admits no further node. Members stay members, and need no change. New and diskless nodes need the new token: see `skein join-token export`. Exits with 1 while a member has not confirmed, or is left out.',
    options: rotateOptions,
    examples: ['skein join-token rotate', 'skein join-token rotate --token-file new.token'],
    async run(call) {
      const args = await rotateArguments(call)
      call.screen.progress('waiting for the members …')
      return formatStatus(await call.client().call('rotateJoinToken', args, { timeoutMs: longRequestTimeoutMs }))
    },
  },
  {
    name: 'peers evict',
    summary: 'lock nodes out of the fleet, and replace the join token',
    description:
      'NODE is an id or a name. Run it once, on another node. Every member closes its links to NODE, refuses its key and the old token, and stops waiting for it. NODE stops serving. The data that it has read or written stays where it is. A node that is under hostile control can interfere until all members have confirmed, and may have joined under further ids: stop it or block it if you can, and check the list of members that the command prints.',
    args: [{ name: 'NODE', repeatable: true }],
    options: {
      ...rotateOptions,
      yes: { help: 'Evict even if NODE may have the last copy of a space, or this node is cut off.' },
    },
    examples: ['skein peers evict host-c', 'skein peers evict 6dedb4efc6684685 host-d'],
    async run(call) {
      const args = { nodes: call.args, force: call.has('yes'), ...(await rotateArguments(call)) }
      call.screen.progress('waiting for the members …')
      return formatStatus(await call.client().call('evict', args, { timeoutMs: longRequestTimeoutMs }))
    },
  },
  {
    name: 'join-token status',
    summary: 'show which members have confirmed the last rotation',
    description: 'Exits with 1 while a member has not confirmed or is left out, or if the token must be rotated again.',
    examples: ['skein join-token status'],
    run: async (call) => formatStatus(await call.client().call('joinTokenStatus')),
  },
  {
    name: 'join-token export',
    summary: 'write the current join token to a file, for new nodes',
    description:
      "Run it on the host of the node that replaced the token. The token is never sent to other nodes, and passes only through the node's socket. With `-` as FILE, it is printed. An existing file is never overwritten.",
    args: [tokenFile],
    examples: ['skein join-token export current.token'],
    async run(call) {
      const [file = ''] = call.args
      const { token } = await call.client().call('exportJoinToken')
      return file === '-' ? { data: { token }, text: token } : writeToken(file, token)
    },
  },
  {
    name: 'join-token metrics',
    summary: 'print a token with which Prometheus can scrape every node of a fleet',
    description:
      'It is derived from the join token in the file, does not reveal that token, and cannot read entries. A rotation invalidates it: print it again from the new join token.',
    args: [tokenFile],
    examples: ['skein join-token metrics join.token > metrics.token'],
    local: true,
    async run({ args: [file = ''] }) {
      const token = metricsToken(parseJoinToken(await readToken(file)))
      return { data: { token }, text: token }
    },
  },
]

async function writeToken(file: string, token: string): Promise<CommandResult> {
  await writeNew(file, `${token}\n`)
  const name = joinTokenName(parseJoinToken(token).publicKey)
  return {
    data: { file, name },
    text: `join token ${name} is in ${file}; give it to each new node, and keep it secret`,
  }
}

async function rotateArguments(call: Call): Promise<{ readonly token?: string; readonly timeoutMs: number }> {
  const file = call.text('token-file')
  const timeoutMs = parseDurationArgument(call.text('timeout') ?? '10s', 's')
  if (file === undefined) return { timeoutMs }
  // The node rejects a token on any other connection, but by then the token would have crossed the network.
  if ((await call.client().call('me')).id !== 'socket') {
    throw new UsageError("--token-file requires the node's socket: run the command on its host, without an agent token")
  }
  return { token: await readToken(file), timeoutMs }
}

function formatStatus(status: JoinTokenStatus): CommandResult {
  const { tokens, generation, confirmed, pending, departed, evicted, configured, exposed, leftOut } = status
  const list = (label: string, nodes: JoinTokenStatus['confirmed']): string[] =>
    nodes.map(({ node, name }) => oneLine(`${label.padEnd(10)} ${node}  ${name}`))
  const total = confirmed.length + pending.length + leftOut.length
  const summary =
    generation === 0 ? 'This node knows of no rotation.' : `${confirmed.length} of ${total} members have confirmed it.`
  const notes = [
    pending.length > 0 &&
      `A pending member learns of the rotation when it reaches a confirmed one, and accepts the old token and evicted nodes until then. Follow it with \`${programName} join-token status\`, or evict it if it must not return.`,
    leftOut.length > 0 &&
      `A node that is left out joined with the old token, unknown to the node that replaced it. That node readmits it when it hears of it, but not after an eviction. If you know the node, start it with the current token. Otherwise run \`${programName} peers forget NODE\`.`,
    exposed.length > 0 &&
      `An evicted node may know ${exposed.join(' and ')}, from a rotation that was concurrent with its eviction. Members that have heard of both admit no new node with that. Check the members above, and run \`${programName} join-token rotate\` again.`,
    configured === 'replaced' &&
      `A confirmed or pending member needs no change if it has a data directory. Give any other node the token that \`${programName} join-token export FILE\` writes, and renew the token of \`${programName} join-token metrics\`.`,
    configured === 'foreign' &&
      `This node was started with a token that the fleet does not use. To switch to it, run \`${programName} join-token rotate --token-file FILE\`.`,
  ].filter((note) => note !== false)
  const lines = [
    ...list('confirmed', confirmed),
    ...list('pending', pending),
    ...list('left out', leftOut),
    ...list('departed', departed),
    ...list('evicted', evicted),
  ]
  const heading = tokens.length === 0 ? 'No join token admits new nodes.' : `The join token is ${tokens.join(' or ')}.`
  return {
    data: status,
    text: [`${heading} ${summary}`, ...lines].join('\n'),
    ...(notes.length > 0 && { note: notes.join('\n') }),
    ok: pending.length + leftOut.length + exposed.length === 0,
  }
}

async function readToken(file: string): Promise<string> {
  const text = await readFile(file, 'utf8').catch((error: unknown) => {
    throw new SkeinError('file_failed', `${file} cannot be read`, {}, error)
  })
  const token = parseKeyFile(text)
  if (token === undefined) throw new UsageError(`${file} has no token; \`${programName} join-token new\` creates one`)
  return token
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
