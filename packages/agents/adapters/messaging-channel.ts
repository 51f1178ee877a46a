/**
 * Shared adapter logic for channels, the messaging services through which customers reach agents. See
 * docs/agents/adapters.md.
 */
import type { Fields } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import { RejectedError } from '@skein/worker/effect'
import type { ResourceAdapter } from '@skein/worker'
import type { ObservedResource } from '@skein/worker/drift'
import { observeEach } from './observe-each.ts'

/** The credentials that identify an agent to a channel's provider. */
export interface Bot {
  readonly token: string
}

export interface ChannelOptions<BotType extends Bot = Bot> {
  /**
   * The bots, by desired-state id. Bots may be added at any time. Each value is a bot object, a token, or a function
   * that is called for the token whenever the bot is needed. In place of a token, the string may hold the whole bot
   * object as JSON, so that it can come from a single secret.
   */
  readonly bots: Readonly<Record<string, BotType | string | (() => string | Promise<string>)>>
  /** The address of the provider, for tests. */
  readonly url?: string
}

export interface ChannelState {
  /** The provider's id for the bot. */
  readonly id: string
  /** The URL to which the provider delivers messages, or empty if there is none. */
  readonly webhook: string
  /** Why messages are not delivered, as reported by the provider. */
  readonly error: string | null
  readonly extraFields?: Fields
}

export interface Channel<BotType extends Bot> {
  readonly observe: (bot: BotType, signal: AbortSignal) => Promise<ChannelState>
  /** Sets the webhook URL. An empty string disables delivery. */
  readonly connect: (bot: BotType, webhook: string, signal: AbortSignal) => Promise<unknown>
}

/**
 * Creates an adapter whose resources are the active webhooks. Each has the fields `webhook` and `error`, and any update
 * registers the webhook again.
 */
export function channel<BotType extends Bot>(
  { observe, connect }: Channel<BotType>,
  options: ChannelOptions<BotType>,
): Required<Omit<ResourceAdapter, 'match' | 'restart' | 'quarantine' | 'logs'>> {
  const { bots } = checkOptions(options, ['bots', 'url'])

  async function botOf(name: string): Promise<BotType> {
    const source = bots[name]
    if (source === undefined) throw new RejectedError(`no bot is configured for ${name}`)
    const resolved = typeof source === 'function' ? await source() : source
    const bot = typeof resolved === 'string' ? { token: resolved } : resolved
    const token = bot.token.trim()
    return (token.startsWith('{') ? { ...bot, ...(JSON.parse(token) as BotType) } : { ...bot, token }) as BotType
  }

  async function set(name: string, webhook: unknown, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    if (typeof webhook !== 'string') throw new RejectedError(`the webhook of ${name} must be a URL`)
    await connect(await botOf(name), webhook, signal)
  }

  async function find(name: string, signal: AbortSignal): Promise<ObservedResource> {
    const { id, webhook, error, extraFields } = await observe(await botOf(name), signal)
    return { id, desiredId: name, fields: { webhook, error, ...extraFields } }
  }

  return {
    visibilityDelayMs: 2_000,
    async *list(listOptions) {
      for await (const resource of observeEach(bots, listOptions, (name) => find(name, listOptions.signal))) {
        if (resource.fields['webhook'] !== '') yield resource
      }
    },
    async create(desiredId, { webhook }, { signal }) {
      await set(desiredId, webhook, signal)
      return find(desiredId, signal)
    },
    update: ({ desiredId = '', fields: before }, { webhook = before['webhook'] }, { signal }) =>
      set(desiredId, webhook, signal),
    remove: ({ desiredId = '' }, { signal }) => set(desiredId, '', signal),
  }
}
