/** The notification target and the resolver of a campaign, and the wait for conflicts to reach them. */
import { mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { SkeinClient } from '../../packages/client/index.ts'
import type { Conflict } from '../../src/index.ts'
import { ifAnswered } from './caller.ts'
import { cardOf, resolverName, type HotCards } from './cards.ts'
import { isOk, of, operationsOf } from './checks/operations.ts'
import type { History, Recipient } from './history.ts'

/** Only ends a hang. A node that has restarted may postpone the notifications of older conflicts for a minute. */
const timeoutMs = 90_000
const pollMs = 100
/** Conflicts that were listed this long before the last heal have usually been notified, and cost no wait. */
const settledMs = 20_000

/** Stores each request in a file, and proposes to keep the entry as it is. */
const script = `#!/bin/sh
cd "$(dirname "$0")" && cat > "$$.part" && mv "$$.part" "$$-$(date +%s).json"
echo '{ "choice": { "kind": "keep-both" } }'
`

interface Request {
  readonly event: string
  readonly conflict?: Conflict
  readonly conflicts?: readonly Pick<Conflict, 'space' | 'keys'>[]
}

/** One command serves as both. Unlike a webhook, it can be reached from a network namespace. */
export class Endpoints {
  /** The arguments of `skein up` that configure them. */
  readonly args: readonly string[]
  readonly #dir: string
  readonly #reached = { target: new Set<string>(), resolver: new Set<string>() }

  constructor(dir: string) {
    const command = join(dir, 'endpoint')
    mkdirSync(join(dir, 'read'), { recursive: true })
    writeFileSync(command, script, { mode: 0o755 })
    this.#dir = dir
    this.args = [
      '--conflict-targets',
      `command:${command}`,
      '--conflict-resolvers',
      `${resolverName}=command:${command}`,
    ]
  }

  hasReceived(recipient: 'target' | 'resolver', space: string, key: string): boolean {
    for (const file of readdirSync(this.#dir)) {
      if (!file.endsWith('.json')) continue
      const { event, conflict, conflicts = [] } = readRequest(join(this.#dir, file))
      renameSync(join(this.#dir, file), join(this.#dir, 'read', file))
      for (const each of conflict === undefined ? conflicts : [conflict])
        this.#reached[event === 'resolve' ? 'resolver' : 'target'].add(`${each.space} ${cardOf(each)}`)
    }
    return this.#reached[recipient].has(`${space} ${key}`)
  }
}

function readRequest(path: string): Request {
  try {
    return JSON.parse(readFileSync(path, 'utf8')) as Request
  } catch {
    // The node was killed while it sent the request.
    return { event: 'truncated' }
  }
}

/**
 * Call this after the last heal, while agents keep writing. It waits until the conflicts of new hot cards have reached
 * their recipients, and those that were listed on tickets during the faults have been notified.
 */
export async function awaitEscalations(
  client: SkeinClient,
  history: History,
  endpoints: Endpoints,
  hotCards: HotCards,
): Promise<void> {
  const { space } = history
  const isDecidedByPolicy = async (prefix: string): Promise<boolean> => {
    const lists = (['open', 'closed'] as const).map((state) =>
      ifAnswered(Array.fromAsync(client.conflicts.list({ space, prefix, state }))),
    )
    const decisions = (await Promise.all(lists)).flat().flatMap((conflict) => conflict?.decisions ?? [])
    return decisions.some(({ agent }) => agent.startsWith('policy:'))
  }
  const wait = async (to: Recipient, key: string): Promise<void> => {
    const id = history.invoke('reader', 0, 0, { f: 'escalate', key, to })
    for (const endMs = history.nowMs + timeoutMs; history.nowMs < endMs; await sleep(pollMs)) {
      const hasArrived = to === 'policy' ? await isDecidedByPolicy(key) : endpoints.hasReceived(to, space, key)
      if (hasArrived) return history.end(id, 'ok', {})
    }
    history.end(id, 'fail', { reason: 'timeout' })
  }
  const listed = of(operationsOf(history.events), 'review')
    .filter((op) => isOk(op) && op.result.conflict !== undefined && op.endMs < history.nowMs - settledMs)
    .map(({ work }) => work.key)
  const tickets = new Set(listed.filter((key) => key.startsWith('ticket/')))
  await Promise.all([
    ...Object.entries(hotCards.addRecipients()).map(([to, key]) => wait(to as Recipient, key)),
    ...Array.from(tickets, (key) => wait('target', key)),
  ])
}
