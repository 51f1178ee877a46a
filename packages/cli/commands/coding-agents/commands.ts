/** CLI commands that coordinate coding agents in a git repository. */
import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, rmdirSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { countText, durationText } from '@skein/core/common'
import {
  clientFiles,
  costFile,
  issue,
  issueName,
  newIssue,
  remoteFleet,
  slugOf,
  type ClientFile,
} from '@skein/coding-agents'
import {
  dataDirForFleet,
  fleetDirOf,
  leaveFleet,
  readFleetKey,
  readRepositorySpace,
  saveFleetAccess,
  spaceAt,
  worktreeOf,
} from '@skein/client/discovery'
import type { Welcome } from '@skein/coding-agents/invitation'
import { inputText } from '../../read-files.ts'
import type { ResponseOf } from '@skein/core/plugin'
import { UnreachableError, CommandRejectedError, UsageError, type Call, type Command } from '../../command.ts'
import { quoted } from '../../program-name.ts'

/** A strict decoder that throws if a settings file is not valid UTF-8. Rewriting such a file would corrupt it. */
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

async function currentRepository(call: Call): Promise<{ readonly root: string; readonly space: string }> {
  const cwd = process.cwd()
  const root = worktreeOf(cwd)
  const space = await spaceAt(root ?? cwd)
  if (root === undefined || space === undefined) {
    const reason = root === undefined ? 'is not inside a git worktree' : 'must have a remote or a commit'
    throw new UsageError(`${root ?? cwd} ${reason}`)
  }
  return { root, space: call.environment['SKEIN_SPACE'] || space }
}

function isInPath(name: string, { PATH = '' }: Call['environment']): boolean {
  return PATH.split(delimiter).some((dir) => ['', '.cmd'].some((ending) => existsSync(join(dir, name + ending))))
}

/**
 * How long to wait for a fleet member to respond when this machine joins. Members check for join requests every 10 s.
 */
const joinTimeoutMs = 60_000
const invitationMs = 3_600_000

/**
 * Joins the repository's fleet, or creates the fleet if there is none. Anyone who may push to the git remote can join.
 * With `--local`, or if joining fails, this machine's agents use a standalone node. Returns a message for the user.
 */
async function joinFleet(call: Call, root: string, localSpace: string): Promise<string> {
  const before = fleetDirOf(root)
  const dir = before ?? dataDirForFleet(localSpace)
  const key = readFleetKey(dir)
  saveFleetAccess(root, dir, { ...(key !== undefined && { key }), space: readRepositorySpace(dir) ?? localSpace })
  if (key !== undefined)
    return before === undefined
      ? "This clone now uses this machine's fleet."
      : 'This machine has already joined the fleet.'
  if (call.has('local')) return 'Only agents on this machine are coordinated.'
  try {
    const timeout = AbortSignal.timeout(joinTimeoutMs)
    const onWaiting = (): void =>
      call.screen.warn('Waiting up to a minute to be admitted. A machine that has already joined must be online.')
    const [{ findNodes }, { stopNode }] = await Promise.all([
      import('@skein/client/discovery'),
      import('@skein/client/background-node'),
    ])
    const { isNew, ...fleet } = await remoteFleet(root).join(
      localSpace,
      onWaiting,
      AbortSignal.any([call.stop, timeout]),
    )
    saveFleetAccess(root, dir, fleet)
    await stopNode(dir)
    // Start the node without waiting until it is ready. The next command that needs the node waits for it.
    await findNodes(call, { waitUntilReady: false })
    return isNew
      ? 'Created a new fleet. To add another machine, run `skein init` in its clone.'
      : 'Joined the fleet. Agents on this machine now coordinate with those on the others.'
  } catch (error) {
    const isTimeout = (error as Error).name === 'AbortError'
    const advice = 'no member responded. Run any `skein` command in a clone that has joined'
    const reason = isTimeout ? advice : (error as Error).message
    return `Only agents on this machine are coordinated: ${reason}. Run \`skein init\` to retry.`
  }
}

/**
 * Adds Skein to the settings files of the coding clients (Claude Code and Codex), or removes Skein from those files.
 */
function updateClientSettings(
  root: string,
  isRemoved: boolean,
  hasCosts: boolean,
): { changed: string[]; skipped: string[] } {
  const changed: string[] = []
  const skipped: string[] = []
  const write = (dir: string, { path, change, manualText }: ClientFile): void => {
    const file = join(dir, path)
    const displayPath = dir === root ? path : join('~', path)
    try {
      const before = existsSync(file) ? utf8.decode(readFileSync(file)) : undefined
      const after = change(before, isRemoved)
      if (after === before) return
      if (after === undefined) {
        rmSync(file)
        if (dirname(path) !== '.' && readdirSync(dirname(file)).length === 0) rmdirSync(dirname(file))
      } else {
        mkdirSync(dirname(file), { recursive: true })
        writeFileSync(file, after)
      }
      changed.push(displayPath)
    } catch (error) {
      const hint = isRemoved ? '' : ` Add this manually:\n${manualText}`
      skipped.push(`${displayPath} was not changed: ${(error as Error).message}.${hint}`)
    }
  }
  for (const file of clientFiles) write(root, file)
  if (hasCosts) write(homedir(), costFile)
  return { changed, skipped }
}

/**
 * Connects this machine's node to the member that sent the invitation. The node learns of all other members from the
 * inviter. Returns the name of a live member.
 */
async function connectToInviter({ key, space, node, addresses }: Welcome, call: Call): Promise<string> {
  const dir = dataDirForFleet(key)
  saveFleetAccess(process.cwd(), dir, { key, space })
  const [{ nodeOfFleet }, { shareNode }] = await Promise.all([
    import('@skein/client/discovery'),
    import('@skein/client/background-node'),
  ])
  const client = await shareNode({ ...(await nodeOfFleet(dir, call.environment)), join: addresses })
  try {
    // If the node was already running, it has not seen the `join` option above, so give it the inviter's addresses
    // directly.
    for (const address of addresses) if (node) await client.call('setPeerAddress', { node, address })
    for (const untilMs = Date.now() + joinTimeoutMs; Date.now() < untilMs && !call.stop.aborted; await sleep(200)) {
      const peer = (await client.status()).peers.find(({ state }) => state === 'alive')
      if (peer !== undefined) return peer.name ?? peer.node
    }
  } finally {
    await client.close()
  }
  throw new UnreachableError(
    'unreachable',
    `no member is reachable at ${addresses.join(', ')}`,
    'Check the network, and ask for another invitation.',
  )
}

function currentFleet(root: string): { readonly dir: string; readonly key: string } {
  const dir = fleetDirOf(root)
  const key = readFleetKey(dir)
  if (dir !== undefined && key !== undefined) return { dir, key }
  throw new UsageError("this machine has not joined the repository's fleet; run `skein init`")
}

async function renewKey(root: string, space: string): Promise<string> {
  saveFleetAccess(root, currentFleet(root).dir, { key: await remoteFleet(root).rotateKey(space), space })
  return 'Rotated the fleet key. Machines with push access rejoin within a few minutes. Invite the others again.'
}

export const repositoryCommands: readonly Command[] = [
  {
    name: 'init',
    summary: 'set up coordination for the coding agents of this git repository',
    description:
      "Adds Skein to the repository's Claude Code and Codex settings, and preserves the rest of these files. Commit them, and run `skein init` once in the clone on each other machine.",
    options: {
      cost: {
        help: "Also make Claude Code report its costs to this host's node, for all repositories of this user.",
      },
      local: { help: 'Coordinate only the agents on this host. Nothing is written to the git remote.' },
      'new-key': {
        help: 'Rotate the fleet key, which evicts machines without push access. The others rejoin automatically.',
      },
      remove: { help: 'Undo the setup.' },
    },
    examples: ['skein init', 'skein init --remove'],
    local: true,
    async run(call) {
      const { root, space: currentSpace } = await currentRepository(call)
      const isRemoved = call.has('remove')
      if (call.has('new-key')) return { data: { space: currentSpace }, text: await renewKey(root, currentSpace) }
      const { changed, skipped } = updateClientSettings(root, isRemoved, call.has('cost'))
      if (isRemoved) leaveFleet(root)
      const joined = isRemoved ? [] : [await joinFleet(call, root, currentSpace)]
      // Read the space name again. Joining may have changed it to the name that the fleet's first member chose.
      const { space } = await currentRepository(call)
      const name = space.replace('repo/', '')
      const files = changed.length === 0 ? 'No files changed.' : `Changed: ${changed.join('  ')}`
      const next = [
        'Claude Code and Codex ask once whether to trust these settings: start them here and accept.',
        `Issues are synced from GitHub with \`gh\`, or added by hand: skein issue 'Slow search'`,
        'Commit these files to share them with other machines. `skein init --remove` undoes the changes.',
        ...(isInPath('skein', call.environment)
          ? []
          : ['Agents run the command `skein`, which is not in your PATH: install it first.']),
      ]
      const summary = isRemoved
        ? [`Agents in ${name} are no longer coordinated.`, files]
        : [`Agents in ${name} are now coordinated.`, files, ...joined, ...next]
      return { data: { space, changed, skipped }, text: [...summary, ...skipped].join('\n'), ok: skipped.length === 0 }
    },
  },
  {
    name: 'issue',
    summary: 'add an issue for the coding agents of this git repository',
    description:
      "The issue's name is derived from its title, so adding it again has no effect. Without a title, each line of the file or of standard input becomes an issue.",
    args: [{ name: 'TITLE', optional: true, repeatable: true }],
    options: { file: { placeholder: 'FILE', help: 'A file with one issue per line.' } },
    examples: ["skein issue 'Slow search'", 'skein issue --file issues.txt', 'grep -rn TODO src | skein issue'],
    async run(call) {
      const { space } = await currentRepository(call)
      const [typed, file] = [call.args.join(' '), call.text('file')]
      if (typed === '' && file === undefined && process.stdin.isTTY) throw new UsageError('TITLE is required')
      const lines = typed === '' ? (await inputText(file)).split('\n') : [typed]
      const titles = lines.map((line) => line.trim()).filter((line) => line !== '')
      const data: { issue: string; added: boolean }[] = []
      for (const title of titles) {
        const name = slugOf(title)
        if (name === '') throw new UsageError(`title ${JSON.stringify(title)} must contain a letter or a digit`)
        const response = await call
          .client()
          .call('addTask', { space, task: `${issueName}/${name}`, ...newIssue(title) })
        data.push({ issue: name, added: response.added })
      }
      const text = data.map(({ issue: name, added }) => `${added ? 'added' : 'already exists'}: ${name}`).join('\n')
      return { data, text, note: 'Tell your agents to fix the open issues, or one by its name.' }
    },
  },
  {
    name: 'invite',
    summary: 'invite a machine that has no push access or no clone',
    description:
      'Prints a command for the other machine, and waits up to an hour for it to join. The invitation is single-use, and the two machines must be able to reach each other.',
    examples: ['skein invite'],
    local: true,
    async run(call) {
      const { root, space } = await currentRepository(call)
      const { key } = currentFleet(root)
      const [{ invite }, { connectToLocalNode, listenOf }, { expandWildcardAddresses }] = await Promise.all([
        import('@skein/coding-agents/invitation'),
        import('@skein/client/discovery'),
        import('@skein/coding-agents'),
      ])
      const client = await connectToLocalNode(call)
      try {
        const addresses = expandWildcardAddresses((await client.status()).listening)
        const ready = (line: string): void =>
          call.screen.line(`On the other machine, within an hour:\n\n  skein join ${line}\n`)
        const timeout = AbortSignal.timeout(invitationMs)
        const listen = listenOf(call.environment).replace(/\d+$/, '0')
        await invite({ key, space, node: client.node, addresses }, listen, ready, AbortSignal.any([call.stop, timeout]))
      } finally {
        await client.close()
      }
      return { data: { space }, text: 'The other machine has joined.' }
    },
  },
  {
    name: 'join',
    summary: 'join a fleet with an invitation from `skein invite`',
    args: [{ name: 'LINE' }],
    examples: ['skein join skj1_…@192.168.1.7:41234'],
    local: true,
    async run(call) {
      const { acceptInvitation } = await import('@skein/coding-agents/invitation')
      const root = worktreeOf(process.cwd())
      let [key, space, member] = ['', '', '']
      const join = async (welcome: Welcome): Promise<void> => {
        ;({ key, space } = welcome)
        member = await connectToInviter(welcome, call)
      }
      await acceptInvitation(call.args[0] ?? '', join, call.stop)
      const joined = `Joined ${space.replace('repo/', '')} and connected to ${member}.`
      // Quote the space name for the shell, because it comes from the inviter and may contain any characters.
      const start = `SKEIN_DIR=${dataDirForFleet(key)} SKEIN_SPACE=${quoted(space)} skein mcp --repository`
      if (root === undefined)
        return { data: { space, member }, text: `${joined}\nStart an agent's MCP server here with: ${start}` }
      const { skipped } = updateClientSettings(root, false, false)
      return { data: { space, member, skipped }, text: [joined, ...skipped].join('\n'), ok: skipped.length === 0 }
    },
  },
  {
    name: 'assignments',
    summary: 'list the coding agents of this git repository, with their issues, branches and files',
    examples: ['skein assignments', 'skein assignments --json'],
    async run(call) {
      const { space } = await currentRepository(call)
      const none: ResponseOf<'assignments'> = { agents: [], shared: [], free: 0 }
      const data = await call
        .client()
        .call('assignments', { space })
        .catch((error: unknown) => {
          // Treat `not_found` as no assignments, because the space does not exist until its first write.
          if (error instanceof CommandRejectedError && error.code === 'not_found') return none
          throw error
        })
      const nowMs = Date.now()
      const rows = data.agents.map(
        ({ agent, issue: id, title = '', since, branch = '', files, cost, isUnresponsive }) => [
          agent,
          id === undefined ? '' : `${issue(id)} ${title}`.trim(),
          durationText(nowMs - since),
          branch,
          files.slice(-2).join(' ') + (files.length > 2 ? ` +${files.length - 2}` : ''),
          cost === undefined ? '' : `$${cost.toFixed(2)}`,
          isUnresponsive === true ? { text: 'unresponsive', tone: 'bad' as const } : '',
        ],
      )
      const shared = data.shared.map(({ file, agents }) => `! ${file} is being changed by ${agents.join(' and ')}`)
      return {
        data,
        text: {
          columns: ['agent', 'issue', 'for', 'branch', 'files', 'cost', ''],
          rows,
          none: `no coding agents are active in ${space}. Run \`skein init\` to set them up`,
        },
        note: [...shared, countText(data.free, 'free issue')].join('\n'),
      }
    },
  },
]
