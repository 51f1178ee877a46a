/** CLI commands that coordinate coding agents in a git repository. */
import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, rmdirSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { countText, durationText } from '../../src/base/readable.ts'
import { clientFiles, costFile, type ClientFile } from './client-files.ts'
import {
  dataDirForFleet,
  fleetDirOf,
  fleetKeyIn,
  saveFleetAccess,
  leaveFleet,
  readRepositorySpace,
  spaceAt,
} from '../cli/fleet-dir.ts'
import { remoteFleet } from './remote-fleet.ts'
import { worktreeOf } from '../cli/git.ts'
import type { Welcome } from './invitation.ts'
import { issueName, newIssue, slugOf } from './at-work.ts'
import { inputText } from '../cli/files.ts'
import { issue } from './words.ts'
import type { ResponseOf } from '../../src/service/calls.ts'
import { UnreachableError, CommandRejectedError, UsageError, type Call, type Command } from '../cli/command.ts'
import { quoted } from '../cli/program.ts'

/** Throws on a file in another encoding, which rewriting would corrupt. */
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

async function currentRepository(call: Call): Promise<{ readonly root: string; readonly space: string }> {
  const cwd = process.cwd()
  const root = worktreeOf(cwd)
  const space = await spaceAt(root ?? cwd)
  if (root === undefined || space === undefined) {
    const reason = root === undefined ? 'is in no worktree of a git repository' : 'has neither a remote nor a commit'
    throw new UsageError(`${root ?? cwd} ${reason}`)
  }
  return { root, space: call.environment['SKEIN_SPACE'] || space }
}

function isInPath(name: string, { PATH = '' }: Call['environment']): boolean {
  return PATH.split(delimiter).some((dir) => ['', '.cmd'].some((ending) => existsSync(join(dir, name + ending))))
}

/** How long to wait for a member to respond. Members check for join requests every 10 s. */
const joinTimeoutMs = 60_000
const invitationMs = 3_600_000

/**
 * Joins or founds the repository's fleet, which is open to anyone who may push to the remote. Without a fleet, this
 * machine's agents get a standalone node.
 */
async function joinFleet(call: Call, root: string, localSpace: string): Promise<string> {
  const before = fleetDirOf(root)
  const dir = before ?? dataDirForFleet(localSpace)
  const key = fleetKeyIn(dir)
  saveFleetAccess(root, dir, { ...(key !== undefined && { key }), space: readRepositorySpace(dir) ?? localSpace })
  if (key !== undefined)
    return `This machine takes part${before === undefined ? ', also with this clone' : ' already'}.`
  if (call.has('local')) return 'Only the agents of this machine share work.'
  try {
    const timeout = AbortSignal.timeout(joinTimeoutMs)
    const onWaiting = (): void =>
      call.screen.complain('Waiting for a member, for a minute at most. A machine that takes part has to be on.')
    const [{ findNode }, { endNode }] = await Promise.all([
      import('../cli/reach-node.ts'),
      import('../client/start-node.ts'),
    ])
    const { isNew, ...fleet } = await remoteFleet(root).enter(
      localSpace,
      onWaiting,
      AbortSignal.any([call.stop, timeout]),
    )
    saveFleetAccess(root, dir, fleet)
    await endNode(dir)
    // The next command waits for the node.
    await findNode(call, { isPatient: false })
    return isNew
      ? 'You are the first. On another machine, run `skein init` in its clone.'
      : 'A member has let this machine in. Its agents share work with those of the others.'
  } catch (error) {
    const isTimeout = (error as Error).name === 'AbortError'
    const advice = 'no member has answered. Run any command of `skein` in a clone that takes part'
    const reason = isTimeout ? advice : (error as Error).message
    return `Only the agents of this machine share work: ${reason}. \`skein init\` tries again.`
  }
}

/** Adds Skein to the clients' settings, or removes it. */
function updateClientSettings(
  root: string,
  isRemoved: boolean,
  hasCosts: boolean,
): { changed: string[]; left: string[] } {
  const changed: string[] = []
  const left: string[] = []
  const write = (dir: string, { path, change, byHand }: ClientFile): void => {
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
      const hint = isRemoved ? '' : ` Add this by hand:\n${byHand}`
      left.push(`${displayPath} was left as it is: ${(error as Error).message}.${hint}`)
    }
  }
  for (const file of clientFiles) write(root, file)
  if (hasCosts) write(homedir(), costFile)
  return { changed, left }
}

/**
 * Connects the fleet's local node to the inviting member, through which it learns of all others. Returns a live
 * member's name.
 */
async function connectToInviter({ key, space, node, addresses }: Welcome, call: Call): Promise<string> {
  const dir = dataDirForFleet(key)
  saveFleetAccess(process.cwd(), dir, { key, space })
  const [{ nodeOfFleet }, { shareNode }] = await Promise.all([
    import('../cli/reach-node.ts'),
    import('../client/open-or-connect.ts'),
  ])
  const client = await shareNode({ ...(await nodeOfFleet(dir, call.environment)), join: addresses })
  try {
    // A node that is already running has not read `join`.
    for (const address of addresses) if (node) await client.call('meetPeer', { node, address })
    for (const untilMs = Date.now() + joinTimeoutMs; Date.now() < untilMs && !call.stop.aborted; await sleep(200)) {
      const peer = (await client.status()).peers.find(({ state }) => state === 'alive')
      if (peer !== undefined) return peer.name ?? peer.node
    }
  } finally {
    await client.close()
  }
  throw new UnreachableError(
    'unreachable',
    `no member answers at ${addresses.join(', ')}`,
    'Check the network, and ask for another invitation.',
  )
}

function currentFleet(root: string): { readonly dir: string; readonly key: string } {
  const dir = fleetDirOf(root)
  const key = fleetKeyIn(dir)
  if (dir !== undefined && key !== undefined) return { dir, key }
  throw new UsageError('this machine takes part in no fleet of this repository: run `skein init`')
}

async function renewKey(root: string, space: string): Promise<string> {
  saveFleetAccess(root, currentFleet(root).dir, { key: await remoteFleet(root).renew(space), space })
  return 'The fleet has a new key. The other machines get it within a few minutes, if they may push. Invite the others again.'
}

export const repositoryCommands: readonly Command[] = [
  {
    name: 'init',
    says: 'let the coding agents of this git repository share who does what',
    more: 'It adds Skein to the settings of Claude Code and Codex in the repository. The rest of these files stays as it is. Commit them, and run `skein init` once in the clone of each other machine.',
    options: {
      cost: {
        help: 'Also let Claude Code tell its costs to the node of this host, in all repositories of this user.',
      },
      local: { help: 'Only the agents of this host. Nothing is written to the git remote.' },
      'new-key': { help: 'Put everybody out who may no longer push. The others come back by themselves.' },
      remove: { help: 'Take it back.' },
    },
    examples: ['skein init', 'skein init --remove'],
    local: true,
    async run(call) {
      const { root, space: currentSpace } = await currentRepository(call)
      const isRemoved = call.has('remove')
      if (call.has('new-key')) return { data: { space: currentSpace }, text: await renewKey(root, currentSpace) }
      const { changed, left } = updateClientSettings(root, isRemoved, call.has('cost'))
      if (isRemoved) leaveFleet(root)
      const joined = isRemoved ? [] : [await joinFleet(call, root, currentSpace)]
      // Read the space again, because the fleet's founder chose its name.
      const { space } = await currentRepository(call)
      const name = space.replace('repo/', '')
      const files = changed.length === 0 ? 'Nothing had to be changed.' : `Changed: ${changed.join('  ')}`
      const next = [
        'Claude Code and Codex ask once whether you trust this: start them here, and agree.',
        `Issues come from GitHub by \`gh\`, or from you: skein issue 'Slow search'`,
        'Commit these files, for all machines. `skein init --remove` takes them back.',
        ...(isInPath('skein', call.environment)
          ? []
          : ['The agents start the command `skein`, which is not in your PATH yet: install it first.']),
      ]
      const summary = isRemoved
        ? [`Agents in ${name} no longer share who does what.`, files]
        : [`Agents in ${name} now share who does what.`, files, ...joined, ...next]
      return { data: { space, changed, left }, text: [...summary, ...left].join('\n'), yes: left.length === 0 }
    },
  },
  {
    name: 'issue',
    says: 'enter an issue for the coding agents of this git repository',
    more: 'Its name follows from the title, so entering it again changes nothing. Without a title, each line of the file or of standard input is an issue.',
    args: [{ name: 'TITLE', optional: true, many: true }],
    options: { file: { takes: 'FILE', help: 'A file with an issue on each line.' } },
    examples: ["skein issue 'Slow search'", 'skein issue --file issues.txt', 'grep -rn TODO src | skein issue'],
    async run(call) {
      const { space } = await currentRepository(call)
      const [typed, file] = [call.args.join(' '), call.text('file')]
      if (typed === '' && file === undefined && process.stdin.isTTY) throw new UsageError('TITLE is missing')
      const lines = typed === '' ? (await inputText(file)).split('\n') : [typed]
      const titles = lines.map((line) => line.trim()).filter((line) => line !== '')
      const data: { issue: string; added: boolean }[] = []
      for (const title of titles) {
        const name = slugOf(title)
        if (name === '') throw new UsageError(`${JSON.stringify(title)} has neither a letter nor a number`)
        const response = await call
          .client()
          .call('addTask', { space, task: `${issueName}/${name}`, ...newIssue(title) })
        data.push({ issue: name, added: response.added })
      }
      const text = data.map(({ issue: name, added }) => `${added ? 'entered' : 'known already'}: ${name}`).join('\n')
      return { data, text, note: 'Tell your agents to fix the open issues, or one by its name.' }
    },
  },
  {
    name: 'invite',
    says: 'let a machine take part that may not push, or has no clone',
    more: 'It prints a command for the other machine, and waits until that one has joined, for an hour at most. The command works once, and the two machines must reach each other.',
    examples: ['skein invite'],
    local: true,
    async run(call) {
      const { root, space } = await currentRepository(call)
      const { key } = currentFleet(root)
      const [{ invite }, { reach, listenOf }, { atEachAddress }] = await Promise.all([
        import('./invitation.ts'),
        import('../cli/reach-node.ts'),
        import('./remote-fleet.ts'),
      ])
      const client = await reach(call)
      try {
        const addresses = atEachAddress((await client.status()).listening)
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
    says: 'take part by an invitation, which `skein invite` prints',
    args: [{ name: 'LINE' }],
    examples: ['skein join skj1_…@192.168.1.7:41234'],
    local: true,
    async run(call) {
      const { acceptInvitation } = await import('./invitation.ts')
      const root = worktreeOf(process.cwd())
      let [key, space, member] = ['', '', '']
      const join = async (welcome: Welcome): Promise<void> => {
        ;({ key, space } = welcome)
        member = await connectToInviter(welcome, call)
      }
      await acceptInvitation(call.args[0] ?? '', join, call.stop)
      const met = `This machine takes part in ${space.replace('repo/', '')}, and has met ${member}.`
      // The inviter chose the name of the space.
      const start = `SKEIN_DIR=${dataDirForFleet(key)} SKEIN_SPACE=${quoted(space)} skein mcp --repository`
      if (root === undefined)
        return { data: { space, member }, text: `${met}\nStart the tools of an agent here with: ${start}` }
      const { left } = updateClientSettings(root, false, false)
      return { data: { space, member, left }, text: [met, ...left].join('\n'), yes: left.length === 0 }
    },
  },
  {
    name: 'now',
    says: 'list the coding agents of this git repository, with their issues, branches and files',
    examples: ['skein now', 'skein now --json'],
    async run(call) {
      const { space } = await currentRepository(call)
      const none: ResponseOf<'atWork'> = { agents: [], shared: [], free: 0 }
      const data = await call
        .client()
        .call('atWork', { space })
        .catch((error: unknown) => {
          // The space does not exist until its first write.
          if (error instanceof CommandRejectedError && error.code === 'not_found') return none
          throw error
        })
      const nowMs = Date.now()
      const rows = data.agents.map(({ agent, issue: id, title = '', since, branch = '', files, cost, isGone }) => [
        agent,
        id === undefined ? '' : `${issue(id)} ${title}`.trim(),
        durationText(nowMs - since),
        branch,
        files.slice(-2).join(' ') + (files.length > 2 ? ` +${files.length - 2}` : ''),
        cost === undefined ? '' : `$${cost.toFixed(2)}`,
        isGone === true ? { text: 'gone', tone: 'bad' as const } : '',
      ])
      const shared = data.shared.map(({ file, agents }) => `! ${file} is changed by ${agents.join(' and ')}`)
      return {
        data,
        text: {
          columns: ['agent', 'issue', 'for', 'branch', 'files', 'cost', ''],
          rows,
          none: `no coding agent is at work in ${space}. \`skein init\` lets them take part`,
        },
        note: [...shared, countText(data.free, 'free issue')].join('\n'),
      }
    },
  },
]
