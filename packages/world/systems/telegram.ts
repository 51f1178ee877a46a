/**
 * Channel adapter for Telegram bots, which also detects whether their webhooks receive messages. See
 * docs/reference/systems.md.
 */
import { NotDone } from '../effect.ts'
import type { System } from '../system.ts'
import { channel, type Bot, type ChannelOptions } from './channel.ts'
import { callJson, type HttpRequest } from './http.ts'

export interface TelegramBot extends Bot {
  /** Telegram sends it with each update to the webhook. */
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

/** A working webhook has no more pending updates than this. Untuned. */
const maxPendingUpdates = 100

/** Creates the adapter. Each bot has the additional field `isBehind`. */
export function telegram(options: TelegramOptions): System {
  const { url = 'https://api.telegram.org' } = options
  const call = async (token: string, method: string, rest: Omit<HttpRequest, 'url'>): Promise<unknown> => {
    const response = await callJson('Telegram', { url: new URL(`/bot${token}/${method}`, url), ...rest })
    return (response as { result: unknown }).result
  }
  const infoOf = (token: string, signal: AbortSignal): Promise<WebhookInfo> =>
    call(token, 'getWebhookInfo', { signal }) as Promise<WebhookInfo>
  return channel(
    {
      async look({ token }, signal) {
        const info = await infoOf(token, signal)
        const { url: webhook, pending_update_count: pending, last_error_message: error } = info
        // A token begins with the id of its bot. Telegram retains the last error, which is obsolete if no updates are
        // pending.
        const [id = ''] = token.split(':')
        return {
          id,
          webhook,
          error: (pending > 0 ? error : undefined) ?? null,
          more: { isBehind: pending > maxPendingUpdates },
        }
      },

      async connect({ token, secretToken, ipAddress }, webhook, signal) {
        const current = await infoOf(token, signal)
        if (current.has_custom_certificate)
          throw new NotDone(`Telegram: the webhook ${current.url} has a certificate, which only its owner has`)
        // Omitted settings are reset. Telegram reports the IP address in use but not whether it was fixed, so it is not
        // carried over.
        const form = {
          url: webhook,
          ...(ipAddress !== undefined && { ip_address: ipAddress }),
          ...(current.max_connections !== undefined && { max_connections: `${current.max_connections}` }),
          ...(secretToken !== undefined && { secret_token: secretToken }),
        }
        await call(token, 'setWebhook', { method: 'POST', form, signal, isRepeatable: true })
      },
    },
    options,
  )
}
