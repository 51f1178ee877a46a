/** A git remote as storage, over ssh. The limit of pushes has its own test: here all push at once. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, vi } from 'vitest'
import type * as Timing from '../../../src/transport/bucket/peer/timing.ts'
import { GitStorage } from '../../../src/object-store/git-storage.ts'
import { missingSsh, sshGit, type GitServer } from '../../support/git-remote.test-kit.ts'
import { storageSuite } from '../../support/storage.suite.ts'

vi.mock('../../../src/object-store/push-rate-limit.ts', () => ({
  changePace: {},
  claimPace: {},
  joinPace: { maxPushes: 6 },
  nextPushMs: (_members: unknown, _member: unknown, nowMs: number) => nowMs,
  mayPush: () => true,
}))
vi.mock('../../../src/transport/bucket/peer/timing.ts', async (original) => {
  const timing = await original<typeof Timing>()
  return { ...timing, remoteTiming: timing.defaultBucketTiming }
})

const lab = mkdtempSync(join(tmpdir(), 'skein-ssh-'))
const previousDir = process.cwd()
let server: GitServer | undefined
let clones = 0
beforeAll(async () => {
  if (missingSsh === undefined) server = await sshGit(lab)
})
afterAll(async () => {
  process.chdir(previousDir)
  await server?.[Symbol.asyncDispose]()
  rmSync(lab, { recursive: true, force: true, maxRetries: 10, retryDelay: 200 })
})

storageSuite('git over ssh', {
  missing: missingSsh,
  async open() {
    // The nodes of this process use the clone in which they start.
    process.chdir(await (server as GitServer).clone(join(lab, `clone-${++clones}`)))
    return new GitStorage(process.cwd(), 'origin')
  },
  bucket: 'git:origin',
  rounds: 1,
})
