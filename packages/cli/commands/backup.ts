/** Backs up a running node to one file, and restores it. */
import { statfs } from 'node:fs/promises'
import { dirname } from 'node:path'
import { countText, listText, sizeText } from '@skein/core/base'
import { longRequestTimeoutMs } from '../http-client.ts'
import {
  UnreachableError,
  CommandRejectedError,
  dirOption,
  toErrorReport,
  type Call,
  type Command,
} from '../command.ts'
import { dirOf } from '@skein/client/discovery'
import { fetchSpacesNotHeld, warnOfSpacesNotHeld } from './spaces-not-held.ts'

export const backupCommands: readonly Command[] = [
  {
    name: 'backup',
    summary: 'back up a running node to a single file',
    description:
      'Includes history and budgets, of the spaces that the node holds. It names the others. The history can be far larger than the data, so the command first says how large the file will be, and fails if its disk has no room for that. The file appears only when it is complete. An existing file is never overwritten. Exits with 1 if a space in the backup is damaged.',
    args: [{ name: 'FILE' }],
    examples: ['skein backup before-upgrade.skein'],
    singleNode: true,
    async run(call) {
      const [file = ''] = call.args
      // Loaded on demand, because it imports the store implementations.
      const { saveBackup } = await import('@skein/core/store')
      const report = await saveBackup(downloadBackup(call, file), file).catch((error: unknown) => {
        throw call.stop.aborted ? new CommandRejectedError('stopped', 'no file was written', '') : error
      })
      const notHeld = await fetchSpacesNotHeld(call).catch((error: unknown) => {
        // The file is complete, so this must not fail the command.
        if (toErrorReport(error) === undefined) throw error
        call.screen.warn('The node could not say whether other hosts hold further spaces.')
        return undefined
      })
      warnOfSpacesNotHeld(call, 'backup', notHeld)
      warnOfDamage(call, report.damagedSpaces)
      return {
        data: { ...report, file, notHeld },
        text: `${countText(report.rows, 'row')}, ${sizeText(report.sizeBytes)} in ${file}`,
        ok: report.damagedSpaces.length === 0,
      }
    },
  },
  {
    name: 'restore',
    summary: 'create a data directory from a backup',
    description:
      'The directory must not exist. The restored node has a new identity, and can run alongside the original. It links to no peer until you start it with --join. To replace a lost node and take over its escrow rights, pass its `identity.key`.',
    args: [{ name: 'FILE' }],
    options: {
      ...dirOption,
      identity: { placeholder: 'FILE', help: 'The identity.key of the node that was backed up.' },
    },
    examples: ['skein restore before-upgrade.skein --dir restored'],
    local: true,
    async run(call) {
      const [file = ''] = call.args
      const dir = dirOf(call)
      const { restore } = await import('@skein/core/store')
      const identity = call.text('identity')
      const report = await restore(file, dir, {
        ...(identity !== undefined && { identity }),
        signal: call.stop,
        onProgress: (rows, of) => call.screen.progress(`${rows} of ${countText(of, 'row')} …`),
      }).catch((error: unknown) => {
        throw error === call.stop.reason ? new CommandRejectedError('stopped', `${dir} was not created`, '') : error
      })
      warnOfDamage(call, report.damagedSpaces)
      call.screen.warn(forgottenRevocations)
      return {
        data: { ...report, dir },
        text: `${countText(report.rows, 'row')} restored into ${dir}`,
        note: 'This node links to no peer until you start it with --join. It then also gets the deletions since the backup.',
      }
    },
  },
]

const forgottenRevocations =
  'Revocations since the backup are forgotten, so signed tokens and those of --token-file work again. Unless this node joins a host that knows of them, run `skein revoke AGENT` again for each such agent before agents can reach it.'

function warnOfDamage(call: Call, spaces: readonly string[]): void {
  if (spaces.length === 0) return
  call.screen.warn(
    `The backup has damaged entries in ${listText(spaces)}. Prefer a backup of another node, or one taken after the repair.`,
  )
}

/** Says how large the backup will be. Throws if it would fill its disk, which may be the one that the node writes to. */
async function announceSize(call: Call, file: string, sizeBytes: number): Promise<void> {
  const size = `about ${sizeText(sizeBytes)}, including the history`
  const disk = await statfs(dirname(file)).catch(() => undefined)
  // Some network file systems report no blocks at all.
  const freeBytes = disk === undefined || disk.blocks === 0 ? Infinity : disk.bavail * disk.bsize
  if (sizeBytes > freeBytes) {
    const message = `the backup would have ${size}, but the disk of ${file} has only ${sizeText(freeBytes)} free`
    throw new CommandRejectedError('file_failed', message, 'No file was written. Choose a path on a larger disk.')
  }
  if (!call.json) call.screen.warn(`The backup will have ${size}.`)
}

async function* downloadBackup(call: Call, file: string): AsyncGenerator<Uint8Array, void, void> {
  const client = call.client()
  // Use the backup's own HTTP route instead of `client.call`. That method expects a JSON response, whereas a backup is
  // a stream of any size.
  const response = await client.open('GET', '/v1/backup', { signal: call.stop, timeoutMs: longRequestTimeoutMs })
  // Nodes of 0.9 and earlier do not send the size.
  const expectedBytes = response.headers['skein-backup-bytes']
  if (expectedBytes !== undefined) {
    await announceSize(call, file, Number(expectedBytes)).catch((error: unknown) => {
      response.destroy()
      throw error
    })
  }
  let sizeBytes = 0
  let reportedBytes = 0
  try {
    for await (const chunk of response as AsyncIterable<Buffer>) {
      yield chunk
      sizeBytes += chunk.length
      if (sizeBytes - reportedBytes > 1_000_000) {
        reportedBytes = sizeBytes
        call.screen.progress(`${sizeText(sizeBytes)} …`)
      }
    }
  } catch (error) {
    const message = `the node at ${client.node} stopped sending: ${(error as Error).message}`
    throw new UnreachableError('unreachable', message, 'No file was written. Try again.')
  }
}
