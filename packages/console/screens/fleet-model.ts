/** What the panels of the fleet's screens share: the state of each node in words, number formats, and their own width. */
import type { RefObject } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import type { ReplicationStatus } from '@skein/core/plugin'
import type { Shape } from '../components.ts'

export type SpaceClocks = NonNullable<ReplicationStatus['clocks']>
export type ReplicaReport = SpaceClocks['replicas'][number]

export type FleetNode = ReplicationStatus['nodes'][number] & {
  readonly isOwn: boolean
  /** The node's replica of the selected space. Undefined if it does not replicate that space. */
  readonly replica: ReplicaReport | undefined
  readonly shape: Shape
  readonly condition: string
  /** How many changes of the selected space the node lacks, as far as is known. */
  readonly lacksText: string
}

/** Whether the node that serves the page has peers, but a link to none. */
export const isIsolated = ({ nodes, nodeCount }: ReplicationStatus): boolean =>
  nodeCount > 1 && nodes.length === nodeCount && !nodes.some(({ linked }) => linked)

export function describeNodes(status: ReplicationStatus): readonly FleetNode[] {
  const { node: own, nodes, clocks, unreachable } = status
  const hasNoLink = isIsolated(status)
  const replicas = new Map(clocks?.replicas.map((replica) => [replica.node, replica]))
  // While nodes are unreachable, every replica may lack changes that are unknown here.
  const hasOutage = unreachable !== undefined || hasNoLink
  return nodes.map((node) => {
    const replica = replicas.get(node.node)
    const isOwn = node.node === own
    const [shape, condition] =
      hasNoLink && node.reachable && !isOwn ? (['warn', 'no link'] as const) : conditionOf(node, replica, hasOutage)
    return { ...node, isOwn, replica, shape, condition, lacksText: lacksText(replica, hasOutage) }
  })
}

function conditionOf(
  node: ReplicationStatus['nodes'][number],
  replica: ReplicaReport | undefined,
  hasOutage: boolean,
): [Shape, string] {
  if (!node.reachable) return ['danger', 'unreachable']
  if (node.state === 'suspect') return ['warn', 'not responding']
  if (replica === undefined || replica.distant === true) return ['ok', 'reachable']
  if (replica.root?.verdict === 'different') return ['danger', 'root differs']
  if (replica.lacks === undefined) return ['away', 'no report']
  if (replica.stale) return ['away', 'stale report']
  if (replica.lacks > 0) return ['run', `lacks ${numberText(replica.lacks)}`]
  return ['ok', hasOutage ? 'reachable' : 'caught up']
}

/** A stale report gives only an upper bound, because the replica may have received more since. */
function lacksText(replica: ReplicaReport | undefined, hasOutage: boolean): string {
  if (replica?.lacks === undefined) return 'unknown'
  const { lacks, stale } = replica
  if (stale) return lacks === 0 ? 'unknown' : `up to ${numberText(lacks)}`
  return hasOutage ? `${numberText(lacks)} known` : numberText(lacks)
}

const numberFormat = new Intl.NumberFormat('en')
export const numberText = (value: number): string => numberFormat.format(value)

export const quantityText = (value: number, noun: string): string =>
  `${numberText(value)} ${noun}${value === 1 ? '' : 's'}`

export function latencyText(ms: number): string {
  if (ms < 1) return '<1 ms'
  if (ms < 1_000) return `${Math.round(ms)} ms`
  if (ms < 60_000) return `${Number((ms / 1_000).toFixed(1))} s`
  return ms < 3_600_000 ? `${Math.round(ms / 60_000)} min` : `${Math.round(ms / 3_600_000)} h`
}

export const abbreviate = (text: string, length: number): string =>
  text.length > length ? `${text.slice(0, length - 6)}…${text.slice(-5)}` : text

/** Tracks the width of an element, so that a drawing in it can use pixels as its unit. */
export function useWidth(min: number): readonly [RefObject<HTMLElement | null>, number] {
  const element = useRef<HTMLElement>(null)
  const [width, setWidth] = useState(min)
  useLayoutEffect(() => {
    const measure = (): void => setWidth(Math.max(min, element.current?.clientWidth ?? 0))
    measure()
    addEventListener('resize', measure)
    return () => removeEventListener('resize', measure)
  }, [min])
  return [element, width]
}
