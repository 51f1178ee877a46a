/** Sends requests to a node of either version. */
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
