/**
 * The head of a conversation that can fork: one register that names the end of the branch that goes on. Each write
 * names the value that it follows. A write that follows another than the visible value becomes its rival, as writes on
 * two sides of a partition do. A fork is therefore one `field` conflict, and a pick selects the branch.
 */
import { utf8 } from '@skein/core/primitives'
import type { ClientSpace, ClientTransaction } from '@skein/client'

export interface BranchHead {
  /** Identifies the last step of the branch. */
  readonly id: string
  /** The branch's last messages, shortened, for the person who decides a conflict. */
  readonly messages: readonly string[]
  /** A random text that distinguishes runs that have stopped within one step. */
  readonly run?: string
}

/** With these lengths, a head stays below `limits.conflictValueBytes`. */
const maxLineCharacters = 200
const maxExcerptBytes = 2_500

/**
 * Returns the head of each branch that is not decided yet, the visible one first. Unless the space is `local`, the node
 * first waits for the writes that have announced the key.
 */
export async function readHeads(space: ClientSpace, key: string): Promise<readonly BranchHead[]> {
  const entry = await space.read(key, 'register', { latest: true })
  return entry === undefined ? [] : ([entry, ...entry.concurrent].map(({ value }) => value) as unknown as BranchHead[])
}

/** Stages a new head, which follows the one with the id `follows`. Without that id, it follows the visible head. */
export function moveHead(tx: ClientTransaction, key: string, head: BranchHead, follows: string | undefined): void {
  // After a write without `replaces`, a read would report only one of the other branches.
  tx.run(key, 'register', 'set', { value: head, replaces: follows === undefined ? {} : { id: follows } })
}

/** Inserts into a bounded map, evicting the least recently set key. */
export function setBounded<Item>(items: Map<string, Item>, key: string, item: Item, maxSize: number): void {
  items.delete(key)
  items.set(key, item)
  if (items.size > maxSize) items.delete(items.keys().next().value ?? '')
}

/** Returns a line for each of the last messages, as many as fit. A message may be any value. */
export function excerptOf(messages: readonly unknown[]): string[] {
  const lines: string[] = []
  let freeBytes = maxExcerptBytes
  for (let at = messages.length - 1; at >= 0; at--) {
    const text = messageText(messages[at])
    const line = (text.length > maxLineCharacters ? `${text.slice(0, maxLineCharacters - 1)}…` : text).toWellFormed()
    // A line also takes its quotes and a comma.
    freeBytes -= utf8(line).length + 3
    if (freeBytes < 0) break
    lines.push(line)
  }
  return lines.reverse()
}

/** Returns the start of a message as text. It reads only as much of a large value as a line can show. */
export function messageText(message: unknown, depth: number = 0): string {
  if (typeof message === 'string') return message.slice(0, maxLineCharacters + 1)
  if (typeof message !== 'object' || message === null) return String(message)
  if (depth > 3 || ArrayBuffer.isView(message)) return '…'
  const inner = (value: unknown): string => messageText(value, depth + 1)
  if (Array.isArray(message)) return message.slice(0, 8).map(inner).join(' ')
  const { role, type, content, text, tool_calls: calls } = message as Readonly<Record<string, unknown>>
  if (typeof text === 'string' && content === undefined) return inner(text)
  if (content !== undefined) return `${inner(role ?? type ?? 'message')}: ${inner(content) || inner(calls ?? '')}`
  const fields = Object.entries(message).slice(0, 8)
  return fields.map(([name, value]) => `${name}=${inner(value)}`).join(' ')
}
