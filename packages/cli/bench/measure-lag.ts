/** Runs a benchmark on a node over HTTP, shows its progress, and stops it on Ctrl-C. */
import { setTimeout as sleep } from 'node:timers/promises'
import { CommandRejectedError, type Call } from '../command.ts'
import { longRequestTimeoutMs, type Client } from '../http-client.ts'
import { programName } from '../program-name.ts'
import { brief } from './charts.ts'
import type { BenchProgress, BenchResult, BenchSettings } from './result.ts'

const progressIntervalMs = 500
/** A run may wait for its timeout at each of three pings, and twice each in the warm-up and the measurement. */
const timeoutsPerRun = 7

export async function measureLag(
  client: Client,
  settings: BenchSettings,
  { screen, stop }: Pick<Call, 'screen' | 'stop'>,
): Promise<BenchResult> {
  screen.progress('contacting peers and warming up')
  const timeoutMs = settings.durationMs + timeoutsPerRun * settings.timeoutMs + longRequestTimeoutMs
  const result = client.call('bench', settings, { timeoutMs })
  const ended = result.then(() => true).catch(() => true)
  while (!(await Promise.race([ended, sleep(progressIntervalMs, false, { ref: false })]))) {
    // If the node fails, `result` reports that.
    if (stop.aborted) {
      screen.progress('stopping, and deleting the temporary space')
      await client.call('stopBench').catch(() => undefined)
    } else if (screen.showsProgress) {
      const response = await client.call('benchProgress').catch(() => undefined)
      if (response?.progress !== undefined) screen.progress(progressText(response.progress, settings))
    }
  }
  return result.catch((error: unknown) => {
    throw error instanceof CommandRejectedError ? explain(error) : error
  })
}

function progressText({ elapsedMs, writes, converged, lag }: BenchProgress, { durationMs }: BenchSettings): string {
  const time = elapsedMs < durationMs ? `${Math.floor(elapsedMs / 1000)} of ${brief(durationMs / 1000)} s` : 'waiting'
  const percentiles = lag === undefined ? '' : `, p50 ${brief(lag.p50)} ms, p99 ${brief(lag.p99)} ms`
  return `${time}: ${brief(converged)} of ${brief(writes)} writes converged${percentiles}`
}

/** Replaces the general advice for an error code with advice that fits a benchmark. */
function explain(error: CommandRejectedError): CommandRejectedError {
  const { code, message } = error
  switch (code) {
    case 'peer_unreachable':
      return new CommandRejectedError(
        code,
        message,
        `\`${programName} peers\` lists the members. \`${programName} bench --local 3\` starts a fleet of its own.`,
      )
    case 'busy':
      return new CommandRejectedError(code, message, 'Wait until it has ended, or run this one on another node.')
    default:
      return error
  }
}
