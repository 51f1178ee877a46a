/**
 * Repairs a log after a power failure. Unsynced bytes may survive in any mixture: some sectors of the log old and some
 * new, or a broken record with complete ones after it. That is not corruption, but the loss that writing without a sync
 * accepts. LevelDB, however, would skip the broken record and apply the later ones, leaving a hole. The log is
 * therefore truncated at the first break. The part before it must hold every synced batch; otherwise nothing is
 * changed.
 *
 * This is done in a trial copy beside the database, with tables hard-linked and logs copied. The original stays
 * unchanged until the trial has been opened and compared with the high-water mark. A crash in between leaves at least
 * one of them complete.
 */
import { copyFile, link, mkdir, readFile, readdir, rename, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { pathExists, names, syncDirectory } from './directory.ts'
import { classifyLevelFile, listLevelFiles, type FileCorruption } from './level-files.ts'

/** Returns the earliest break, or undefined if any file other than a log is corrupt. */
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

/** Creates the trial, a copy of the database up to the break, and returns its path. */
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

/** Replaces the database with the trial. Keeps the untruncated logs, and returns their directory. */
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

/** Removes the logs saved before a truncation, which still hold values that have since been deleted. */
export async function removeSavedLogs(dir: string): Promise<void> {
  for (const name of await readdir(dir)) {
    if (name.startsWith(names.cutLogs)) await rm(join(dir, name), { recursive: true, force: true })
  }
}

export function dropTrial(dir: string): Promise<void> {
  return rm(join(dir, names.trial), { recursive: true, force: true })
}

/** Completes or discards a trial that a crash interrupted. Must run first when a store opens. */
export async function recoverTrial(dir: string): Promise<void> {
  if (!(await pathExists(join(dir, names.trial)))) return
  // A trial exists without a database only after it was opened and compared.
  if (await pathExists(join(dir, names.db))) await dropTrial(dir)
  else await rename(join(dir, names.trial), join(dir, names.db))
}
