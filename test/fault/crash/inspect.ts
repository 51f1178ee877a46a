/** Opens a directory after a crash, checks everything in it twice, and returns the findings. */
import { openNode, SkeinError, type SkeinNode } from '../../../src/index.ts'
import type { Row } from '../../../src/base/row-interfaces.ts'
import { Sessions } from '../../../src/service/dedup/sessions.ts'
import { Findings, type Finding } from './findings.ts'
import type { Item, Ledger, Settlement } from './ledger.ts'
import { rebuild, type RunHistory } from './rebuild.ts'
import { Model, sessionOf } from './workload.ts'

/** Reads a consistent snapshot of all rows. */
export async function rowsOf(node: SkeinNode): Promise<Row[]> {
  const rows: Row[] = []
  for await (const page of await node.rows()) rows.push(...page)
  return rows
}

export interface InspectOptions {
  readonly dir: string
  readonly ledger: Ledger
  /** The history of earlier runs on this directory. A derived state has none. */
  readonly memory?: RunHistory
  readonly isAcknowledged?: (item: Item) => boolean
  readonly count?: number
}

export interface Inspection {
  readonly findings: readonly Finding[]
  readonly settlement: Settlement | undefined
  /** The error with which it could not be opened or read. */
  readonly error: SkeinError | undefined
}

/** Runs every check on a directory. The first check is that it opens. */
export async function inspect(options: InspectOptions): Promise<Inspection> {
  let node: SkeinNode
  try {
    node = await openNode({ dir: options.dir, cacheBytes: 64 * 1024 })
  } catch (error) {
    return { findings: [failure('opening', error)], settlement: undefined, error: ours(error) }
  }
  try {
    return await examine(node, options)
  } finally {
    await node.close()
  }
}

/** Like `inspect`, for a node that is already open. */
export async function examine(node: SkeinNode, options: Omit<InspectOptions, 'dir'>): Promise<Inspection> {
  const findings = new Findings()
  let settlement: Settlement | undefined
  let error: SkeinError | undefined
  try {
    findings.addAll(options.memory?.incarnation(node.status().origin) ?? [])
    const stored = rebuild(await rowsOf(node), options.memory)
    findings.addAll(stored.findings)
    findings.addAll(options.memory?.observe(stored) ?? [])
    settlement = options.ledger.settle(stored, options.isAcknowledged, options.count)
    findings.addAll(settlement.findings)
    findings.addAll(await settlement.model.compare(node))
    findings.addAll(fencesOf(node, options))
    findings.addAll(await checkResponses(node, options.ledger, settlement))
  } catch (thrown) {
    error = ours(thrown)
    findings.addAll([failure('reading', thrown)])
  }
  return { findings: findings.list, settlement, error }
}

/** Checks that a write's response is retained if and only if the write survives. */
export async function checkResponses(
  node: SkeinNode,
  ledger: Ledger,
  { survives }: Settlement,
): Promise<readonly Finding[]> {
  const findings = new Findings()
  const sessions = await Sessions.open(node)
  for (const { name, operation } of ledger.items) {
    if (operation.kind !== 'write' || operation.hasKey !== true || !survives.has(name)) continue
    const isRetained = sessionOf(sessions, name).replay(1)?.response === name
    if (isRetained !== survives.get(name))
      findings.add(
        'retry',
        isRetained ? `${name} is gone, but its response is retained` : `${name} survives without its response`,
      )
  }
  return findings.list
}

/** Converts an error to a finding. Any error other than a `SkeinError` is a bug that would have crashed the process. */
export function failure(when: string, error: unknown): Finding {
  if (error instanceof SkeinError) return { rule: 'rejected', message: `${when}: ${error.code}: ${error.message}` }
  return {
    rule: 'died',
    message: `${when}: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}`,
  }
}

function ours(error: unknown): SkeinError | undefined {
  return error instanceof SkeinError ? error : undefined
}

function fencesOf(
  node: SkeinNode,
  { ledger, memory, isAcknowledged, count }: Omit<InspectOptions, 'dir'>,
): readonly Finding[] {
  const findings = new Findings()
  if (memory === undefined) return []
  for (const item of ledger.items.slice(0, count)) {
    const { operation, outcome, acknowledged } = item
    if (operation.kind !== 'write' || outcome?.results === undefined) continue
    if (!(isAcknowledged?.(item) ?? acknowledged)) continue
    for (const [at, part] of operation.parts.entries()) {
      if (part.kind !== 'acquire') continue
      const { fence } = outcome.results[at] as { fence: number }
      findings.addAll(memory.fence(`${operation.space}#${outcome.generation} ${part.key}`, fence))
    }
  }
  for (const [where, fence] of Model.fences(node)) findings.addAll(memory.fence(where, fence))
  return findings.list
}
