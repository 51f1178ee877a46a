/** Checks whether the disk has space for what LevelDB writes when it opens. */
import { open, rm, statfs } from 'node:fs/promises'
import { join } from 'node:path'
import { SkeinError } from '../base/errors.ts'
import { names } from './data-directory-layout.ts'
import { listLevelFiles } from './level-files.ts'

const MEBIBYTE = 1024 * 1024
/**
 * A generous estimate of the disk space for the manifest and the CURRENT file. LevelDB writes both when it opens, in
 * addition to a table that holds the content of its log.
 */
const MARGIN_BYTES = MEBIBYTE

const chunk: Uint8Array = new Uint8Array(MEBIBYTE).fill(0x5a)

/**
 * Throws `store_full` unless there is space to open the database and then write `needBytes`. The check writes and
 * removes a file of that total size, because the reported free space does not reflect quotas.
 */
export async function assertFreeSpace(dir: string, needBytes: number): Promise<void> {
  let totalBytes = needBytes + MARGIN_BYTES
  for (const file of await listLevelFiles(join(dir, names.db))) if (file.kind === 'log') totalBytes += file.sizeBytes
  const { bavail, bsize } = await statfs(dir)
  const freeBytes = bavail * bsize
  if (freeBytes < totalBytes) {
    const message = `The disk of ${dir} has ${freeBytes} bytes free and needs ${totalBytes}.`
    throw new SkeinError('store_full', message, { dir, freeBytes, needBytes: totalBytes })
  }
  const path = join(dir, names.probe)
  try {
    await using file = await open(path, 'w')
    for (let at = 0; at < totalBytes; at += chunk.length)
      await file.write(chunk, 0, Math.min(chunk.length, totalBytes - at))
    await file.sync()
  } finally {
    await rm(path, { force: true })
  }
}
