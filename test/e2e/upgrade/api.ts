/** Sends requests to a node of either version. */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { TestMember } from '../../cluster/member.ts'

export type Body = Readonly<Record<string, unknown>>
/** Sends a request to a node, and returns the response body. Throws unless the request succeeds. */
export type Requester = (method: string, path: string, body?: unknown, agent?: string) => Promise<Body>

/** Hang timeout for a request, a restart, a reconnection or convergence, each of which normally takes a few seconds. */
export const hangTimeoutMs = 90_000

export function requesterOf(member: TestMember): Requester {
  return async (method, path, body, agent) => {
    const response = await member.request(method, path, {
      body,
      headers: agent === undefined ? {} : { 'skein-agent': agent },
      timeoutMs: hangTimeoutMs,
    })
    if (response.kind !== 'response' || response.status >= 300) {
      throw new Error(`node ${member.index}: ${method} ${path}: ${JSON.stringify(response)}`)
    }
    return response.body
  }
}

/** Waits until the result of `read` has the `expected` fields, and returns it. */
export async function eventually(read: () => Promise<Body>, expected: Body): Promise<Body> {
  for (const untilMs = performance.now() + hangTimeoutMs; ; await sleep(50)) {
    try {
      const actual = await read()
      assert.partialDeepStrictEqual(actual, expected)
      return actual
    } catch (error) {
      if (performance.now() > untilMs) throw error
    }
  }
}

/** Follows the cursors of a listing, and returns the items in `field` of all pages. `path` must have a query. */
export async function allPages(request: Requester, path: string, field: string): Promise<readonly unknown[]> {
  const items: unknown[] = []
  for (let cursor = ''; ;) {
    const page = await request('GET', path + cursor)
    items.push(...(page[field] as readonly unknown[]))
    if (typeof page['cursor'] !== 'string') return items
    cursor = `&cursor=${encodeURIComponent(page['cursor'])}`
  }
}

/** Returns the number of snapshots that the node has merged since its start. */
export async function snapshotsReceived(member: TestMember): Promise<number> {
  const metrics = await (await fetch(`${member.url}/metrics`)).text()
  return Number(/^skein_sync_sessions_total\{step="snapshot-receive",outcome="done"\} (\d+)/m.exec(metrics)?.[1] ?? 0)
}
