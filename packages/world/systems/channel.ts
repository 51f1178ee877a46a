/**
 * Shared adapter logic for channels, the messaging services through which people write to agents. See
 * docs/reference/systems.md.
 */
import type { Fields } from '../../../src/base/value.ts'
import { checkOptions } from '../../../src/base/options.ts'
import type { Found } from '../../../src/tasks/drift/difference.ts'
import { NotDone } from '../effect.ts'
import type { System } from '../system.ts'
import { observeEach } from './pool.ts'

/** The credentials that identify an agent to a channel's provider. */
export interface Bot {
  readonly token: string
}

export interface ChannelOptions<BotType extends Bot = Bot> {
  /**
   * The bots, by desired-state id. A string is a token, and a token may hold the whole bot as JSON, since it often
   * comes from a single secret. A function is called whenever the bot is needed. Bots may be added at any time.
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
  readonly more?: Fields
}

export interface Channel<BotType extends Bot> {
  readonly look: (bot: BotType, signal: AbortSignal) => Promise<ChannelState>
  /** Sets the webhook URL. An empty string disables delivery. */
  readonly connect: (bot: BotType, webhook: string, signal: AbortSignal) => Promise<unknown>
}

/**
 * Creates an adapter whose resources are the active webhooks. Each has the fields `webhook` and `error`, and any update
 * registers the webhook again.
 */
export function channel<BotType extends Bot>(
  { look, connect }: Channel<BotType>,
  options: ChannelOptions<BotType>,
): Required<Omit<System, 'match' | 'restart' | 'quarantine' | 'logs'>> {
  const { bots } = checkOptions(options, ['bots', 'url'])

  async function botOf(name: string): Promise<BotType> {
    const source = bots[name]
    if (source === undefined) throw new NotDone(`there is no bot for ${name}`)
    const resolved = typeof source === 'function' ? await source() : source
    const bot = typeof resolved === 'string' ? { token: resolved } : resolved
    const token = bot.token.trim()
    return (token.startsWith('{') ? { ...bot, ...(JSON.parse(token) as BotType) } : { ...bot, token }) as BotType
  }

  async function set(name: string, webhook: unknown, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    if (typeof webhook !== 'string') throw new NotDone(`the webhook of ${name} must be a URL`)
    await connect(await botOf(name), webhook, signal)
  }

  async function find(name: string, signal: AbortSignal): Promise<Found> {
    const { id, webhook, error, more } = await look(await botOf(name), signal)
    return { id, of: name, fields: { webhook, error, ...more } }
  }

  return {
    findAfterMs: 2_000,
    async *list(listOptions) {
      for await (const resource of observeEach(bots, listOptions, (name) => find(name, listOptions.signal))) {
        if (resource.fields['webhook'] !== '') yield resource
      }
    },
    async create(of, { webhook }, { signal }) {
      await set(of, webhook, signal)
      return find(of, signal)
    },
    update: ({ of = '', fields: before }, { webhook = before['webhook'] }, { signal }) => set(of, webhook, signal),
    remove: ({ of = '' }, { signal }) => set(of, '', signal),
  }
}
