import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { claimPace } from './push-rate-limit.ts'
import { RemoteFiles } from './git-remote-files.ts'

test.each([-3_600_000, 0, 3_600_000])(
  'the pushes of a member count, and only for a minute, also if its clock is wrong by %i ms',
  async (wrongMs) => {
    const lab = mkdtempSync(join(tmpdir(), 'skein-clock-'))
    onTestFinished(() => rmSync(lab, { recursive: true, force: true }))
    onTestFinished(() => void vi.restoreAllMocks())
    const [remote, clone] = [join(lab, 'remote.git'), join(lab, 'clone')]
    execFileSync('git', ['init', '-q', '--bare', remote])
    execFileSync('git', ['clone', '-q', remote, clone], { stdio: 'ignore' })
    const [own, other] = [new RemoteFiles(clone, 'origin'), new RemoteFiles(clone, 'origin')]
    await own.refresh()
    const startedMs = Date.now()
    const clock = vi.spyOn(Date, 'now')
    for (let at = 1; at <= 4; at++) {
      expect(own.isFree(claimPace)).toBe(true)
      clock.mockReturnValue(startedMs + 1_000 * at - 500 + wrongMs)
      expect(await other.push(new Map([[`file-${at}`, Buffer.from('x')]]))).toBe(true)
      clock.mockReturnValue(startedMs + 1_000 * at)
      await own.refresh()
    }
    expect([own.files.size, own.isFree(claimPace)]).toEqual([4, false])
    clock.mockReturnValue(startedMs + 65_000)
    expect(own.isFree(claimPace)).toBe(true)
  },
)
