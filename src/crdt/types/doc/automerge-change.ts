/**
 * Runs an application's change function on a long-lived Automerge document. Embedded nodes and clients share this file,
 * so it does not load Automerge itself.
 */
import { SkeinError } from '../../../base/errors.ts'
import type { Value } from '../../../base/encoding/value.ts'

/** The root of a document of type `T`. Without a type argument, it has any fields. */
export type DocRoot<T> = Value extends T ? Record<string, unknown> : T

/** Edits a document through its mutable draft, as in Automerge. It must be synchronous. */
export type ChangeFunction<T = Value> = (draft: DocRoot<T>) => void

/** The functions of Automerge that are used here. Automerge is optional, so declarations must not import its types. */
interface Automerge<Doc> {
  change(doc: Doc, options: { time: number }, make: ChangeFunction): Doc
  getHeads(doc: Doc): string[]
  getChangesSince(doc: Doc, heads: string[]): Uint8Array[]
}

/** The state that Automerge attaches to a document. `handle` is the document in its WebAssembly module. */
interface DocState {
  handle: object
}

/**
 * Like Automerge's `change`. Returns the new document, and the change unless `make` edited nothing. If this throws, the
 * caller must discard `doc`.
 *
 * Automerge lets a draft that outlives `make` write to the document, outside any change that is stored. The draft
 * therefore reaches the document through a proxy, which throws once `make` has returned.
 */
export function changeOnce<Doc extends object>(
  automerge: Automerge<Doc>,
  doc: Doc,
  make: ChangeFunction,
  nowMs: number,
): { readonly doc: Doc; readonly bytes: Uint8Array | undefined } {
  const heads = automerge.getHeads(doc)
  const { handle } = stateOf(doc)
  let hasEnded = false
  stateOf(doc).handle = new Proxy(handle, {
    get(target, name) {
      if (hasEnded) throw misuse('a draft must not be used after its change function has returned')
      const member: unknown = Reflect.get(target, name)
      return typeof member === 'function' ? (member.bind(target) as unknown) : member
    },
  })
  let changed = doc
  try {
    changed = automerge.change(doc, { time: Math.floor(nowMs / 1000) }, (draft) => {
      // The draft has captured the proxy. The next version of the document must inherit the real handle.
      stateOf(doc).handle = handle
      const result: unknown = make(draft)
      if (!isPromise(result)) return
      // The rest of the function will fail when it uses the draft.
      result.catch(() => undefined)
      throw misuse('the function passed to change must be synchronous, but it returned a promise')
    })
  } finally {
    hasEnded = true
  }
  const changes = automerge.getChangesSince(changed, heads)
  // Some reads make Automerge commit the edits so far as a change of their own.
  if (changes.length !== (changed === doc ? 0 : 1))
    throw misuse('the function passed to change must use the document only through its draft')
  return { doc: changed, bytes: changes[0] }
}

function isPromise(value: unknown): value is { catch(onError: () => void): unknown } {
  return Object.prototype.toString.call(value) === '[object Promise]'
}

function stateOf(doc: object): DocState {
  return Reflect.get(doc, Symbol.for('_am_meta')) as DocState
}

function misuse(message: string): SkeinError {
  return new SkeinError('invalid_argument', message)
}
