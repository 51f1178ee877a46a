/** Channel adapter for phone numbers in the WhatsApp Cloud API. See docs/reference/systems.md. */
import type { System } from '../system.ts'
import { channel, type Bot, type ChannelOptions } from './channel.ts'
import { callJson, type HttpRequest } from './http.ts'

export interface WhatsAppNumber extends Bot {
  /** The id of the phone number, and not the number itself. */
  readonly number: string
  /** The token that WhatsApp presents to a new webhook, which must recognize it. */
  readonly verifyToken: string
}

interface PhoneNumber {
  readonly id: string
  readonly status?: string
  readonly webhook_configuration?: { readonly phone_number?: string }
}

/** The Graph API version that this adapter was written for. */
const version = 'v23.0'

/** Creates the adapter. Each number gets its own webhook. Without one, its messages go to the app's webhook. */
export function whatsapp(options: ChannelOptions<WhatsAppNumber>): System {
  const { url: base = 'https://graph.facebook.com' } = options
  const call = (
    { token, number }: WhatsAppNumber,
    rest: Omit<HttpRequest, 'url'>,
    query = '',
  ): Promise<PhoneNumber> => {
    const headers = { authorization: `Bearer ${token}` }
    const url = new URL(`/${version}/${encodeURIComponent(number)}${query}`, base)
    return callJson('WhatsApp', { url, headers, ...rest }) as Promise<PhoneNumber>
  }
  return channel(
    {
      async look(bot, signal) {
        const phoneNumber = await call(bot, { signal }, '?fields=status,webhook_configuration')
        const { id, status = 'CONNECTED', webhook_configuration: webhooks } = phoneNumber
        const error = status === 'CONNECTED' ? null : `the number is ${status.toLowerCase()}`
        return { id, webhook: webhooks?.phone_number ?? '', error }
      },
      connect(bot, webhook, signal) {
        const verify = webhook !== '' && { verify_token: bot.verifyToken }
        const json = { webhook_configuration: { override_callback_uri: webhook, ...verify } }
        return call(bot, { method: 'POST', json, signal, isRepeatable: true })
      },
    },
    options,
  )
}
