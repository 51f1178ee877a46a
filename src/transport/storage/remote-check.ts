/**
 * Checks whether a git remote can serve as a fleet's transport: it must accept refs other than branches, and reject the
 * second of two pushes onto the same tip.
 */
import { randomUUID } from 'node:crypto'
import { SkeinError } from '../../base/errors.ts'
import { RemoteFiles, fleetRef } from './remote-files.ts'

interface RemoteFinding {
  readonly what: string
  readonly verdict: 'well' | 'careful' | 'damaged'
  readonly said: string
}

const ref = 'refs/skein/check'

function adviceFor(reason: string): string {
  if (/remote rejected/.test(reason)) return 'It may take only branches. Use an S3 bucket, or join by `skein invite`'
  if (/Authentication|Permission|403|401|could not read/.test(reason)) {
    return 'Ask for the right to push, or a member for `skein invite`'
  }
  return 'Correct the address of the remote, or look whether you are online: git ls-remote'
}

/** Runs the check. It makes three pushes and leaves nothing on the remote. */
export async function examineRemote(clone: string, remote: string): Promise<readonly RemoteFinding[]> {
  const findings: RemoteFinding[] = []
  const [first, second] = [new RemoteFiles(clone, remote, ref), new RemoteFiles(clone, remote, ref)]
  const push = (files: RemoteFiles): Promise<boolean> => files.push(new Map([['check', Buffer.from(randomUUID())]]))
  const step = async (what: string, run: () => Promise<string>): Promise<void> => {
    // After a failure, later steps would only report the same cause.
    if (findings.some(({ verdict }) => verdict === 'damaged')) return
    const startedMs = performance.now()
    try {
      const result = await run()
      findings.push({ what, verdict: 'well', said: `${result}, in ${Math.round(performance.now() - startedMs)} ms` })
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      findings.push({ what, verdict: 'damaged', said: `${error.message}. ${adviceFor(error.message)}` })
    }
  }
  const fleet = new RemoteFiles(clone, remote)
  await step('reading', async () => {
    await Promise.all([fleet.refresh(), second.refresh()])
    return 'is allowed'
  })
  if (fleet.unreadBytes > 0) {
    const said = `somebody who may push has stored ${Math.round(fleet.unreadBytes / 1e6)} MB below ${fleetRef}. No member reads that, and the next change of one removes it`
    findings.push({ what: 'size', verdict: 'careful', said })
  }
  await step('other refs', async () => {
    await first.refresh()
    if (!(await push(first))) throw new SkeinError('busy', 'another check runs. Repeat this one')
    return 'it takes files outside of branches and tags'
  })
  await step('two at once', async () => {
    if (!(await push(second))) return 'it refuses the second of two pushes'
    throw new SkeinError(
      'bucket_unfit',
      'it accepts two pushes upon the same state, so two machines could take the same work',
    )
  })
  await step('deleting', async () => {
    await first.remove()
    return 'is allowed'
  })
  return findings
}
