/** `skein peers --clocks`: the version vectors of all replicas of a space, as a matrix of replicas and origins. */
import { countText, durationText, oneLine } from '@skein/core/base'
import type { ReplicationStatus } from '@skein/core/plugin'
import { outageText } from '@skein/core/views'
import type { Call, Cell, CommandResult } from '../command.ts'
import { clock, type Screen } from '../terminal.ts'

type Clocks = NonNullable<ReplicationStatus['clocks']>
type Replica = Clocks['replicas'][number]

/** The number of spaces shown without `--space`. Each costs a request to every replica. */
const maxSpaces = 8
/** The width of the columns before the origins, apart from the node's name. */
const fixedColumnsWidth = 56

export async function showClocks(call: Call): Promise<CommandResult> {
  const client = call.client()
  const space = call.text('space')
  const status = await client.call('replication', { space })
  const others = space === undefined ? status.spaces.filter(({ name }) => name !== status.clocks?.space) : []
  const spaces = status.clocks === undefined ? [] : [status.clocks]
  for (const { name } of others.slice(0, maxSpaces - 1)) {
    const { clocks } = await client.call('replication', { space: name })
    if (clocks !== undefined) spaces.push(clocks)
  }

  const { node, nodes, nodeCount, unreachable, spaceCount } = status
  const notes: string[] = []
  if (unreachable !== undefined) {
    const since = unreachable.sinceMs === undefined ? undefined : clock(unreachable.sinceMs)
    notes.push(`${outageText(unreachable.count, nodeCount, since)}. Their writes since then are not counted.`)
  }
  if (nodes.length < nodeCount) notes.push(`Showing ${nodes.length} of ${nodeCount} nodes.`)
  if (space === undefined && spaces.length < spaceCount) {
    notes.push(`Showing ${spaces.length} of ${spaceCount} spaces. Choose another with --space.`)
  }
  return {
    data: { node, nodes, unreachable, spaces },
    text: spaces.map((clocks) => formatMatrix(clocks, status, call.screen)).join('\n\n') || 'no spaces yet',
    ...(notes.length > 0 && { note: notes.join('\n') }),
  }
}

function formatMatrix(clocks: Clocks, status: ReplicationStatus, screen: Screen): string {
  const nodes = new Map(status.nodes.map((node) => [node.node, node]))
  const nameWidth = Math.max(...status.nodes.map(({ name }) => name.length))
  const shown = originsThatFit(clocks, screen.isTerminal ? screen.columns - fixedColumnsWidth - nameWidth : Infinity)
  const rows = clocks.replicas.map((replica): Cell[] => {
    const { name = replica.node, state = 'alive', reachable = true } = nodes.get(replica.node) ?? {}
    const isOwn = replica.node === status.node
    return [
      name,
      isOwn ? 'this node' : reachable ? state : { text: 'unreachable', tone: 'bad' },
      isOwn ? '' : reportCell(replica),
      rootCell(replica),
      lacksCell(replica, status.unreachable !== undefined),
      ...shown.map((index) => sequenceCell(clocks, replica, index)),
    ]
  })
  const header = [
    'NODE',
    'STATE',
    'REPORT',
    'ROOT',
    'LACKS',
    ...shown.map((index) => clocks.origins[index]?.name ?? ''),
  ]
  const omitted = clocks.originCount - shown.length
  const title = `space ${oneLine(clocks.space)}: ${countText(clocks.originCount, 'origin')}${omitted > 0 ? `, ${omitted} not shown` : ''}`
  return [title, ...screen.align([header.map((text) => ({ text, tone: 'dim' })), ...rows])].join('\n')
}

/** Returns the indexes of the origins that fit into `width` columns, preferring those that some replica lacks. */
function originsThatFit(clocks: Clocks, width: number): number[] {
  const candidates = clocks.origins.map(({ name, newest }, index) => {
    const cells = clocks.replicas.map((replica) => sequenceCell(clocks, replica, index))
    return {
      index,
      lacking: clocks.replicas.reduce((sum, { vector }) => sum + newest - (vector?.[index] ?? newest), 0),
      width: 2 + Math.max(name.length, ...cells.map(({ text }) => text.length)),
    }
  })
  const shown: number[] = []
  let remaining = width
  for (const candidate of candidates.sort((a, b) => b.lacking - a.lacking)) {
    remaining -= candidate.width
    if (remaining < 0 && shown.length > 0) break
    shown.push(candidate.index)
  }
  return shown.sort((a, b) => a - b)
}

function sequenceCell({ origins }: Clocks, { vector, stale }: Replica, index: number): Exclude<Cell, string> {
  const seq = vector?.[index]
  if (seq === undefined) return { text: '?', tone: 'dim' }
  const lacks = (origins[index]?.newest ?? seq) - seq
  return lacks > 0
    ? { text: `${seq} (-${lacks})`, tone: 'warning' }
    : { text: String(seq), tone: stale ? 'dim' : 'good' }
}

function reportCell({ reportAgeMs, stale, distant }: Replica): Cell {
  if (distant === true) return { text: 'not asked', tone: 'dim' }
  if (reportAgeMs === undefined) return { text: 'none', tone: 'warning' }
  return stale ? { text: `${durationText(reportAgeMs)}, stale`, tone: 'warning' } : durationText(reportAgeMs)
}

function rootCell({ root, stale }: Replica): Cell {
  if (root === undefined || stale) return { text: '?', tone: 'dim' }
  const hash = root.hash.slice(0, 8)
  if (root.verdict === 'different') return { text: `${hash} differs`, tone: 'bad' }
  return { text: hash, tone: root.verdict === 'equal' ? 'good' : 'warning' }
}

/**
 * A stale report gives only an upper bound, because the peer may have received more since. While nodes are unreachable,
 * every replica may lack changes that are unknown here.
 */
function lacksCell({ lacks, stale }: Replica, hasOutage: boolean): Cell {
  if (lacks === undefined || (stale && lacks === 0)) return { text: '?', tone: 'dim' }
  if (lacks === 0) return hasOutage ? '0 known' : '0'
  return { text: `${stale ? '<= ' : ''}${lacks}`, tone: 'warning' }
}
