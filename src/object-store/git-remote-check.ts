/**
 * Checks whether a git remote can serve as a fleet's transport: it must accept refs other than branches, and reject the
 * second of two pushes onto the same tip.
 */
import { randomUUID } from 'node:crypto'
import { SkeinError } from '../base/errors.ts'
import { RemoteFiles, fleetRef } from './git-remote-files.ts'

interface RemoteFinding {
  readonly check: string
  readonly status: 'ok' | 'warning' | 'failed'
  readonly message: string
}

const ref = 'refs/skein/check'

function adviceFor(reason: string): string {
  if (/remote rejected/.test(reason))
    return 'The remote may accept only branches. Use an S3 bucket, or join with `skein invite`'
  if (/Authentication|Permission|403|401|could not read/.test(reason)) {
    return 'Request push access, or ask a member to run `skein invite`'
  }
  return 'Check the URL of the remote and the network connection: git ls-remote'
}

/** Runs the check. It makes three pushes and leaves nothing on the remote. */
export async function checkRemote(clone: string, remote: string): Promise<readonly RemoteFinding[]> {
  const findings: RemoteFinding[] = []
  const [first, second] = [new RemoteFiles(clone, remote, ref), new RemoteFiles(clone, remote, ref)]
  const push = (files: RemoteFiles): Promise<boolean> => files.push(new Map([['check', Buffer.from(randomUUID())]]))
  const step = async (check: string, run: () => Promise<string>): Promise<void> => {
    // After a failure, later steps would only report the same cause.
    if (findings.some(({ status }) => status === 'failed')) return
    const startedMs = performance.now()
    try {
      const result = await run()
      findings.push({ check, status: 'ok', message: `${result}, in ${Math.round(performance.now() - startedMs)} ms` })
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      findings.push({ check, status: 'failed', message: `${error.message}. ${adviceFor(error.message)}` })
    }
  }
  const fleet = new RemoteFiles(clone, remote)
  await step('reading', async () => {
    await Promise.all([fleet.refresh(), second.refresh()])
    return 'is allowed'
  })
  if (fleet.unreadBytes > 0) {
    const message = `a user with push access has stored ${Math.round(fleet.unreadBytes / 1e6)} MB under ${fleetRef}. Members ignore it, and the next push by a member removes it`
    findings.push({ check: 'size', status: 'warning', message })
  }
  await step('other refs', async () => {
    await first.refresh()
    if (!(await push(first))) throw new SkeinError('busy', 'another check is running. Try again')
    return 'accepts refs other than branches and tags'
  })
  await step('concurrent pushes', async () => {
    if (!(await push(second))) return 'rejects the second of two concurrent pushes'
    throw new SkeinError(
      'bucket_unsupported',
      'accepts two pushes based on the same state, so two machines could take the same work',
    )
  })
  await step('deleting', async () => {
    await first.remove()
    return 'is allowed'
  })
  return findings
}
