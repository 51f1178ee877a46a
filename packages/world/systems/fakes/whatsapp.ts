/** Fakes the part of WhatsApp's Cloud API that sets the webhooks of phone numbers. */
import { Fake, type FakeAnswer, type FakeApi } from './server.ts'

interface FakeWhatsAppState {
  /** By phone number id. */
  readonly numbers: Record<string, { readonly token: string; status: string; webhook?: string }>
  /** URLs that do not respond to the verification request that WhatsApp sends to each new webhook. */
  readonly silentWebhooks: string[]
}

/** Starts a fake WhatsApp. `numbers` maps the id of each phone number to its token. */
export async function fakeWhatsApp(numbers: Readonly<Record<string, string>>): Promise<Fake<FakeWhatsAppState>> {
  const whatsapp = await new Fake(api).listen()
  for (const [id, token] of Object.entries(numbers)) whatsapp.state.numbers[id] = { token, status: 'CONNECTED' }
  return whatsapp
}

const api: FakeApi<FakeWhatsAppState> = {
  start: () => ({ numbers: {}, silentWebhooks: [] }),
  errorBody: (_status, message) => ({ error: { message, type: 'OAuthException', code: 1 } }),
  answer({ numbers, silentWebhooks }, { method, path, headers, body, params }) {
    const [, id = ''] = /^\/v\d+\.0\/(\d+)$/.exec(path) ?? []
    const number = numbers[id]
    const [, token] = /^Bearer (.+)$/.exec(headers['authorization'] ?? '') ?? []
    if (!Object.values(numbers).some((candidate) => candidate.token === token)) {
      return errorResponse(401, 190, 'Invalid OAuth access token - Cannot parse access token')
    }
    if (number === undefined || number.token !== token) {
      return errorResponse(
        400,
        100,
        `Unsupported request. Object with ID '${id}' does not exist, or permissions are missing`,
      )
    }
    const application = 'https://app.example/whatsapp'
    if (method === 'GET') {
      const webhooks = { application, ...(number.webhook !== undefined && { phone_number: number.webhook }) }
      const all: Readonly<Record<string, unknown>> = { status: number.status, webhook_configuration: webhooks }
      const fields = (params['fields'] ?? '').split(',').map((field) => [field, all[field]] as const)
      return { body: { id, ...Object.fromEntries(fields) } }
    }
    const { webhook_configuration: configuration } = JSON.parse(body) as {
      readonly webhook_configuration: { readonly override_callback_uri: string; readonly verify_token?: string }
    }
    const { override_callback_uri: webhook, verify_token: verifyToken } = configuration
    if (webhook === '') delete number.webhook
    else if (verifyToken === undefined) return errorResponse(400, 100, '(#100) The parameter verify_token is required')
    else if (!webhook.startsWith('https://') || silentWebhooks.includes(webhook)) {
      return errorResponse(
        400,
        2200,
        '(#2200) Callback verification failed with the following errors: HTTP Status Code = 502',
      )
    } else number.webhook = webhook
    return { body: { success: true } }
  },
}

function errorResponse(status: number, code: number, message: string): FakeAnswer {
  return { status, body: { error: { message, type: 'OAuthException', code } } }
}
