// A custom channel adapter, which points the interactions endpoint of each agent's Discord application at its webhook.
// To use it, copy this file next to `skein.yaml`, and set `agents.customAdapters: ./discord.ts` and
// `agents.secrets: ./secrets`. Store the bot token of the agent `ada` in `secrets/ada-discord`, and give its manifest
// `channels: { discord: { secret: ada-discord, webhook: URL } }`. The `secret` that a manifest names for the channel must also
// exist on the host, or the controller does not connect it.
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { channel, type ChannelOptions } from 'skein/agents'
import { RejectedError, type ResourceAdapter } from 'skein/worker'

interface Application {
  readonly id: string
  readonly interactions_endpoint_url: string | null
}

export function discord(options: ChannelOptions): ResourceAdapter {
  const url = new URL('/api/v10/applications/@me', options.url ?? 'https://discord.com')

  async function request(token: string, init: RequestInit): Promise<Application> {
    const headers = { authorization: `Bot ${token}`, 'content-type': 'application/json' }
    const response = await fetch(url, { ...init, headers })
    if (response.ok) return (await response.json()) as Application
    const message = `Discord: ${response.status} ${await response.text()}`
    // A client error means that Discord changed nothing. After any other error, the outcome is unknown.
    throw response.status < 500 ? new RejectedError(message) : new Error(message)
  }

  return channel(
    {
      async observe({ token }, signal) {
        const { id, interactions_endpoint_url: webhook } = await request(token, { signal })
        // Discord verifies a new URL once, and reports no delivery failures after that.
        return { id, webhook: webhook ?? '', error: null }
      },
      connect({ token }, webhook, signal) {
        const body = JSON.stringify({ interactions_endpoint_url: webhook === '' ? null : webhook })
        return request(token, { method: 'PATCH', body, signal })
      },
    },
    options,
  )
}

/** Creates an adapter for the bots whose tokens are in the directory, each in a file named `AGENT-discord`. */
export function discordFromSecrets(directory: string, options: Pick<ChannelOptions, 'url'> = {}): ResourceAdapter {
  const bots: Record<string, () => Promise<string>> = {}
  const adapter = discord({ ...options, bots })
  return {
    ...adapter,
    // A listing precedes every repair, so this finds the bots of new agents in time.
    async *list(listOptions) {
      for (const file of await readdir(directory)) {
        const [, agent] = /^(.+)-discord$/.exec(file) ?? []
        if (agent !== undefined) bots[agent] = () => readFile(join(directory, file), 'utf8')
      }
      yield* adapter.list(listOptions)
    },
  }
}

/** The controller imports this. Each key is the name of a channel in the agent manifests. */
export const adapters: Readonly<Record<string, ResourceAdapter>> = {
  discord: discordFromSecrets(join(import.meta.dirname, 'secrets')),
}
