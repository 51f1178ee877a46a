/** The exit code of a suite that found nothing, but lacked a program or a privilege to run completely. As in Automake. */
export const skippedExitCode = 77

const skipReasons = new Set<string>()

/**
 * Records that a selected part of a suite did not run. When the process ends, it prints the reasons, and exits with
 * `skippedExitCode` instead of 0. A failure keeps its own exit code.
 */
export function skipPart(reason: string): void {
  if (skipReasons.size === 0) process.once('exit', reportSkips)
  skipReasons.add(reason)
}

/** Ends a suite that cannot run on this machine. */
export function skipSuite(reason: string): never {
  skipPart(reason)
  process.exit()
}

function reportSkips(code: number): void {
  for (const reason of skipReasons) console.log(`skipped: ${reason}`)
  if (code === 0) process.exitCode = skippedExitCode
}
