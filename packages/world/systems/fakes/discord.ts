/** Fakes the part of Discord's API that sets an application's interactions endpoint. */
import { Fake, type FakeApi } from './server.ts'

interface FakeDiscordState {
  /** The applications with their endpoints, by bot token. */
  readonly applications: Record<string, { readonly id: string; interactions_endpoint_url: string | null }>
  /** URLs that do not respond to the ping that Discord sends to each new endpoint. */
  readonly silentWebhooks: string[]
}

/** Starts a fake Discord. `bots` are the tokens of the bots that exist. */
export async function fakeDiscord(...bots: readonly string[]): Promise<Fake<FakeDiscordState>> {
  const discord = await new Fake(api).listen()
  for (const [at, token] of bots.entries()) {
    discord.state.applications[token] = { id: `10400000000000000${at}`, interactions_endpoint_url: null }
  }
  return discord
}

const api: FakeApi<FakeDiscordState> = {
  start: () => ({ applications: {}, silentWebhooks: [] }),
  errorBody: (_status, message) => ({ message, code: 0 }),
  answer({ applications, silentWebhooks }, { method, path, headers, body }) {
    const application = applications[/^Bot (.+)$/.exec(headers['authorization'] ?? '')?.[1] ?? '']
    if (application === undefined) return { status: 401, body: { message: '401: Unauthorized', code: 0 } }
    if (path !== '/api/v10/applications/@me') return { status: 404, body: { message: '404: Not Found', code: 0 } }
    if (method === 'PATCH') {
      const { interactions_endpoint_url: webhook = null } = JSON.parse(body) as Partial<typeof application>
      if (webhook !== null && (!webhook.startsWith('https://') || silentWebhooks.includes(webhook))) {
        const error = {
          code: 'APPLICATION_INTERACTIONS_ENDPOINT_URL_INVALID',
          message: 'The URL could not be verified.',
        }
        const errors = { interactions_endpoint_url: { _errors: [error] } }
        return { status: 400, body: { code: 50_035, message: 'Invalid Form Body', errors } }
      }
      application.interactions_endpoint_url = webhook
    }
    return { body: application }
  },
}
