import { execFileSync } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'

/** Mounts a file system for the current test. Returns undefined if this user may not mount one. */
export async function smallDisk(mebibytes: number): Promise<string | undefined> {
  const mount = await mkdtemp(join(tmpdir(), 'skein-full-'))
  onTestFinished(() => rm(mount, { recursive: true, force: true }))
  try {
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${mebibytes}m`, 'tmpfs', mount], { stdio: 'pipe' })
  } catch {
    return undefined
  }
  onTestFinished(() => void execFileSync('umount', ['-l', mount]))
  return mount
}
