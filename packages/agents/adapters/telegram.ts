/**
 * Channel adapter for Telegram bots, which also detects whether their webhooks receive messages. See
 * docs/agents/adapters.md.
 */
import { RejectedError } from '@skein/worker/effect'
import type { ResourceAdapter } from '@skein/worker'
import { channel, type Bot, type ChannelOptions } from './messaging-channel.ts'
import { callJson, type HttpRequest } from './provider-http.ts'

export interface TelegramBot extends Bot {
  /** A secret that Telegram includes in each update that it sends to the webhook. */
  readonly secretToken?: string
  /** A fixed IP address to which Telegram sends updates, regardless of what the URL's host name resolves to. */
  readonly ipAddress?: string
}

export type TelegramOptions = ChannelOptions<TelegramBot>

interface WebhookInfo {
  readonly url: string
  readonly has_custom_certificate: boolean
  readonly pending_update_count: number
  readonly last_error_message?: string
  readonly max_connections?: number
}

/** With more undelivered updates than this, a bot's webhook is reported as `isBehind`. */
const maxPendingUpdates = 100

/**
 * Creates the Telegram adapter. Each bot has the additional field `isBehind`, which is true if Telegram has a large
 * backlog of updates for its webhook.
 */
export function telegram(options: TelegramOptions): ResourceAdapter {
  const { url = 'https://api.telegram.org' } = options
  const call = async (token: string, method: string, rest: Omit<HttpRequest, 'url'>): Promise<unknown> => {
    const response = await callJson('Telegram', { url: new URL(`/bot${token}/${method}`, url), ...rest })
    return (response as { result: unknown }).result
  }
  const infoOf = (token: string, signal: AbortSignal): Promise<WebhookInfo> =>
    call(token, 'getWebhookInfo', { signal }) as Promise<WebhookInfo>
  return channel(
    {
      async observe({ token }, signal) {
        const info = await infoOf(token, signal)
        const { url: webhook, pending_update_count: pending, last_error_message: error } = info
        // The bot's id is the part of its token before the colon. Telegram keeps reporting its last delivery error
        // indefinitely, so the error is used below only while updates are pending.
        const [id = ''] = token.split(':')
        return {
          id,
          webhook,
          error: (pending > 0 ? error : undefined) ?? null,
          extraFields: { isBehind: pending > maxPendingUpdates },
        }
      },

      async connect({ token, secretToken, ipAddress }, webhook, signal) {
        const current = await infoOf(token, signal)
        if (current.has_custom_certificate)
          throw new RejectedError(
            `Telegram: cannot replace the webhook ${current.url}, because it uses a custom certificate`,
          )
        // `setWebhook` resets every setting that is omitted, so `max_connections` is copied from the current webhook.
        // The current IP address is not copied, because Telegram does not report whether it was fixed or resolved by
        // DNS.
        const form = {
          url: webhook,
          ...(ipAddress !== undefined && { ip_address: ipAddress }),
          ...(current.max_connections !== undefined && { max_connections: `${current.max_connections}` }),
          ...(secretToken !== undefined && { secret_token: secretToken }),
        }
        await call(token, 'setWebhook', { method: 'POST', form, signal, isIdempotent: true })
      },
    },
    options,
  )
}
