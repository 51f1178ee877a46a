/** Serves the logs of the agents that run on this host. */
import type { ClientTransaction } from '@skein/client'
import { digestOf } from '@skein/core/codecs'
import { recordedStatePrefix } from '@skein/core/tasks'
import { sleep, systemTaskPrefix } from '@skein/core/primitives'
import { errorText } from '@skein/worker/effect'
import type { ResourceAdapter, TaskWorker } from '@skein/worker'
import { decodeRecordedState } from '@skein/worker/drift'
import type { WatchedEntries } from './watched-entry-cache.ts'

export interface LogSource {
  readonly entries: WatchedEntries
  readonly kind: string
  readonly adapter: ResourceAdapter
}

/** The input of the task that reads a log. */
interface LogRequest {
  readonly id: string
  readonly lines: number
  /** A unique request id. */
  readonly request: string
  /** The digest of the log text that the caller already has. The task waits up to `logWaitMs` for the log to change. */
  readonly known?: string
}

/** Maximum length of the returned log text. It is short because task results are replicated. */
const maxLogCharacters = 16_384
const logWaitMs = 20_000

/** Defines the task through which this host serves the logs of its own agents. */
export function serveLogs(worker: TaskWorker<ClientTransaction>, runtime: LogSource): void {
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
 * Returns the last log line that reports an error, or else the last line. Possible secrets are redacted, because the
 * line is shown to every caller that may read the agent's record.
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
  { entries, kind, adapter }: LogSource,
  agentId: string,
  lines: number,
  signal: AbortSignal,
): Promise<string> {
  if (adapter.logs === undefined) throw new Error('the runtime adapter does not provide logs')
  // Start with the resource id from the recorded state, in case the adapter lists nothing. A process that has exited is
  // no longer listed, but its log explains why it exited.
  let [id] = Object.values(decodeRecordedState(entries.read(`${recordedStatePrefix}${kind}/${agentId}`)).externalIds)
  for await (const resource of adapter.list({ signal, only: { desiredId: agentId } }))
    if (resource.desiredId === agentId) id = resource.id
  if (id === undefined) throw new Error(`${agentId} has never run on this host`)
  return (await adapter.logs({ id }, { lines, signal })).slice(-maxLogCharacters)
}
