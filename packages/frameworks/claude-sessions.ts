/**
 * Stores Claude Agent SDK transcripts in a space, so that any host can resume a session. A transcript is a tree, of which
 * the SDK resumes one branch. So a session has a head, as a LangGraph thread has: see thread-head.ts.
 */
import type { PurgeOptions } from '@skein/core'
import type { ClientSpace, ClientTransaction } from '@skein/client'
import { keyPath } from './chunked-strings.ts'
import { Log, listLogs } from './conversation-log.ts'
import { excerptOf, moveHead, readHeads, setBounded, type BranchHead } from './thread-head.ts'
import type { ConversationPurge } from './turn.ts'

interface SessionKey {
  readonly projectKey: string
  readonly sessionId: string
  /** Names the transcript of a subagent within the session. Absent for the main transcript. */
  readonly subpath?: string
}

interface Entry {
  type: string
  uuid?: string
  [field: string]: unknown
}

/** A head that a store has read or written. `at` counts the store's calls: when a read began, or a write ended. */
interface SeenHead {
  head: BranchHead | undefined
  at: number
}

/** What a store knows of the runs of a session. */
interface Runs {
  /** The head when the session was last loaded, which the first entries of a run follow. */
  loaded: SeenHead
  /** The last head of each run, by the ids of its entries. */
  readonly byEntry: Map<string, SeenHead>
}

/** Number of sessions whose runs are remembered, and of entries for each. */
const maxSessions = 1_000
const maxEntries = 1_000

/** A session store for the Claude Agent SDK. Pass it as `sessionStore` in the options of `query`. */
export class SkeinSessionStore {
  readonly #space: ClientSpace
  /** By the key of the head. */
  readonly #runs = new Map<string, Runs>()
  #calls = 0

  constructor(space: ClientSpace) {
    this.#space = space
  }

  async append(key: SessionKey, entries: Entry[]): Promise<void> {
    const linked = key.subpath === undefined ? entries.filter(isLinked) : []
    const [first, id] = [linked[0], linked.at(-1)?.uuid]
    if (first === undefined || id === undefined) {
      await this.#log(key).append(entries)
      return
    }
    const headKey = await headKeyOf(key)
    const { loaded, byEntry } = this.#runsOf(headKey)
    const known = byEntry.get(String(first.uuid)) ?? byEntry.get(String(parentOf(first)))
    // A load begins a run, perhaps from an earlier entry. But it may also be a reader's, while a run goes on.
    const run = known !== undefined && (known.at > loaded.at || isReply(first)) ? known : { ...loaded }
    const added = linked.flatMap(({ message }) => message ?? [])
    const head = { id, messages: excerptOf([...(run.head?.messages ?? []), ...added]) }
    const also = (tx: ClientTransaction): void => moveHead(tx, headKey, head, run.head?.id)
    await this.#log(key).change({ items: entries, also, announce: [headKey] })
    run.head = head
    run.at = ++this.#calls
    for (const { uuid } of linked) setBounded(byEntry, String(uuid), run, maxEntries)
  }

  #runsOf(headKey: string): Runs {
    const runs: Runs = this.#runs.get(headKey) ?? { loaded: { head: undefined, at: 0 }, byEntry: new Map() }
    setBounded(this.#runs, headKey, runs, maxSessions)
    return runs
  }

  async load(key: SessionKey): Promise<Entry[] | null> {
    const [at, headKey] = [++this.#calls, await headKeyOf(key)]
    const [head] = key.subpath === undefined ? await readHeads(this.#space, headKey) : []
    if (key.subpath === undefined) this.#runsOf(headKey).loaded = { head, at }
    // The SDK resends entries that were not acknowledged. Deduplicate those that have a `uuid`.
    const unique = new Map<string | number, Entry>()
    for (const [index, entry] of (await this.#log(key).last()).entries()) {
      const id = entry.uuid ?? index
      if (!unique.has(id)) unique.set(id, entry)
    }
    return unique.size === 0 ? null : withoutNewerBranches([...unique.values()], head?.id)
  }

  async listSessions(projectKey: string): Promise<{ sessionId: string; mtime: number }[]> {
    const sessions: { sessionId: string; mtime: number }[] = []
    // Waiting for other hosts would take a round trip for each session.
    const local = this.#space.as({ local: true })
    for await (const [, sessionId = '', ...subpath] of listLogs(this.#space, projectKey)) {
      if (subpath.length > 0) continue
      for await (const { atMs: mtime } of this.#log({ projectKey, sessionId }, local).read(1))
        sessions.push({ sessionId, mtime })
    }
    return sessions
  }

  /** Without a `subpath`, the transcripts of subagents are deleted too. */
  async delete(key: SessionKey): Promise<void> {
    await this.#log(key).clear()
  }

  /** Erases what `delete` deletes from the history and the files of every node too, as `space.purge` does. */
  async purge(key: SessionKey, options: PurgeOptions = {}): Promise<ConversationPurge> {
    // The next head would quote the messages of the remembered one.
    if (key.subpath === undefined && options.dryRun !== true) this.#runs.delete(await headKeyOf(key))
    return this.#log(key).purge(options)
  }

  async listSubkeys({ projectKey, sessionId }: SessionKey): Promise<string[]> {
    const names = await Array.fromAsync(listLogs(this.#space, projectKey, sessionId))
    return names.flatMap(([, , subpath]) => (subpath === undefined ? [] : [subpath]))
  }

  #log({ projectKey, sessionId, subpath }: SessionKey, space: ClientSpace = this.#space): Log<Entry> {
    const names = [projectKey, sessionId, ...(subpath === undefined ? [] : [subpath])]
    return new Log(space, names, 'claude-agent-sdk')
  }
}

async function headKeyOf({ projectKey, sessionId }: SessionKey): Promise<string> {
  return `log/${await keyPath(projectKey, sessionId)}@head`
}

function isLinked(entry: Entry): boolean {
  return entry.uuid !== undefined && 'parentUuid' in entry && entry['isSidechain'] !== true
}

/** The entry that follows a compaction has only a logical parent. */
function parentOf(entry: Entry | undefined): unknown {
  return entry?.['parentUuid'] ?? entry?.['logicalParentUuid']
}

/** Reports whether an entry is the model's or a tool's, which no run begins with. */
function isReply({ type, message }: Entry): boolean {
  const { content } = (message ?? {}) as { readonly content?: unknown }
  const isToolResult =
    Array.isArray(content) && content.some((block: { readonly type?: string }) => block.type === 'tool_result')
  return type === 'assistant' || isToolResult
}

function isPrompt(entry: Entry): boolean {
  return entry.type === 'user' && entry['isMeta'] !== true && !isReply(entry)
}

/** The SDK resumes the newest branch. If that is not the head's, this omits the turns of all other branches. */
function withoutNewerBranches(entries: Entry[], headId: string | undefined): Entry[] {
  const linked = new Map<unknown, Entry>(entries.filter(isLinked).map((entry) => [entry.uuid, entry]))
  const head = linked.get(headId)
  if (head === undefined) return entries
  const ancestors = new Set<unknown>()
  for (let id: unknown = headId; linked.has(id) && !ancestors.has(id); id = parentOf(linked.get(id))) ancestors.add(id)
  // Entries that continue from the head belong to its branch.
  const descendants = new Set<unknown>([headId])
  const others = new Set<unknown>()
  for (const [id, entry] of linked) {
    if (descendants.has(parentOf(entry))) descendants.add(id)
    else if (!ancestors.has(id) && (isPrompt(entry) || others.has(parentOf(entry)))) others.add(id)
  }
  const headAt = entries.indexOf(head)
  const isNewer = (entry: Entry, at: number): boolean =>
    others.has(entry.uuid) && (at > headAt || String(entry['timestamp']) > String(head['timestamp']))
  return entries.some(isNewer) ? entries.filter((entry) => !others.has(entry.uuid ?? entry['leafUuid'])) : entries
}
