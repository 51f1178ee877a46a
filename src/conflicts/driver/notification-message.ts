/** Builds the body of a notification, within a limit on its bytes. */
import { jsonOf } from '../../base/encoding/json.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { urgencyOf, type Urgency } from '../record/urgency.ts'
import type { ConflictJob } from '../resolve/conflict-jobs.ts'
import type { Conflict } from '../resolve/evidence.ts'
import type { ConflictHistoryItem } from './conflicts-api.ts'
import { truncateText, type ConflictSummary, type NotificationBody } from './endpoints.ts'

/** Express accepts 100 kB by default. */
export const maxMessageBytes = 96_000

/**
 * Maximum conflicts listed in a chat message, and the maximum length of each line. That is about what a person reads in
 * a chat.
 */
const maxListed = 5
const lineLength = 500
/** The share of a message that the keys of one conflict may take. */
const maxKeysShare = 1 / 8

interface MessageOptions {
  readonly target: string
  readonly level: number
  readonly consoleUrl: string | undefined
  readonly maxBytes: number
}

interface Item {
  readonly job: ConflictJob
  readonly conflict: Conflict
  readonly summary: ConflictSummary
  readonly summaryBytes: number
}

export interface Message {
  readonly jobs: readonly ConflictJob[]
  /** The urgency with which it reports the conflict of each job. */
  readonly urgencies: readonly Urgency[]
  readonly body: NotificationBody
  readonly sizeBytes: number
  /** Whether it is the summary of one conflict, and thus cannot be split. */
  readonly isMinimal: boolean
}

export class MessageDraft {
  readonly #options: MessageOptions
  readonly #items: Item[] = []
  #summaryBytes = 0

  constructor(options: MessageOptions) {
    this.#options = options
  }

  get isFull(): boolean {
    return this.#summaryBytes >= this.#options.maxBytes
  }

  add(job: ConflictJob, conflict: Conflict): void {
    const summary = summarize(conflict, this.#options.maxBytes * maxKeysShare)
    const summaryBytes = sizeOf(summary) + ','.length
    this.#items.push({ job, conflict, summary, summaryBytes })
    this.#summaryBytes += summaryBytes
  }

  /**
   * Returns a message with as many of the first conflicts as fit, and at least one. A single conflict has all its
   * evidence if that fits. Returns undefined if the draft is empty.
   */
  async build(
    historyOf: (conflict: Conflict) => Promise<readonly ConflictHistoryItem[]>,
  ): Promise<Message | undefined> {
    const items = this.#items
    const { maxBytes } = this.#options
    if (items.length === 0) return undefined
    let message = this.#summaryMessage()
    while (message.sizeBytes > maxBytes && items.length > 1) {
      for (let excess = message.sizeBytes - maxBytes; excess > 0 && items.length > 1;)
        excess -= (items.pop() as Item).summaryBytes
      message = this.#summaryMessage()
    }
    if (items.length > 1) return message
    const { conflict } = items[0] as Item
    const view = { ...conflict, history: await historyOf(conflict) }
    const body: NotificationBody = { event: 'conflict', ...this.#envelope(), conflict: view }
    const sizeBytes = sizeOf(body)
    return sizeBytes > maxBytes ? message : { ...message, body, sizeBytes, isMinimal: false }
  }

  #summaryMessage(): Message {
    const conflicts = this.#items.map(({ summary }) => summary)
    const body: NotificationBody = { event: 'conflicts', ...this.#envelope(), count: conflicts.length, conflicts }
    const jobs = this.#items.map(({ job }) => job)
    const urgencies = this.#items.map(({ conflict }) => urgencyOf(conflict))
    return { jobs, urgencies, body, sizeBytes: sizeOf(body), isMinimal: jobs.length === 1 }
  }

  #envelope(): Pick<NotificationBody, 'target' | 'level' | 'dedupKey' | 'text' | 'url'> {
    const { target, level, consoleUrl } = this.#options
    const conflicts = this.#items.map(({ conflict }) => conflict)
    const incidents = this.#items.map(({ job: { id, about = [] } }) => digestOf([id, about]))
    const dedupKey = incidents.length === 1 ? (incidents[0] as string) : digestOf(incidents.sort())
    if (consoleUrl === undefined) return { target, level, dedupKey, text: chatText(conflicts) }
    const url = linkTo(consoleUrl, conflicts)
    return { target, level, dedupKey, text: `${chatText(conflicts)}\n${url}`, url }
  }
}

/** Returns the bytes that a webhook receives for a value. */
function sizeOf(value: unknown): number {
  return Buffer.byteLength(JSON.stringify(jsonOf(value)))
}

function summarize(conflict: Conflict, maxKeysBytes: number): ConflictSummary {
  const { space, id, rule, group, description, severity, duplicateRisk, dueAt } = conflict
  const keys: string[] = []
  let keysBytes = 0
  for (const key of conflict.keys) {
    keysBytes += sizeOf(key) + ','.length
    if (keys.length > 0 && keysBytes > maxKeysBytes) break
    keys.push(key)
  }
  const omittedKeys = conflict.keys.length - keys.length
  const summary = { space, id, rule, group, description, severity, keys, duplicateRisk, dueAt }
  return omittedKeys === 0 ? summary : { ...summary, omittedKeys }
}

function linkTo(consoleUrl: string, conflicts: readonly Conflict[]): string {
  const { id, space } = conflicts[0] as Conflict
  const route = conflicts.length > 1 ? 'conflicts' : `conflict/${id}?${new URLSearchParams({ space }).toString()}`
  return `${consoleUrl.replace(/\/*$/, '/')}#/${route}`
}

function chatText(conflicts: readonly Conflict[]): string {
  const named = conflicts
    .slice(0, maxListed)
    .map(({ space, summary }) => truncateText(`${space}: ${summary}`, lineLength))
  const others = conflicts.length - named.length
  const text = [...named, ...(others > 0 ? [`and ${others} more`] : [])].join('\n')
  // Escape chat markup: the text contains arbitrary entry keys, and in Slack `<!channel>` would notify the whole
  // channel.
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;')
}
