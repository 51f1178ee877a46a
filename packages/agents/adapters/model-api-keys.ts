/** Adapters that observe the state of model API keys at their provider. See docs/agents/adapters.md. */
import { SkeinError, type Fields } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import type { ResourceAdapter } from '@skein/worker'
import { parseErrorBody } from './provider-http.ts'
import { observeEach } from './observe-each.ts'

export interface KeyState {
  /**
   * The key's state. `limited` means that it is rate-limited or out of credit. `refused` means that the provider does
   * not know the key, or has revoked it.
   */
  readonly state: 'usable' | 'limited' | 'refused'
  /** For `limited`: when the key becomes usable again, if the provider reports it. */
  readonly until?: Date
}

export interface KeysOptions {
  /** The keys by name. Only the names are replicated; the keys stay in this process. */
  readonly keys: Readonly<Record<string, string>>
  /**
   * The model whose rate limits apply. Each observation probes every API key by requesting one token from this model.
   * Listing the provider's models would not do, because that request is not rate-limited.
   */
  readonly model?: string
  /** The OpenAI-compatible endpoint that serves the model: `https://api.openai.com/v1` by default. */
  readonly url?: string
  /**
   * Returns how many errors agents have recently reported for the named key. With three or more, the key counts as
   * limited, regardless of what a one-token probe would show.
   */
  readonly errorsOf?: (name: string) => number | Promise<number>
  /** A custom probe to use instead of `model`. If it throws, nothing is concluded about the key. */
  readonly probe?: (key: string, signal: AbortSignal) => Promise<KeyState>
}

/** Timeout for probing one API key. A probe that times out says nothing about the key. */
const probeTimeoutMs = 15_000
const minuteMs = 60_000
/** The number of reported errors at which a key counts as limited. One or two errors may have another cause. */
const errorThreshold = 3

/**
 * Creates a read-only adapter that lists one resource per model API key, with the fields `state` and `until`. A
 * reconciler can copy these fields to the desired-state record or to a table.
 */
export function keys(options: KeysOptions): ResourceAdapter {
  const {
    keys: keysByName,
    model,
    errorsOf,
    ...rest
  } = checkOptions(options, ['keys', 'model', 'errorsOf', 'url', 'probe'])
  const { url = 'https://api.openai.com/v1', probe = (key, signal) => probeWithOneToken({ url, model, key, signal }) } =
    rest
  if (model === undefined && rest.probe === undefined) {
    throw new SkeinError('invalid_argument', 'keys: either model or probe must be set')
  }
  return {
    visibilityDelayMs: 0,

    list: (listOptions) =>
      observeEach(keysByName, listOptions, async (name, key) => {
        const signal = AbortSignal.any([listOptions.signal, AbortSignal.timeout(probeTimeoutMs)])
        const isFailing = ((await errorsOf?.(name)) ?? 0) >= errorThreshold
        const { state, until }: KeyState = isFailing ? { state: 'limited' } : await probe(key, signal)
        // Round the end of the rate limit up to a whole minute. The exact time varies between observations, and each
        // variation would be recorded as a change.
        const end = until && new Date(Math.ceil(until.getTime() / minuteMs) * minuteMs).toISOString()
        return { id: name, desiredId: name, fields: { state, until: end ?? null } }
      }),
  }
}

export interface KeyPoolOptions extends KeysOptions {
  readonly pool: string
  /**
   * Several models to probe, instead of the single `model`. The pool's resource then has the field `models`, which maps
   * each model to a usable API key. Models without a usable key are omitted.
   */
  readonly models?: readonly string[]
}

/**
 * Creates an adapter that picks the first usable API key of a pool. The adapter lists a single resource. The resource's
 * id is the value of `pool`, and its field `key` names the chosen key. A reconciler can copy that field to a record or
 * a table. The copy then switches to the next key when a key fails, and switches back when the key recovers.
 */
export function keyPool({ pool, models, ...options }: KeyPoolOptions): ResourceAdapter {
  const adapters = (models ?? ['']).map(
    (model) => [model, keys({ ...options, ...(models !== undefined && { model }) })] as const,
  )
  return {
    visibilityDelayMs: 0,

    async *list({ signal }) {
      const usableKeys: Record<string, string> = {}
      for (const [model, adapter] of adapters) {
        for await (const { id, fields } of adapter.list({ signal }))
          if (fields['state'] === 'usable') usableKeys[model] ??= id
      }
      const fields: Fields = models === undefined ? { key: usableKeys[''] ?? null } : { models: usableKeys }
      yield { id: pool, desiredId: pool, fields }
    },
  }
}

interface ProbeRequest {
  readonly url: string
  readonly model: string | undefined
  readonly key: string
  readonly signal: AbortSignal
}

async function probeWithOneToken({ url, model, key, signal }: ProbeRequest): Promise<KeyState> {
  const response = await fetch(`${url}/chat/completions`, {
    method: 'POST',
    headers: { authorization: `Bearer ${key}`, 'content-type': 'application/json' },
    body: JSON.stringify({ model, max_tokens: 1, messages: [{ role: 'user', content: 'Hi' }] }),
    signal,
  })
  const { status, headers } = response
  const body = await response.text()
  if (response.ok) return { state: 'usable' }
  if (status === 401 || status === 403) return { state: 'refused' }
  // Treat 402 like 429, because some providers respond with 402 when the credit is used up.
  if (status !== 402 && status !== 429)
    throw new Error(`the provider responded with ${status}: ${parseErrorBody(body).message}`)
  const waitMs = 1_000 * Number(headers.get('retry-after') ?? 0)
  return { state: 'limited', ...(waitMs > 0 && { until: new Date(Date.now() + waitMs) }) }
}
