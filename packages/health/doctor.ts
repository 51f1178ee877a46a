/** Checks a data directory while its node is stopped, and makes only repairs that lose no data. */
import { countText } from '../../src/base/readable.ts'
import type { CommandResult, Call, Cell, Command, Tone } from '../cli/command.ts'
import { UnreachableError, UsageError, dirOption } from '../cli/command.ts'
import { readTextFile } from '../cli/files.ts'
import { programName } from '../cli/program.ts'
import { openingLines, sizeText } from '../cli/screen.ts'
import { originLimitWarning } from '../cli/commands/fleet.ts'
import { dirOf } from '../cli/reach-node.ts'

interface Finding {
  readonly what: string
  readonly verdict: 'well' | 'repaired' | 'careful' | 'damaged' | 'unknown'
  readonly said: string
}

const tones: Readonly<Record<Finding['verdict'], Tone>> = {
  well: 'good',
  repaired: 'doubtful',
  careful: 'doubtful',
  damaged: 'bad',
  unknown: 'doubtful',
}

const corruptionCodes: ReadonlySet<string> = new Set(['store_damaged', 'identity_damaged'])

export const doctorCommand: Command = {
  name: 'doctor',
  says: 'check a data directory while its node is stopped',
  more: 'Reads every file and entry, and repairs what a crash leaves. It reports damage and exits with 1. With --set-aside it then renames the directory, so that the node can start empty and fetch everything from its peers. Changes that no peer has can come back only from a backup.',
  options: {
    ...dirOption,
    'set-aside': { help: 'Rename a damaged directory. Nothing is deleted.' },
    bucket: {
      takes: 'ADDRESS',
      help: 'Check this bucket instead, with the keys of the environment: `s3://BUCKET/PREFIX`. `git:origin` checks a remote of the clone here.',
    },
  },
  examples: [
    'skein doctor --dir /var/lib/skein/node',
    'skein doctor --bucket s3://acme-agents/prod',
    'skein doctor --bucket git:origin',
  ],
  local: true,
  run: (call) => (call.text('bucket') === undefined ? examine(call) : examineBucket(call)),
}

async function examineBucket(call: Call): Promise<CommandResult> {
  const [
    { SkeinError },
    { examineBucket: checkBucket },
    { placeOfBucket, storageAt },
    { resolveConfig },
    { parseFleetKeys },
  ] = await Promise.all([
    import('../../src/base/errors.ts'),
    import('../../src/transport/bucket/check.ts'),
    import('../../src/transport/storage/place.ts'),
    import('../cli/config.ts'),
    import('../../src/node/security/fleet-key.ts'),
  ])
  let location
  try {
    location = placeOfBucket(call.text('bucket') ?? '')
  } catch (error) {
    throw new UsageError(`--bucket: ${(error as Error).message}`)
  }
  if (location.remote !== undefined) {
    const { examineRemote } = await import('../../src/transport/storage/remote-check.ts')
    return formatFindings({ bucket: location.name }, await examineRemote(process.cwd(), location.remote))
  }
  const { environment } = call
  const missing = (message: string): Error => new SkeinError('bucket_refused', message)
  const storage = storageAt(location, { environment, keysIn: () => environment, missing })
  const { config, mistakes } = resolveConfig({
    environment,
    readKeyFile: (file) => ({ text: readTextFile(file), isPrivate: true }),
  })
  const [problem] = mistakes
  if (problem !== undefined) throw new UsageError(problem.what)
  const { fleetKey, oldFleetKeys } = config
  const fleetKeys = parseFleetKeys(fleetKey === undefined ? [] : [fleetKey, ...oldFleetKeys])
  return formatFindings({ bucket: location.name }, await checkBucket({ name: location.name, storage, fleetKeys }))
}

async function examine(call: Call): Promise<CommandResult> {
  const dir = dirOf(call)
  // Loaded on demand, since these import the whole node.
  const [
    { rmSync },
    { SkeinError },
    { openNode },
    { inspectDirectory },
    { openLevelStore },
    { ownerOf, dropOwner },
    { systemPrefix },
  ] = await Promise.all([
    import('node:fs'),
    import('../../src/base/errors.ts'),
    import('../../src/node/open/open.ts'),
    import('../../src/store/directory.ts'),
    import('../../src/store/level.ts'),
    import('../../src/node/storage/data-dir.ts'),
    import('../../src/replica/system-keys.ts'),
  ])
  // Opening an empty directory would create a node in it, perhaps on an unmounted volume. Other problems surface when
  // the directory is opened.
  const dirState = await inspectDirectory(dir).catch(() => undefined)
  if (dirState === 'new')
    throw new UnreachableError('store_foreign', `there is no data in ${dir}`, 'Name the data directory with --dir.')
  const findings: Finding[] = []
  const addFinding = (what: string, verdict: Finding['verdict'], said: string): void => {
    findings.push({ what, verdict, said })
  }
  try {
    const store = await openLevelStore({ dir, onDamage: call.has('set-aside') ? 'set-aside' : 'refuse' })
    {
      await using _ = store
      const { opening } = store
      const lines = openingLines(opening)
      addFinding(
        'opening',
        lines.length === 0 ? 'well' : opening.setAside === undefined ? 'careful' : 'repaired',
        lines.join('; ') || opening.found,
      )
      const report = await store.scrub({
        signal: call.stop,
        onProgress: ({ rows, sizeBytes }) => call.screen.progress(`${rows} rows, ${sizeText(sizeBytes)} …`),
      })
      for (const { file, what } of report.damages) addFinding('bytes', 'damaged', `${file ?? 'a row'}: ${what}`)
      call.stop.throwIfAborted()
      if (report.damages.length === 0) {
        addFinding(
          'bytes',
          'well',
          `${countText(report.rows, 'row')} and ${countText(report.files, 'file')} are as they were written`,
        )
      }
    }
    // A killed node leaves its owner file and its socket behind. We acquired the lock, so no other process has the
    // directory open.
    const owner = ownerOf(dir)
    if (owner !== undefined) {
      dropOwner(dir)
      rmSync(`${dir}/node.sock`, { force: true })
      addFinding('note', 'repaired', `process ${owner.pid} is gone; removed the note that it had left`)
    }
    // The node's retention settings are unknown here, so keep its whole history.
    await using node = await openNode({ dir, agent: 'doctor', log: { keepMs: Infinity, keepBytes: Infinity } })
    for (const { name, entries, origins } of node.status().spaces) {
      const originWarning = originLimitWarning({ name, origins })
      if (originWarning !== undefined) addFinding(`space ${name}`, 'careful', originWarning)
      // Also read the system entries for rules and conflicts, which listings omit.
      let systemCount = 0
      let readCount = 0
      try {
        for await (const _ of node.scans.entries(node.replica.open(name), systemPrefix, '', () => undefined))
          systemCount++
        for await (const _ of node.space(name).entries()) {
          if (++readCount % 1000 !== 0) continue
          call.stop.throwIfAborted()
          call.screen.progress(`${name}: ${readCount} …`)
        }
        const isComplete = readCount + systemCount === entries
        addFinding(
          `space ${name}`,
          isComplete ? 'well' : 'careful',
          isComplete
            ? countText(readCount, 'entry', 'entries')
            : `${readCount} of ${entries - systemCount} entries can be read`,
        )
      } catch (error) {
        if (!(error instanceof SkeinError)) throw error
        addFinding(`space ${name}`, 'damaged', `${error.message} (after ${countText(readCount, 'entry', 'entries')})`)
      }
    }
  } catch (error) {
    if (call.stop.aborted && error === call.stop.reason)
      addFinding('the rest', 'unknown', 'stopped before it was checked')
    else if (!(error instanceof SkeinError) || !corruptionCodes.has(error.code))
      throw explainLockError(error, ownerOf(dir))
    else addFinding('directory', 'damaged', `${error.message} ${error.hint}`)
  }
  return formatFindings({ dir }, findings)
}

function formatFindings(subject: object, findings: readonly Finding[]): CommandResult {
  const rows = findings.map(({ what, verdict, said }): Cell[] => [what, { text: verdict, tone: tones[verdict] }, said])
  const isHealthy = findings.every(({ verdict }) => verdict !== 'damaged' && verdict !== 'unknown')
  return {
    data: { ...subject, well: isHealthy, findings },
    text: { columns: ['what', 'is', ''], rows, none: '' },
    yes: isHealthy,
  }
}

function explainLockError(error: unknown, owner: { readonly pid: number } | undefined): unknown {
  const isLocked = error instanceof Error && 'code' in error && error.code === 'store_locked'
  if (!isLocked || owner === undefined) return error
  return new UnreachableError(
    'store_locked',
    `process ${owner.pid} has this directory open`,
    `Ask that node with \`${programName} status\`, or stop it first.`,
  )
}
