/**
 * Repairs a LevelDB log after a power failure, by truncating it at the first broken record.
 *
 * A power failure may keep any mixture of the unsynced sectors, so a broken record can be followed by complete ones.
 * This is the expected risk of writing without a sync. LevelDB would skip the broken record and apply the later ones,
 * leaving a hole. The log is truncated only if every synced batch precedes the broken record.
 *
 * The truncation is done in a trial copy beside the database, with tables hard-linked and logs copied. The original
 * stays unchanged until the copy has been opened and compared with the high-water mark. A crash in between leaves at
 * least one of the two complete.
 */
import { copyFile, link, mkdir, readFile, readdir, rename, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { pathExists, names, syncDirectory } from './data-directory-layout.ts'
import { classifyLevelFile, listLevelFiles, type FileCorruption } from './level-files.ts'

/** Returns the earliest broken log record, or undefined if any file other than a log is corrupt. */
export function firstBreak(corruptions: readonly FileCorruption[]): FileCorruption | undefined {
  let first: FileCorruption | undefined
  for (const corruption of corruptions) {
    const { kind, number } = classifyLevelFile(corruption.file)
    if (kind !== 'log') return undefined
    const before = first === undefined ? Infinity : classifyLevelFile(first.file).number
    if (number < before || (number === before && corruption.offset < (first as FileCorruption).offset))
      first = corruption
  }
  return first
}

/** Creates a trial copy of the database whose log ends before the broken record `at`. Returns the path of the copy. */
export async function makeTrial(dir: string, at: FileCorruption): Promise<string> {
  const from = join(dir, names.db)
  const trial = join(dir, names.trial)
  await rm(trial, { recursive: true, force: true })
  await mkdir(trial)
  const last = classifyLevelFile(at.file).number
  for (const { name, kind, number } of await listLevelFiles(from)) {
    if (kind === 'table') await link(join(from, name), join(trial, name))
    else if (kind === 'log' && number === last) {
      await writeFile(join(trial, name), (await readFile(join(from, name))).subarray(0, at.offset), { flush: true })
    } else if (kind === 'current' || kind === 'manifest' || (kind === 'log' && number < last)) {
      await copyFile(join(from, name), join(trial, name))
    }
  }
  return trial
}

/**
 * Replaces the database with the truncated copy from `makeTrial`. Keeps the original logs, and returns their directory.
 */
export async function promoteTrial(dir: string, now: Date): Promise<string> {
  const backupDir = join(dir, `${names.cutLogs}${now.toISOString().replace(/[:.]/g, '-')}`)
  await rename(join(dir, names.db), backupDir)
  await rename(join(dir, names.trial), join(dir, names.db))
  await syncDirectory(dir)
  for (const name of await readdir(backupDir)) {
    if (classifyLevelFile(name).kind !== 'log') await rm(join(backupDir, name), { force: true })
  }
  return backupDir
}

/** Removes the original logs that `promoteTrial` saved, because they may hold values that have since been deleted. */
export async function removeSavedLogs(dir: string): Promise<void> {
  for (const name of await readdir(dir)) {
    if (name.startsWith(names.cutLogs)) await rm(join(dir, name), { recursive: true, force: true })
  }
}

export function dropTrial(dir: string): Promise<void> {
  return rm(join(dir, names.trial), { recursive: true, force: true })
}

/**
 * Cleans up after a crash during a log truncation: either discards the truncated copy of the database or moves it into
 * place. Must run first when a store opens.
 */
export async function recoverTrial(dir: string): Promise<void> {
  if (!(await pathExists(join(dir, names.trial)))) return
  // If the original database is still there, discard the copy. Otherwise use the copy: the original is moved away only
  // after the copy has been verified.
  if (await pathExists(join(dir, names.db))) await dropTrial(dir)
  else await rename(join(dir, names.trial), join(dir, names.db))
}
