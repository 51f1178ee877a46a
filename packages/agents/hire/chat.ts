/**
 * The web chat between a customer and their agent, reached through the link in the welcome email. Each message is a
 * task for the agent, and the reply is that task's result. The page supplies each message's key, so a resent message
 * maps to the same task.
 */
import { createHash, timingSafeEqual } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import { readFileSync } from 'node:fs'
import { valueText } from '../../../src/base/readable.ts'
import { parseLenient, object, string } from '../../../src/base/schema.ts'
import { digestOf } from '../../../src/base/digest.ts'
import { tryParseJson, type Value } from '../../../src/base/value.ts'
import { fieldsIn, seenPrefix, wantPrefix } from '../../../src/tasks/drift/known.ts'
import type { TaskPage } from '../../../src/tasks/task-operations.ts'
import { taskPrefix } from '../../../src/tasks/task.ts'
import type { TaskView } from '../../../src/tasks/view.ts'
import type { ClientSpace } from '../../client/space.ts'
import { agentIn, holdsIn, planIn, withPlan, type AgentRecord, type FullAgent } from '../agent.ts'
import { conditionsIn } from '../conditions.ts'
import { isStopped } from '../parts.ts'
import { chatPrefix, type AgentEntries } from '../payment.ts'
import { chatNotices } from './letters.ts'

const message = object({
  key: { ...string, pattern: '^[0-9]{13}-[0-9a-f]{16}$' },
  text: { ...string, pattern: '\\S', maxLength: 4_000 },
})
/**
 * Maximum number of unanswered messages. Further ones are rejected until the agent replies. The limits here are
 * untuned.
 */
const maxOpenMessages = 5
const maxShownMessages = 50
/** Maximum number of concurrent long polls per conversation: a few devices with a few tabs each. */
const maxReaders = 20
/**
 * Maximum requests per conversation, minute and host. A message counts as ten, and an open page sends about ten a
 * minute.
 */
const maxRequestsPerMinute = 300
const messageCost = 10
/** The long-poll timeout. Proxies often end a request after 30 s. */
const longPollMs = 15_000

export interface ChatRequest {
  readonly method: string
  readonly url: string
  readonly authorization: string
  readonly body: Uint8Array
  /** Aborts when the client disconnects. */
  readonly signal: AbortSignal
  /** Called once the client has presented a valid link and is within its rate limit. */
  readonly known: () => void
}

export interface ChatResponse {
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
  readonly body: string
}

export function secretHash(secret: string): string {
  return createHash('sha256').update(secret).digest('hex')
}

export class Chat {
  readonly #space: ClientSpace
  readonly #read: AgentEntries['read']
  readonly #page: ChatResponse
  /** For each agent, the requests in the current minute. */
  #requests = new Map<string, number>()
  #minute = 0
  /**
   * For each agent, the last message being accepted. Messages are accepted one at a time, so that concurrent ones also
   * count towards the limit.
   */
  readonly #lastPost = new Map<string, Promise<unknown>>()
  /**
   * Emits an event per agent when its tasks change. All readers share one watch, because the controller may have at
   * most 256.
   */
  readonly #changes = new EventEmitter().setMaxListeners(0)

  constructor(space: ClientSpace, { read }: AgentEntries, signal: AbortSignal) {
    this.#space = space
    this.#read = read
    const body = readFileSync(new URL('chat.html', import.meta.url), 'utf8')
    const hashes = Array.from(body.matchAll(/<(script|style)>([^]*?)<\/\1>/g), ([, tag, source = '']) => {
      return `${tag}-src 'sha256-${createHash('sha256').update(source).digest('base64')}'`
    })
    const policy = [`default-src 'none'`, `connect-src 'self'`, `base-uri 'none'`, `form-action 'none'`, ...hashes]
    const headers = {
      'content-type': 'text/html; charset=utf-8',
      'content-security-policy': `${policy.join('; ')}; frame-ancestors 'none'; require-trusted-types-for 'script'`,
      'referrer-policy': 'no-referrer',
    }
    this.#page = { status: 200, headers, body }
    this.#follow(signal).catch(() => undefined)
  }

  async answer({ method, url, authorization, body, signal, known }: ChatRequest): Promise<ChatResponse> {
    const { pathname, searchParams } = new URL(url, 'http://chat')
    if (pathname === '/chat') return this.#page
    const agent = this.#authenticate(authorization)
    // Every invalid link gets the same response.
    if (agent === undefined || pathname !== '/chat/messages') return json(404, {})
    const { agent: id } = agent
    const isMessage = method === 'POST'
    const isFull = !isMessage && this.#changes.listenerCount(taskPrefix + id) >= maxReaders
    if (this.#isRateLimited(id, isMessage ? messageCost : 1) || isFull) return json(429, {})
    known()
    if (isMessage) {
      const posted = Promise.allSettled([this.#lastPost.get(id)]).then(() => this.#post(agent, body))
      this.#lastPost.set(id, posted)
      return posted
    }
    const conversation = await this.#longPoll(agent, searchParams.get('after'), signal)
    // The link may have been revoked in the meantime.
    return this.#authenticate(authorization) === undefined ? json(404, {}) : json(200, conversation)
  }

  #authenticate(authorization: string): FullAgent | undefined {
    const [, id = '', secret = ''] = /^Bearer ([a-z0-9-]+)\.([0-9a-f]+)$/.exec(authorization) ?? []
    const { link } = fieldsIn(this.#read(chatPrefix + id))
    const presented = Buffer.from(secretHash(secret))
    const expected = Buffer.from(valueText(link ?? '').padEnd(presented.length))
    if (presented.length !== expected.length || !timingSafeEqual(presented, expected)) return undefined
    const agent = agentIn(this.#read(`${wantPrefix}agent/${id}`))
    const plan = planIn(this.#read(`${wantPrefix}plan/${agent?.plan}`))
    return agent && (plan === undefined ? agent : withPlan(agent, plan))
  }

  #isRateLimited(id: string, cost: number): boolean {
    const minute = Math.floor(performance.now() / 60_000)
    if (minute !== this.#minute) this.#requests = new Map()
    this.#minute = minute
    const count = (this.#requests.get(id) ?? 0) + cost
    this.#requests.set(id, count)
    return count > maxRequestsPerMinute
  }

  /** Returns why the agent is not accepting messages, if it is not. */
  #closedReason(agent: AgentRecord): string | undefined {
    const { Paid, ModelReady } = conditionsIn(this.#read(`${seenPrefix}agent/${agent.agent}`))
    if (agent.deleting !== undefined || Paid?.reason === 'ended') return chatNotices.ended
    if (isStopped(agent, holdsIn(this.#read(`hold/agent/${agent.agent}`)))) return chatNotices.paused
    if (Paid?.is === 'no') return chatNotices.unpaid
    return ModelReady?.reason === 'no_tokens' ? chatNotices.limited : undefined
  }

  async #post(agent: FullAgent, body: Uint8Array): Promise<ChatResponse> {
    const posted = parseLenient(message, tryParseJson(Buffer.from(body).toString()))
    if (posted === undefined) return json(400, {})
    const { agent: id, models } = agent
    const { tasks, next } = await this.#messages(id)
    if (tasks.some((existing) => keyOf(existing) === posted.key)) return json(200, {})
    const task = `${id}/chat-${inverse(posted.key)}`
    // A message that sorts beyond the listed page would be neither shown nor counted.
    if (next !== undefined && task > next) return json(400, {})
    if (this.#closedReason(agent) !== undefined) return json(409, {})
    // Messages that the agent failed to answer count too, because each is escalated to an operator.
    if (tasks.filter(({ state }) => state !== 'done' && state !== 'dropped').length >= maxOpenMessages)
      return json(429, {})
    // The agent spends its tokens itself. Charging one per message still limits an agent that forgets to.
    const spend = models?.tokens && { spend: { budget: `tokens/${id}`, amount: 1 } }
    await this.#space.tasks.add(task, { input: posted.text.toWellFormed(), ...spend })
    await this.#space.record(chatPrefix + id).set({ wrote: Date.now() }).durable
    return json(200, {})
  }

  async #follow(signal: AbortSignal): Promise<void> {
    // After a gap in the watch, readers poll again within `longPollMs`.
    for await (const event of this.#space.watch({ prefix: taskPrefix, signal }))
      if (event.kind === 'change') this.#changes.emit(event.key.split('/', 2).join('/'))
  }

  /** Returns the conversation as soon as it differs from the page's version, or when the poll times out. */
  async #longPoll(agent: FullAgent, pageVersion: string | null, disconnected: AbortSignal): Promise<object> {
    const signal = AbortSignal.any([disconnected, AbortSignal.timeout(longPollMs)])
    for (;;) {
      // Subscribe before reading the conversation, so that no change is missed in between.
      const change = once(this.#changes, taskPrefix + agent.agent, { signal }).catch(() => undefined)
      const now = await this.#conversation(agent)
      if (now.version !== pageVersion || signal.aborted) return now
      await change
    }
  }

  async #conversation(agent: FullAgent): Promise<{ readonly version: string }> {
    const { agent: id, billing, hire } = agent
    const hello = this.#space.tasks.get(`${id}/hello-${billing?.subscription}`)
    const [greeting, messages] = await Promise.all([hello, this.#messages(id)])
    const { name = 'Your agent', color } = hire?.chat ?? {}
    const closed = this.#closedReason(agent)
    const conversation = {
      name,
      ...(color !== undefined && { color }),
      ...(closed !== undefined && { closed }),
      greeting: valueText(greeting?.result ?? ''),
      messages: messages.tasks.map(messageView).toReversed(),
    }
    return { ...conversation, version: digestOf(conversation as unknown as Value) }
  }

  /** Lists the messages, newest first. */
  async #messages(id: string): Promise<TaskPage> {
    const page = await this.#space.tasks.list({ name: id, after: `${id}/chat-`, limit: maxShownMessages })
    return { ...page, tasks: page.tasks.filter((task) => task.id.startsWith(`${id}/chat-`)) }
  }
}

/** Inverts the timestamp at the start of a key, so that the newest message sorts first. */
function inverse(key: string): string {
  return key.replace(/^\d+/, (time) => `${9_999_999_999_999 - Number(time)}`.padStart(13, '0'))
}

function keyOf({ id }: TaskView): string {
  return inverse(id.slice(id.indexOf('/chat-') + '/chat-'.length))
}

function messageView(task: TaskView): object {
  const { state, input, result, attempts } = task
  const note = attempts.at(-1)?.note
  const isFailed = state === 'dropped' || state === 'asking'
  return {
    key: keyOf(task),
    text: valueText(input),
    isOver: isFailed || state === 'done',
    ...(state === 'done' && { answer: valueText(result ?? '') }),
    ...(state === 'running' && typeof note === 'string' && { note }),
    ...(isFailed && { note: chatNotices.failed }),
  }
}

function json(status: number, value: object): ChatResponse {
  const headers = { 'content-type': 'application/json', 'cache-control': 'no-store' }
  return { status, headers, body: JSON.stringify(value) }
}
