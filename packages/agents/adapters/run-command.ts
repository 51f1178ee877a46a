/** Runs the external commands through which adapters query their providers. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'

const execute = promisify(execFile)
/** Maximum size of a command's output. It is large because `ps` may list many processes with long command lines. */
const maxBuffer = 64 * 1024 * 1024
/**
 * Default timeout of a command. PM2, the slowest of the tools, responds within 2 s on a busy machine, but some of its
 * calls hang forever.
 */
const defaultTimeoutMs = 15_000

/**
 * Runs a command and returns its standard output. Rejects if it times out, or with its error output if it exits with a
 * non-zero status.
 */
export async function commandOutput(
  command: readonly string[],
  signal: AbortSignal,
  timeoutMs: number = defaultTimeoutMs,
): Promise<string> {
  signal.throwIfAborted()
  const [file = '', ...args] = command
  const timeout = AbortSignal.timeout(timeoutMs)
  try {
    const options = { signal: AbortSignal.any([signal, timeout]), maxBuffer, killSignal: 'SIGKILL' as const }
    return (await execute(file, args, options)).stdout
  } catch (error) {
    if (!timeout.aborted || signal.aborted) throw error
    throw new Error(`${command.join(' ')} timed out after ${timeoutMs / 1_000} s`, { cause: error })
  }
}
