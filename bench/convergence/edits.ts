/** A recorded editing session, keystroke by keystroke. `traces/README.md` names its author. */
import { readFileSync } from 'node:fs'
import { gunzipSync } from 'node:zlib'

export interface Edit {
  readonly at: number
  /** Characters that are removed before inserting. */
  readonly removed: number
  readonly inserted: string
}

interface Trace {
  readonly endContent: string
  readonly txns: readonly { readonly patches: readonly (readonly [at: number, removed: number, inserted: string])[] }[]
}

const path = new URL('traces/sveltecomponent.json.gz', import.meta.url)

/** All edits, and the final text. */
interface Session {
  readonly edits: readonly Edit[]
  readonly text: string
}

export function session(): Session {
  return parseSession(readFileSync(path))
}

/** Parses a compressed trace in the sequential format of josephg/editing-traces. */
export function parseSession(bytes: Uint8Array): Session {
  const { txns, endContent } = JSON.parse(gunzipSync(bytes).toString('utf8')) as Trace
  const edits = txns.flatMap(({ patches }) => patches.map(([at, removed, inserted]) => ({ at, removed, inserted })))
  return { edits, text: endContent }
}

export function edited(all: readonly Edit[]): string {
  let text = ''
  for (const { at, removed, inserted } of all) text = text.slice(0, at) + inserted + text.slice(at + removed)
  return text
}
