/** Stores Claude Agent SDK transcripts in a space, so that any host can resume a session. */
import type { ClientSpace } from '@skein/client'
import { Log, listLogs } from './conversation-log.ts'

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

/** A session store for the Claude Agent SDK. Pass it as `sessionStore` in the options of `query`. */
export class SkeinSessionStore {
  readonly #space: ClientSpace

  constructor(space: ClientSpace) {
    this.#space = space
  }

  async append(key: SessionKey, entries: Entry[]): Promise<void> {
    await this.#log(key).append(entries)
  }

  async load(key: SessionKey): Promise<Entry[] | null> {
    // The SDK resends entries that were not acknowledged. Deduplicate those that have a `uuid`.
    const unique = new Map<string | number, Entry>()
    for (const [index, entry] of (await this.#log(key).last()).entries()) {
      const id = entry.uuid ?? index
      if (!unique.has(id)) unique.set(id, entry)
    }
    return unique.size === 0 ? null : [...unique.values()]
  }

  async listSessions(projectKey: string): Promise<{ sessionId: string; mtime: number }[]> {
    const sessions: { sessionId: string; mtime: number }[] = []
    for await (const [, sessionId = '', ...subpath] of listLogs(this.#space, projectKey)) {
      if (subpath.length > 0) continue
      for await (const { atMs: mtime } of this.#log({ projectKey, sessionId }).read(1))
        sessions.push({ sessionId, mtime })
    }
    return sessions
  }

  /** Without a `subpath`, the transcripts of subagents are deleted too. */
  async delete(key: SessionKey): Promise<void> {
    await this.#log(key).clear()
  }

  async listSubkeys({ projectKey, sessionId }: SessionKey): Promise<string[]> {
    const names = await Array.fromAsync(listLogs(this.#space, projectKey, sessionId))
    return names.flatMap(([, , subpath]) => (subpath === undefined ? [] : [subpath]))
  }

  #log({ projectKey, sessionId, subpath }: SessionKey): Log<Entry> {
    const names = [projectKey, sessionId, ...(subpath === undefined ? [] : [subpath])]
    return new Log(this.#space, names, 'claude-agent-sdk')
  }
}
