/** Loads the node's audit log, newest line first. */
import { useRef, useState } from 'preact/hooks'
import type { RenderedAuditLine } from '@skein/core/conflicts/node'
import type { ResponseOf } from '@skein/core/plugin'
import { queryNode } from '../connection.ts'
import { useLoaded, type Loaded } from '../use-query.ts'

type Page = Pick<ResponseOf<'audit'>, 'lines' | 'before'>

const pageSize = 100
/**
 * Maximum number of audit log pages that are scanned to fill one page of matching lines. The limit aims at a response
 * within a second.
 */
const maxScannedPages = 20

interface AuditLines extends Loaded<readonly RenderedAuditLine[]> {
  /** Loads older lines. Undefined once the start of the log is reached. */
  readonly older: (() => void) | undefined
}

/**
 * Loads the audit lines for which `matches` is true. Scans the log, newest first, until it has a page of such lines or
 * reaches `maxScannedPages`. `name` identifies the filter in the query cache.
 */
export function useAuditLines(name: string, matches: (line: RenderedAuditLine) => boolean): AuditLines {
  const [pages, setPages] = useState(1)
  const read = async (): Promise<Page> => {
    let lines: readonly RenderedAuditLine[] = []
    let before: number | undefined = 0
    for (
      let scanned = 0;
      before !== undefined && lines.length < pages * pageSize && scanned < pages * maxScannedPages;
      scanned++
    ) {
      const page: Page = await queryNode('audit', { before, limit: pageSize })
      lines = [...lines, ...page.lines.filter(matches)]
      before = page.before
    }
    return { lines, ...(before !== undefined && { before }) }
  }
  const { value, problem } = useLoaded(`audit ${name} ${pages}`, read, { after: [{ do: 'watchConflicts' }] })
  // Keep showing the current lines while older ones load.
  const last = useRef<Page>(undefined)
  last.current = value ?? last.current
  const current = last.current
  return {
    ...(current && { value: current.lines }),
    ...(problem && { problem }),
    older: current?.before === undefined ? undefined : () => setPages(pages + 1),
  }
}
