/** Channel adapter for Discord bots that receive their interactions over HTTP. See docs/reference/systems.md. */
import type { System } from '../system.ts'
import { channel, type ChannelOptions } from './channel.ts'
import { callJson, type HttpRequest } from './http.ts'

interface Application {
  readonly id: string
  readonly interactions_endpoint_url: string | null
}

/**
 * Creates the adapter. Discord verifies a new URL immediately and rejects one that does not respond correctly. It
 * reports no delivery failures after that.
 */
export function discord(options: ChannelOptions): System {
  const { url: base = 'https://discord.com' } = options
  const call = (token: string, rest: Omit<HttpRequest, 'url'>): Promise<Application> => {
    const headers = { authorization: `Bot ${token}` }
    const url = new URL('/api/v10/applications/@me', base)
    return callJson('Discord', { url, headers, ...rest }) as Promise<Application>
  }
  return channel(
    {
      async look({ token }, signal) {
        const { id, interactions_endpoint_url: webhook } = await call(token, { signal })
        return { id, webhook: webhook ?? '', error: null }
      },
      connect({ token }, webhook, signal) {
        const json = { interactions_endpoint_url: webhook === '' ? null : webhook }
        return call(token, { method: 'PATCH', json, signal, isRepeatable: true })
      },
    },
    options,
  )
}
