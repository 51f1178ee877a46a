/** Serves the logs of the agents that run on this host. */
import type { ClientTransaction } from '../../client/transaction.ts'
import { digestOf } from '../../../src/base/digest.ts'
import { knownIn, seenPrefix } from '../../../src/tasks/drift/known.ts'
import { systemTaskPrefix } from '../../../src/tasks/task.ts'
import { sleep } from '../../../src/base/waiting/timers.ts'
import { errorText } from '../../world/effect.ts'
import type { System } from '../../world/system.ts'
import type { World } from '../../world/world.ts'
import type { SpaceEntries } from './entries.ts'

export interface LogSource {
  readonly entries: SpaceEntries
  readonly kind: string
  readonly system: System
}

/** The input of the task that reads a log. */
interface LogRequest {
  readonly id: string
  readonly lines: number
  /** A unique request id. */
  readonly request: string
  /** The digest of the text that the caller already has. The task waits until the log differs. */
  readonly known?: string
}

/** Task results are replicated, so they should be short. */
const maxLogCharacters = 16_384
const logWaitMs = 20_000

/** Defines the task through which this host serves the logs of its own agents. */
export function serveLogs(worker: World<ClientTransaction>, runtime: LogSource): void {
  worker.task(`${systemTaskPrefix}${runtime.kind}:logs`, {
    key: ({ request }: LogRequest) => request,
    attempts: 1,
    run: async ({ id, lines, known }, { signal }) => {
      for (const untilMs = Date.now() + logWaitMs; ; await sleep(1_000, signal)) {
        // Return a read error as text, because an unreadable log should not cause an escalation.
        const text = await logsOf(runtime, id, lines, signal).catch(errorText)
        if (digestOf([text]) !== known || Date.now() > untilMs) return text
      }
    },
  })
}

/** Matches long tokens, which may be keys or passwords. */
const secret = /[\w+/=-]{24,}/g
const maxLineLength = 200

/**
 * Returns the last log line that reports an error, or else the last line. Possible secrets are redacted, because anyone
 * who may read the agent sees it.
 */
export async function lastErrorLine(
  runtime: LogSource,
  agentId: string,
  signal: AbortSignal,
): Promise<string | undefined> {
  const text = await logsOf(runtime, agentId, 40, signal).catch(() => '')
  const lines = text.split('\n').filter((line) => line.trim() !== '')
  const line =
    lines.findLast((candidate) => /^\s*(?:\w*(?:error|exception)\b|fatal|panic)/i.test(candidate)) ?? lines.at(-1)
  return line?.trim().replaceAll(secret, '…').slice(0, maxLineLength)
}

async function logsOf(
  { entries, kind, system }: LogSource,
  of: string,
  lines: number,
  signal: AbortSignal,
): Promise<string> {
  if (system.logs === undefined) throw new Error('the system that runs it shows no logs')
  // Fall back on the recorded id: a process that has exited is not listed, but its log explains why.
  let [id] = Object.values(knownIn(entries.read(`${seenPrefix}${kind}/${of}`)).links)
  for await (const resource of system.list({ signal, only: { of } })) if (resource.of === of) id = resource.id
  if (id === undefined) throw new Error(`${of} has never run here`)
  return (await system.logs({ id }, { lines, signal })).slice(-maxLogCharacters)
}
