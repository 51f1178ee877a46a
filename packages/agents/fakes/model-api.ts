/** Fakes the model endpoints of an OpenAI-compatible API. */
import { Fake, type FakeResponse, type FakeApi } from './fake-server.ts'

export interface FakeModelsState {
  /** Keys that were revoked. All others are valid. */
  readonly revoked: string[]
  /**
   * Maps each rate-limited API key to the seconds that it must wait. A rate-limited key can still list models. To limit
   * a key for one model only, use the key and the model name separated by a space, such as `sk-1 model-2`.
   */
  readonly limited: Record<string, number>
}

/** Starts a fake model provider. */
export function fakeModels(): Promise<Fake<FakeModelsState>> {
  return new Fake(api).listen()
}

const api: FakeApi<FakeModelsState> = {
  initialState: () => ({ revoked: [], limited: {} }),
  errorBody: (_status, message) => ({ error: { message, type: 'api_error', param: null, code: null } }),
  handle({ revoked, limited }, { method, path, headers, body }) {
    const [, key = ''] = /^Bearer (.+)$/.exec(headers['authorization'] ?? '') ?? []
    if (key === '' || revoked.includes(key)) return errorResponse(401, 'invalid_api_key', 'Incorrect API key provided')
    const call = `${method} ${path}`
    if (call === 'GET /v1/models') return { body: { object: 'list', data: models } }
    if (call !== 'POST /v1/chat/completions') return errorResponse(404, 'unknown_url', `Invalid URL (${call})`)
    const { model, messages } = JSON.parse(body) as { readonly model?: string; readonly messages?: readonly object[] }
    if (messages === undefined) return errorResponse(400, null, "Missing required parameter: 'messages'.")
    if (!models.some(({ id }) => id === model))
      return errorResponse(
        404,
        'model_not_found',
        `The model \`${model ?? ''}\` does not exist or you do not have access to it.`,
      )
    const waitS = limited[key] ?? limited[`${key} ${model}`]
    if (waitS !== undefined) {
      return {
        ...errorResponse(429, 'rate_limit_exceeded', 'Rate limit reached'),
        headers: { 'retry-after': `${waitS}` },
      }
    }
    const message = { role: 'assistant', content: 'Hi' }
    return {
      body: {
        id: 'chatcmpl-1',
        object: 'chat.completion',
        created: 1_700_000_000,
        model,
        choices: [{ index: 0, message, finish_reason: 'length' }],
        usage: { prompt_tokens: 8, completion_tokens: 1, total_tokens: 9 },
      },
    }
  },
}

const models = ['model-1', 'model-2'].map((id) => ({ id, object: 'model', created: 1_700_000_000, owned_by: 'us' }))

function errorResponse(status: number, code: string | null, message: string): FakeResponse {
  return { status, body: { error: { message, type: 'invalid_request_error', param: null, code } } }
}
