/** Checks a data directory while its node is stopped, and makes only repairs that lose no data. */
import { rmSync } from 'node:fs'
import { countText, SkeinError, sizeText } from '@skein/core/base'
import { reservedPrefix, systemPrefix } from '@skein/core/primitives'
import { readOwner, removeOwner } from '@skein/core/data-dir'
import type { CommandResult, Call, Cell, Command, Tone } from '../command.ts'
import { UnreachableError, nodeDirOption } from '../command.ts'
import { programName } from '../program-name.ts'
import { openingLines } from '../terminal.ts'
import { originLimitWarning } from './fleet-status.ts'
import { dataDirOf } from '../select-node.ts'

interface Finding {
  readonly check: string
  readonly status: 'ok' | 'repaired' | 'warning' | 'failed' | 'unknown'
  readonly message: string
}

const tones: Readonly<Record<Finding['status'], Tone>> = {
  ok: 'good',
  repaired: 'warning',
  warning: 'warning',
  failed: 'bad',
  unknown: 'warning',
}

export const doctorCommand: Command = {
  name: 'doctor',
  summary: 'check a data directory while its node is stopped',
  description:
    'Reads every file and entry, and cleans up after a crash. Reports corruption and exits with 1. With --quarantine, a corrupt directory is renamed, so that the node can start empty and resync from its peers. If only the redo log is corrupt, only that is set aside. Changes that no peer has can be recovered only from a backup.',
  options: {
    ...nodeDirOption,
    quarantine: { help: 'Rename a corrupt directory. Nothing is deleted.' },
  },
  examples: ['skein doctor --dir /var/lib/skein/node'],
  local: true,
  run: examine,
}

async function examine(call: Call): Promise<CommandResult> {
  const dir = dataDirOf(call)
  // Loaded on demand, since these import the whole node.
  const [{ openNode }, { inspectDirectory, openLevelStore }] = await Promise.all([
    import('@skein/core'),
    import('@skein/core/store'),
  ])
  // Reject an empty directory, which may be the mount point of an unmounted volume: opening it would create a new node
  // there. Inspection errors can be ignored here, because opening the directory reports them.
  const dirState = await inspectDirectory(dir).catch(() => undefined)
  if (dirState === 'new')
    throw new UnreachableError('store_foreign', `${dir} contains no data`, 'Specify the data directory with --dir.')
  const findings: Finding[] = []
  const addFinding = (check: string, status: Finding['status'], message: string): void => {
    findings.push({ check, status, message })
  }
  try {
    const store = await openLevelStore({ dir, onCorruption: call.has('quarantine') ? 'quarantine' : 'fail' })
    {
      await using _ = store
      const { opening } = store
      const lines = openingLines(opening)
      addFinding(
        'open',
        lines.length === 0 ? 'ok' : opening.quarantined === undefined ? 'warning' : 'repaired',
        lines.join('; ') || opening.found,
      )
      const report = await store.scrub({
        signal: call.stop,
        onProgress: ({ rows, sizeBytes }) => call.screen.progress(`${rows} rows, ${sizeText(sizeBytes)} …`),
      })
      for (const { file, message } of report.corruptions)
        addFinding('checksums', 'failed', `${file ?? 'a row'}: ${message}`)
      call.stop.throwIfAborted()
      if (report.corruptions.length === 0) {
        addFinding(
          'checksums',
          'ok',
          `${countText(report.rows, 'row')} and ${countText(report.files, 'file')} verified`,
        )
      }
      // A killed node leaves behind its socket and its owner file, which names the process that has the directory open.
      // Both are stale, because this process holds the directory lock. Remove them before releasing it: after that, they
      // could belong to a node that has just started.
      const owner = readOwner(dir)
      if (owner !== undefined) {
        removeOwner(dir)
        rmSync(`${dir}/node.sock`, { force: true })
        addFinding('owner file', 'repaired', `process ${owner.pid} has exited; removed its stale owner file`)
      }
    }
    // The node's retention settings are unknown here, so disable log pruning to avoid deleting any history.
    await using node = await openNode({
      dir,
      agent: 'doctor',
      log: { retentionMs: Infinity, retentionBytes: Infinity },
    })
    for (const { name, entries, origins } of node.status().spaces) {
      const originWarning = originLimitWarning({ name, origins })
      if (originWarning !== undefined) addFinding(`space ${name}`, 'warning', originWarning)
      // Also read the system entries for rules and conflicts, which listings omit.
      let systemCount = 0
      let readCount = 0
      try {
        for await (const _ of node.scans.entries(node.replica.open(name), systemPrefix, '', () => undefined))
          systemCount++
        for (const prefix of ['', reservedPrefix]) {
          for await (const _ of node.space(name).entries(prefix)) {
            if (++readCount % 1000 !== 0) continue
            call.stop.throwIfAborted()
            call.screen.progress(`${name}: ${readCount} …`)
          }
        }
        const isComplete = readCount + systemCount === entries
        addFinding(
          `space ${name}`,
          isComplete ? 'ok' : 'warning',
          isComplete
            ? countText(readCount, 'entry', 'entries')
            : `${readCount} of ${entries - systemCount} entries are readable`,
        )
      } catch (error) {
        if (!(error instanceof SkeinError)) throw error
        addFinding(`space ${name}`, 'failed', `${error.message} (after ${countText(readCount, 'entry', 'entries')})`)
      }
    }
  } catch (error) {
    if (call.stop.aborted && error === call.stop.reason) addFinding('remaining checks', 'unknown', 'interrupted')
    else if (!(error instanceof SkeinError) || error.code !== 'store_corrupt')
      throw explainLockError(error, readOwner(dir))
    else addFinding('directory', 'failed', `${error.message} ${error.hint}`)
  }
  return formatFindings(dir, findings)
}

function formatFindings(dir: string, findings: readonly Finding[]): CommandResult {
  const rows = findings.map(({ check, status, message }): Cell[] => [
    check,
    { text: status, tone: tones[status] },
    message,
  ])
  const isHealthy = findings.every(({ status }) => status !== 'failed' && status !== 'unknown')
  return {
    data: { dir, ok: isHealthy, findings },
    text: { columns: ['check', 'status', ''], rows, none: '' },
    ok: isHealthy,
  }
}

function explainLockError(error: unknown, owner: { readonly pid: number } | undefined): unknown {
  const isLocked = error instanceof Error && 'code' in error && error.code === 'store_locked'
  if (!isLocked || owner === undefined) return error
  return new UnreachableError(
    'store_locked',
    `process ${owner.pid} has this directory open`,
    `Query that node with \`${programName} status\`, or stop it first.`,
  )
}
