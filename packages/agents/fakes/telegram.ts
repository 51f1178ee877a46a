/** Fakes the part of Telegram's Bot API that sets webhooks and sends messages. */
import { Fake, type FakeResponse, type FakeApi } from './fake-server.ts'

export interface FakeBot {
  /** The webhook's URL, or an empty string if the bot has no webhook. */
  url: string
  has_custom_certificate: boolean
  pending_update_count: number
  last_error_date?: number
  last_error_message?: string
  max_connections?: number
  /**
   * The IP address to which webhook requests go: the one passed to `setWebhook`, or else the one resolved from the URL.
   */
  ip_address?: string
  /** The webhook's secret. `getWebhookInfo` omits it, as Telegram does. */
  secret_token?: string
}

export interface FakeTelegramState {
  /** The bots that exist, keyed by bot token. */
  readonly bots: Record<string, FakeBot>
  /** All messages sent so far. */
  readonly messages: {
    readonly message_id: number
    readonly date: number
    readonly chat: { id: number }
    text: string
  }[]
}

/** Starts a fake Telegram. `bots` are the tokens of the bots that exist. */
export async function fakeTelegram(...bots: readonly string[]): Promise<Fake<FakeTelegramState>> {
  const telegram = await new Fake(api).listen()
  for (const token of bots) {
    telegram.state.bots[token] = { url: '', has_custom_certificate: false, pending_update_count: 0 }
  }
  return telegram
}

/** The IP address to which the fake resolves every host name. It is from a range that is reserved for documentation. */
const resolvedAddress = '192.0.2.1'

const api: FakeApi<FakeTelegramState> = {
  initialState: () => ({ bots: {}, messages: [] }),
  errorBody: (status, message) => errorResponse(status, message).body,
  isRead: ({ path }) => path.includes('/get'),
  handle({ bots, messages }, { path, params }) {
    const [, token = '', method = ''] = /^\/bot([^/]+)\/(\w+)$/.exec(path) ?? []
    const bot = bots[token]
    if (bot === undefined) return errorResponse(401, 'Unauthorized')
    if (method === 'getWebhookInfo') {
      const { secret_token: _secret, ...info } = bot
      return { body: { ok: true, result: info } }
    }
    if (method === 'setWebhook') {
      const { url = '', max_connections: connections = '40', secret_token: secret, ip_address: address } = params
      if (url !== '' && !url.startsWith('https://'))
        return errorResponse(400, 'Bad Request: bad webhook: An HTTPS URL must be provided for webhook')
      const { pending_update_count } = bot
      bots[token] = {
        url,
        has_custom_certificate: false,
        pending_update_count,
        max_connections: Number(connections),
        ip_address: address ?? resolvedAddress,
        ...(secret !== undefined && { secret_token: secret }),
      }
      return { body: { ok: true, result: true, description: 'Webhook was set' } }
    }
    if (method !== 'sendMessage') return errorResponse(404, 'Not Found')
    const { chat_id: chat, text } = params
    if (chat === undefined || text === undefined) return errorResponse(400, 'Bad Request: message text is empty')
    const message = {
      message_id: messages.length + 1,
      date: Math.floor(Date.now() / 1_000),
      chat: { id: Number(chat) },
      text,
    }
    messages.push(message)
    return { body: { ok: true, result: message } }
  },
}

function errorResponse(status: number, description: string): FakeResponse {
  return { status, body: { ok: false, error_code: status, description } }
}
