/** Checks a data directory while its node is stopped, and makes only repairs that lose no data, unless it is told to. */
import { rmSync } from 'node:fs'
import { countText, listText, SkeinError, sizeText } from '@skein/core/base'
import { systemPrefix } from '@skein/core/primitives'
import type { ScrubReport, SkeinNode } from '@skein/core'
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
    'Reads every file, checks the entries against their Merkle trees, rebuilds indexes and the list of conflicts, and cleans up after a crash. Reports corruption and exits with 1. With --quarantine, a corrupt directory is renamed, so that the node can start empty and resync from its peers. If only the redo log is corrupt, only that is set aside. Changes that no peer has can be recovered only from a backup.',
  options: {
    ...nodeDirOption,
    quarantine: { help: 'Rename a corrupt directory. Nothing is deleted.' },
    'accept-loss': {
      help: 'On a node without peers: remove each entry that is unreadable, even in part, and accept the others as they are.',
    },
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
  let corruptions: ScrubReport['corruptions'] = []
  try {
    const onCorruption = call.has('quarantine') ? 'quarantine' : 'fail'
    const store = await openLevelStore({ dir, onCorruption, verifyBytes: Infinity })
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
      corruptions = report.corruptions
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
    // A row that the node can repair is reported with its space.
    corruptions = corruptions.filter((corruption) => !node.integrity.treat(corruption))
    for (const { name, origins } of node.status().spaces) {
      const originWarning = originLimitWarning({ name, origins })
      if (originWarning !== undefined) addFinding(`space ${name}`, 'warning', originWarning)
      addFinding(`space ${name}`, ...(await examineSpace(call, node, name)))
    }
  } catch (error) {
    if (call.stop.aborted && error === call.stop.reason) addFinding('remaining checks', 'unknown', 'interrupted')
    else if (!(error instanceof SkeinError) || error.code !== 'store_corrupt')
      throw explainLockError(error, readOwner(dir))
    else addFinding('directory', 'failed', `${error.message} ${error.hint}`)
  }
  for (const { file, message } of corruptions) addFinding('checksums', 'failed', `${file ?? 'a row'}: ${message}`)
  return formatFindings(dir, findings)
}

async function examineSpace(call: Call, node: SkeinNode, name: string): Promise<[Finding['status'], string]> {
  const { integrity } = node
  const space = node.replica.open(name)
  const { damage } = space
  const verdicts = await integrity
    .check([space], {
      signal: call.stop,
      onProgress: ({ entries, total }) => call.screen.progress(`${name}: ${entries} of ${total} …`),
    })
    .finally(() => call.stop.throwIfAborted())
  if (verdicts.get(space) === 'unread') return ['unknown', 'the entries could not be checked']
  if (damage.failure !== undefined) return ['failed', `${damage.failure} Use --quarantine, or restore a backup.`]
  const found = `damaged rows${damage.keys.length === 0 ? '' : ` (${listText(damage.keys)})`}`
  const isLost = damage.isConfirmed && damage.remedy !== undefined && call.has('accept-loss')
  const removed = isLost ? await integrity.acceptLoss(space) : []
  if (damage.isConfirmed) {
    const byPeer =
      'Start the node, and it repairs them from a peer. If none is left, run `skein peers forget` for each, and then `skein doctor --accept-loss`.'
    return ['failed', `${found}. ${damage.remedy ?? byPeer}`]
  }
  await integrity.rebuild(space)
  if (isLost) {
    const loss = removed.length === 0 ? 'removed no entry' : `removed ${removed.join(', ')}`
    return ['repaired', `${found}: ${loss}, and kept the rest as it is. Entries may be missing or out of date.`]
  }
  let { count } = space.entries
  for await (const _ of node.scans.entries(space, systemPrefix, '', () => undefined)) count--
  const entries = countText(count, 'entry', 'entries')
  return verdicts.get(space) === 'intact'
    ? ['ok', entries]
    : ['repaired', `${entries}; rebuilt rows that are derived from them`]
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
