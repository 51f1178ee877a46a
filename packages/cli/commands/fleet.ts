/** Commands that report the state of the node and its fleet: health, sync status and lagging peers. */
import { errorTable } from '../../../src/base/errors.ts'
import { limits } from '../../../src/base/limits.ts'
import { countText, oneLine, durationText } from '../../../src/base/readable.ts'
import type { SpaceStatus } from '../../../src/node/api/space-handle.ts'
import type { ArbiterStatus } from '../../../src/node/fleet/checked-arbiter.ts'
import { liveOwner, type Owner } from '../../../src/node/storage/data-dir.ts'
import type { PeerView } from '../../../src/service/fleet-view.ts'
import type { NodeView } from '../../../src/service/service.ts'
import { pagesOf, longRequestTimeoutMs, type Client } from '../client.ts'
import { UsageError, type CommandResult, type Cell, type Command, type Tone } from '../command.ts'
import { dirOf, explicitNodeOf, toDialableUrl } from '../reach-node.ts'
import { agoText, sizeText } from '../screen.ts'
import { verifyNodeAudit, verifyAuditFile } from './audit.ts'

const optionalSpace = { name: 'SPACE', optional: true } as const

/** Describes the node's process: when it started, what started it, and when it will exit. */
function processLine({ pid, since, startedBy, starter = 'skein', stays }: Owner): string {
  const started = `${pid}, started ${agoText(Date.now() - Date.parse(since))}`
  if (startedBy === undefined) return `${started} by a person or a program, and stays until that stops it`
  const end = stays === undefined ? '' : `. It ends ${durationText(stays.ms)} after its last client`
  return `${started} by \`${starter}\`${end}${stays?.why === undefined ? '' : `, as ${stays.why}`}`
}

export const fleetCommands: readonly Command[] = [
  {
    name: 'spaces',
    says: 'list spaces',
    examples: ['skein spaces'],
    async run(call) {
      const spaces = await spacesOf(call.client())
      const rows = spaces.map(({ name, entries, siblings, logBytes, root }) => [
        name,
        String(entries),
        String(siblings),
        sizeText(logBytes),
        root,
      ])
      return {
        data: spaces,
        text: { columns: ['space', 'entries', 'values', 'log', 'root'], rows, none: 'no spaces yet' },
      }
    },
  },
  {
    name: 'spaces delete',
    says: 'delete a space on every node',
    more: 'Without --yes it only shows what would be deleted. Nodes that are away delete it when they return. The name can be used again.',
    args: [{ name: 'SPACE' }],
    options: { yes: { help: 'Delete it.' } },
    examples: ['skein spaces delete run-17', 'skein spaces delete run-17 --yes'],
    async run(call) {
      const [space = ''] = call.args
      const { entries } = await call.client().call('space', { space })
      const description = `${oneLine(space)} with ${countText(entries, 'entry', 'entries')}`
      const isConfirmed = call.has('yes')
      if (isConfirmed) await call.client().call('deleteSpace', { space })
      const text = isConfirmed ? `deleted ${description}` : `--yes would delete ${description}, at every node`
      return { data: { space, entries, deleted: isConfirmed }, text, yes: isConfirmed }
    },
  },
  {
    name: 'status',
    says: 'tell the worst trouble of the fleet, and show the state of this node',
    more: '`skein tonight` lists all troubles. Exits with 1 if this node refuses writes, is behind, or should know other nodes and reaches none. A node that will not return counts until you run `peers forget`.',
    examples: ['skein status', 'skein status --json'],
    async run(call) {
      const client = call.client()
      const { status, isFlowing } = await sampleSyncStatus(() => statusOf(client))
      // Older nodes do not have the `health` operation.
      const { says = '', troubles: [worst] = [] } = (await client.call('health').catch(() => undefined)) ?? {}
      const owner = explicitNodeOf(call) === undefined ? liveOwner(dirOf(call)) : undefined
      const processInfo = owner && { ...owner, options: undefined, http: owner.http && toDialableUrl(owner.http) }
      const { line, tone } = describeSyncStatus(status, isFlowing)
      const { screen } = call
      const rows = status.spaces.map(({ name, entries, logBytes, root }) => [
        '',
        `${oneLine(name)}: ${countText(entries, 'entry', 'entries')}, ${sizeText(logBytes)} of log, root ${root.slice(0, 16)}`,
      ])
      const facts = [
        ['node', status.node],
        ['version', versionsLine(status)],
        ...(owner === undefined ? [] : [['process', processLine(owner)]]),
        ['state', status.state === 'open' ? 'open' : `${status.state}: the disk refuses writes`],
        ['disk', status.waitingBytes === 0 ? 'has everything' : `${sizeText(status.waitingBytes)} wait for it`],
        ['synced', line],
        [
          'peers',
          `${peersLine(status.peers)}${status.addresses?.length ? `; this one is at ${status.addresses.join(', ')}` : ''}`,
        ],
        ...unreachedLines(status).map((line) => ['join', line]),
        ...(status.arbiter === undefined ? [] : [['arbiter', arbiterLine(status.arbiter)]]),
        ...(status.bucket === undefined ? [] : [['bucket', bucketLine(status.bucket)]]),
        ['spaces', status.spaces.length === 0 ? 'none yet' : String(status.spaces.length)],
      ].map(([name = '', value = '']) => `${name.padEnd(8)}${name === 'synced' ? screen.paint(tone, value) : value}`)
      const spaces = rows.map(([, line = '']) => `        ${line}`)
      const notes = status.spaces.flatMap((space) => originLimitWarning(space) ?? [])
      if (worst !== undefined) notes.push(`${worst.says}. ${worst.does}`)
      const damages = status.scrubbed?.damages ?? 0
      if (damages > 0) notes.unshift(`${countText(damages, 'damaged place')} on the disk: see the log`)
      return {
        data: { ...status, process: processInfo },
        text: [...(says ? [`${says}.`] : []), ...facts, ...spaces].join('\n'),
        ...(notes.length > 0 && { note: notes.join('\n') }),
        yes: status.state === 'open' && tone !== 'bad',
      }
    },
  },
  {
    name: 'peers',
    says: 'list the other nodes (`peers ls`)',
    examples: ['skein peers'],
    run: (call) => peers(call.client()),
  },
  {
    name: 'peers ls',
    says: 'list the other nodes, and how far behind each is',
    more: 'LACKS: changes of this node that the peer does not have on disk yet. HAS MORE: the other way round. ROSTER: history is kept for this node. STUCK ON: the node that keeps old history from being deleted.',
    examples: ['skein peers ls', 'skein peers ls --json'],
    run: (call) => peers(call.client()),
  },
  {
    name: 'peers forget',
    says: 'no longer keep history for a node that will not return',
    more: 'Stop the node first: a connected node cannot be forgotten, and one that still runs comes back within seconds. To lock out a node that you cannot stop, change the fleet key with `skein key rotate`. A forgotten node that returns catches up by comparing everything.',
    args: [{ name: 'NODE' }],
    examples: ['skein peers forget 6dedb4efc6684685'],
    async run(call) {
      const [node = ''] = call.args
      const data = await call.client().call('forget', { node })
      return { data, text: `${node} is forgotten. If it still runs, it comes back: stop it, or change the fleet key.` }
    },
  },
  {
    name: 'peers roster',
    says: 'list the nodes for which history is kept; with NODE, add one',
    args: [{ name: 'NODE', optional: true }],
    examples: ['skein peers roster', 'skein peers roster 6dedb4efc6684685'],
    async run(call) {
      const [node] = call.args
      const client = call.client()
      const { roster } = await (node === undefined ? client.call('roster') : client.call('enrol', { node }))
      return { data: roster, text: roster.join('\n') || 'none' }
    },
  },
  {
    name: 'sync',
    says: 'compare with all other nodes now, and exchange what is missing',
    args: [optionalSpace],
    examples: ['skein sync', 'skein sync tasks'],
    async run(call) {
      call.screen.progress('comparing …')
      const { sessions } = await call
        .client()
        .call('sync', { space: call.args[0] }, { timeoutMs: longRequestTimeoutMs })
      const tones = { equal: 'good', synced: 'good', failed: 'bad' } as const
      const rows = sessions.map(({ space, peer, outcome, deltas, cells, sizeBytes }): Cell[] => [
        space,
        peer,
        { text: outcome, tone: tones[outcome] },
        String(deltas),
        String(cells),
        sizeText(sizeBytes),
      ])
      const columns = ['space', 'peer', 'outcome', 'deltas', 'cells', 'bytes']
      const none = 'no peers to sync with'
      return {
        data: sessions,
        text: { columns, rows, none },
        yes: sessions.every(({ outcome }) => outcome !== 'failed'),
      }
    },
  },
  {
    name: 'verify',
    says: 'check that all nodes have the same content; with --audit, that the audit is complete',
    more: 'Compares a hash over all content. Undecided: the nodes were at different moments, which is normal while programs write; try again. Unreachable: the node is away or does not answer; if it will not return, use `peers forget`. Namesake: it has another space of that name (`space_apart`). Exits with 1 unless all are equal.',
    args: [optionalSpace],
    options: {
      audit: { help: 'Check that no line of the audit was changed, removed or added.' },
      file: { takes: 'FILE', help: 'With --audit: check an exported copy. This needs no node.' },
    },
    examples: ['skein verify', 'skein verify tasks --json', 'skein verify --audit'],
    async run(call) {
      if (call.has('audit')) {
        if (call.args.length > 0) throw new UsageError('--audit checks the whole node, not one space')
        const file = call.text('file')
        return file === undefined ? verifyNodeAudit(call) : verifyAuditFile(file)
      }
      call.screen.progress('verifying …')
      const response = await call.client().call('verify', { space: call.args[0] }, { timeoutMs: longRequestTimeoutMs })
      const tones = {
        equal: 'good',
        different: 'bad',
        undecided: 'doubtful',
        unreachable: 'doubtful',
        namesake: 'bad',
      } as const
      const rows = response.spaces.flatMap(({ space, root, peers: others }): Cell[][] =>
        others.length === 0
          ? [[space, '', { text: 'no peers', tone: 'dim' }, root, '']]
          : others.map(({ node, verdict, root: theirs, keys }) => [
              space,
              node,
              { text: verdict, tone: tones[verdict] },
              theirs === undefined || theirs === root ? root : `${root} here, ${theirs} there`,
              keys.join(', '),
            ]),
      )
      return {
        data: response,
        text: { columns: ['space', 'peer', 'verdict', 'root', 'differing keys'], rows, none: 'no spaces yet' },
        yes: response.equal,
      }
    },
  },
]

export async function spacesOf(client: Client): Promise<readonly SpaceStatus[]> {
  return (await Array.fromAsync(pagesOf(client, 'spaces', { limit: 1000 }))).flatMap(({ spaces }) => spaces)
}

/** Formats this node's version, and names any live peers that run a different one, as during an upgrade. */
function versionsLine({ version: own, peers: all }: Pick<NodeView, 'version' | 'peers'>): string {
  const differing = all.filter(({ state, version }) => state === 'alive' && version !== '' && version !== own)
  const others = [...Map.groupBy(differing, ({ version }) => version)]
  const parts = others.map(([version, group]) => {
    const names = group.slice(0, maxNamedPeers).map(({ node, name }) => oneLine(name ?? node))
    return `${version} on ${names.join(', ')}${group.length > maxNamedPeers ? ` and ${group.length - maxNamedPeers} more` : ''}`
  })
  return parts.length === 0 ? own : `${own}; other nodes differ: ${parts.join('; ')}`
}

function bucketLine({ name, requests, snapshotMs }: NonNullable<NodeView['bucket']>): string {
  const snapshot = snapshotMs === undefined ? 'no snapshot yet' : `last snapshot ${agoText(Date.now() - snapshotMs)}`
  return `${name}, ${snapshot}, ${countText(requests, 'request')} since the start`
}

function arbiterLine({ name, state, why = 'it does not answer' }: ArbiterStatus): string {
  return state === 'up' ? name : `${name}. Exclusive work waits: ${why}`
}

function statusOf(client: Client): Promise<NodeView> {
  return client.call('status')
}

async function peers(client: Client): Promise<CommandResult> {
  const response = await client.call('peers')
  const lines = unreachedLines(response)
  return {
    data: response.peers,
    text: { columns: peerColumns, rows: response.peers.map(peerRow), none: 'no other nodes are known' },
    ...(lines.length > 0 && { note: lines.join('\n') }),
  }
}

function unreachedLines({ unreached }: Pick<NodeView, 'unreached'>): string[] {
  return unreached.map(({ address, why }) => oneLine(why.includes(address) ? why : `${address}: ${why}`))
}

const peerColumns: readonly string[] = [
  'node',
  'name',
  'version',
  'state',
  'heard',
  'lacks',
  'has more',
  'queue',
  'roster',
  'stuck on',
  // Last, because an address can be long and tables are truncated to the terminal width.
  'address',
]

const stateTones: Readonly<Record<PeerView['state'], Tone>> = {
  alive: 'good',
  suspect: 'doubtful',
  dead: 'bad',
  left: 'dim',
  unknown: 'dim',
}

function peerRow(peer: PeerView): Cell[] {
  const { node, name = '', version, address = '', state, heardMs, queueBytes, onRoster, stuck = '' } = peer
  return [
    node,
    name,
    oneLine(version),
    { text: state, tone: stateTones[state] },
    // For a forgotten peer, the node has only what other nodes report about it.
    heardMs === undefined ? (state === 'unknown' ? 'never' : '') : agoText(heardMs),
    lagText(peer, 'there'),
    lagText(peer, 'here'),
    queueBytes === 0 ? '' : sizeText(queueBytes),
    onRoster ? 'yes' : '',
    stuck,
    address,
  ]
}

/** Formats the number of changes missing on one side. Returns an empty string if none are known to be missing. */
function lagText({ lacks }: PeerView, side: 'here' | 'there'): string {
  return lacks[side] === 0 ? '' : countText(lacks[side], 'change')
}

/** Returns a warning once a space has reached half of its origin limit, long before it rejects new origins. */
export function originLimitWarning({ name, origins }: Pick<SpaceStatus, 'name' | 'origins'>): string | undefined {
  if (origins < limits.spaceOrigins / 2) return undefined
  return `${oneLine(name)} has ${origins} origins of at most ${limits.spaceOrigins}. ${errorTable.too_many_origins.action}`
}

const isReachable = ({ state }: PeerView): boolean => state === 'alive' || state === 'suspect'

/** Maximum number of peers named in one sentence. */
const maxNamedPeers = 3

/** Exceeds the propagation time of a change in a healthy fleet. Untuned. */
const recheckDelayMs = 300

/**
 * Reads the node's status, and reads it again after a delay if changes are missing: under write load some changes are
 * always in flight, even to a node that keeps up. `isFlowing` means that the changes missing at first have arrived, and
 * only newer ones are missing.
 */
export async function sampleSyncStatus(
  fetchStatus: () => Promise<NodeView>,
): Promise<{ status: NodeView; isFlowing: boolean }> {
  const first = await fetchStatus()
  if (first.fleet.gaps === 0 && first.fleet.joining !== true) return { status: first, isFlowing: false }
  await new Promise((resolve) => setTimeout(resolve, recheckDelayMs))
  const status = await fetchStatus()
  return { status, isFlowing: status.fleet.lagMs < recheckDelayMs }
}

/** Summarizes in one sentence whether the node is in sync. */
export function describeSyncStatus(
  status: NodeView,
  isFlowing: boolean = false,
): { readonly line: string; readonly tone: Tone } {
  const { state, peers: all, fleet } = status
  if (state !== 'open') return { line: `the node accepts no writes: ${state}`, tone: 'bad' }
  if (fleet.gaps > 0 && !isFlowing) {
    const since = fleet.lagMs === 0 ? '' : `, the oldest for ${durationText(fleet.lagMs)}`
    const description = `${countText(fleet.gaps, 'change')} of other nodes missing here${since}`
    return { line: `no: ${description}`, tone: 'bad' }
  }
  const reachable = all.filter(isReachable)
  if (reachable.length === 0) return describeIsolated(status)
  if (fleet.joining === true)
    return { line: 'no: this node does not have everything yet that the others had when it came', tone: 'bad' }
  const apart = reachable.flatMap(({ node, apart }) => apart.map((name) => `${oneLine(name)} at ${node}`))
  if (apart.length > 0)
    return { line: `no: these nodes have another space of the same name: ${apart.join(', ')}`, tone: 'bad' }
  const unheld = reachable.find((peer) => peer.unheld > 0)
  if (unheld !== undefined) {
    const spaceCount = countText(unheld.unheld, 'space')
    return { line: `no: ${spaceCount} of ${unheld.node} did not fit here; see the log`, tone: 'bad' }
  }
  const behind = all.filter((peer) => (isReachable(peer) || peer.onRoster) && lagText(peer, 'there') !== '')
  if (behind.length > 0) {
    const names = behind
      .slice(0, maxNamedPeers)
      .map((peer) => `${peer.node} (${isReachable(peer) ? '' : 'away, '}${lagText(peer, 'there')})`)
    const more = behind.length > maxNamedPeers ? ` and ${behind.length - maxNamedPeers} more` : ''
    return { line: `this node has everything; not confirmed yet by ${names.join(', ')}${more}`, tone: 'doubtful' }
  }
  return { line: `yes, with ${countText(reachable.length, 'other node')}`, tone: 'good' }
}

/** A node that reaches no peer cannot know what it is missing. It is in sync only if it expects no peers. */
function describeIsolated({ peers: all, join, addresses }: NodeView): ReturnType<typeof describeSyncStatus> {
  const expected = all.filter(({ onRoster }) => onRoster)
  if (expected.length > 0)
    return { line: `no: none of ${countText(expected.length, 'other node')} can be reached`, tone: 'bad' }
  const seeds = join.filter((address) => !addresses.includes(address))
  if (seeds.length > 0) return { line: `no: no other node was reached yet through ${seeds.join(', ')}`, tone: 'bad' }
  return { line: `no other node is ${all.length === 0 ? 'known' : 'expected'}`, tone: 'dim' }
}

function peersLine(all: readonly PeerView[]): string {
  const counts = (['alive', 'suspect', 'dead', 'left', 'unknown'] as const).map(
    (state) => [state, all.filter((peer) => peer.state === state).length] as const,
  )
  return (
    counts
      .filter(([, count]) => count > 0)
      .map(([state, count]) => `${count} ${state}`)
      .join(', ') || 'none'
  )
}
