/** Reads and edits a doc. doc.ts declares the parameters of these operations, and loads this file on first use. */
import { SkeinError } from '../../../base/errors.ts'
import { encodeValue } from '../../../base/encoding/encode-value.ts'
import type { Value } from '../../../base/encoding/value.ts'
import type { Cells, Change, Reading, TypeOperation } from '../../crdt-type-interface.ts'
import { bytesArgument, invalidArgument, listArgument, type Arguments } from '../../argument-validators.ts'
import type { ChangeFunction } from './automerge-change.ts'
import { maxObjectDepth } from './automerge-check.ts'
import { isContainer, memoryFor, plainValue, put, sameJson, type PlainFields } from './automerge-values.ts'
import { MaterializedDoc } from './automerge-document.ts'
import {
  loadDocument,
  materializeDocument,
  isTooLarge,
  withDocument,
} from '../../type-helpers/materialized-document.ts'
import { automerge, automergeTermination, throwIfTerminated } from './automerge-library.ts'

/**
 * Calls `run`. If `run` throws because Automerge's WebAssembly module has terminated, throws `dependency_failed` instead
 * of the original error.
 */
function guarded<T>(run: () => T): T {
  try {
    return run()
  } catch (error) {
    throw throwIfTerminated(error)
  }
}

function open(cells: Cells): MaterializedDoc {
  return materializeDocument(cells, MaterializedDoc)
}

function withDoc(cells: Cells, change: Change, run: (copy: MaterializedDoc) => void): undefined {
  return guarded(() => withDocument(cells, change, MaterializedDoc, run))
}

type Name = string | number

function pathArgument(args: Arguments): readonly [...Name[], Name] {
  const input = listArgument(args, 'path')
  const names = input.map((name, at): Name => {
    if (typeof name === 'string') {
      if (name === '__proto__') throw new SkeinError('invalid_argument', 'a field must not be named __proto__')
      if (!name.isWellFormed()) throw new SkeinError('invalid_argument', 'field name contains a lone surrogate')
      return name
    }
    if (typeof name === 'number' && Number.isSafeInteger(name) && name >= 0) return name
    throw invalidArgument(`path[${at}]`, 'a field name or a non-negative index', name)
  })
  if (names.length === 0 || names.length > maxObjectDepth)
    throw invalidArgument('path', `an array of 1 to ${maxObjectDepth} names`, input)
  return names as unknown as readonly [...Name[], Name]
}

/** Returns a container's member, or undefined for a missing map key or the end of a list. */
function member(container: PlainFields | unknown[], name: Name, at: number): unknown {
  if (!Array.isArray(container)) {
    if (typeof name === 'string') return Object.hasOwn(container, name) ? container[name] : undefined
    throw invalidArgument(`path[${at}]`, 'a field name, because the parent is a map', name)
  }
  if (typeof name === 'string') throw invalidArgument(`path[${at}]`, 'a position, because the parent is a list', name)
  if (name > container.length) {
    throw new SkeinError('out_of_range', `path[${at}]: the list has ${container.length} items`, {
      length: container.length,
    })
  }
  return container[name]
}

/** Returns the container of a path's last element, or undefined if it does not exist yet. */
function findContainer(root: PlainFields, path: readonly Name[]): PlainFields | unknown[] | undefined {
  let container: PlainFields | unknown[] = root
  for (const [at, name] of path.slice(0, -1).entries()) {
    const next = member(container, name, at)
    if (next === undefined) return undefined
    if (!isContainer(next)) throw invalidArgument(`path[${at}]`, 'a map or a list', next)
    container = next
  }
  return container
}

/** Like `findContainer`, but inside an Automerge change, and creates missing maps along the path. */
function writableContainer(fields: PlainFields, path: readonly Name[]): PlainFields | unknown[] {
  let into = fields
  for (const name of path.slice(0, -1)) {
    if (into[name] === undefined) into[name] = {}
    into = into[name] as PlainFields
  }
  return into
}

export const docOperations = {
  set: (cells, change, args) =>
    withDoc(cells, change, (copy) => {
      const path = pathArgument(args)
      const value: unknown = args['value']
      if (value === undefined) throw invalidArgument('value', 'a value', value)
      const bytes = encodeValue(value)
      const last = path.at(-1) as Name
      const container = findContainer(copy.doc, path)
      if (container !== undefined) {
        const current = member(container, last, path.length - 1)
        if (current !== undefined && copy.isAlone(container, last) && sameJson(plainValue(current), bytes)) return
      } else if (path.some((name) => typeof name === 'number')) {
        throw new SkeinError('out_of_range', 'the path leads into a list that does not exist')
      }
      const size = { bytes: bytes.length, memoryBytes: memoryFor(value) }
      const edits = copy.edit(change, size, (fields) =>
        put(writableContainer(fields, path) as PlainFields, last, value),
      )
      copy.put(change, edits, true)
    }),
  unset: (cells, change, args) =>
    withDoc(cells, change, (copy) => {
      const path = pathArgument(args)
      const last = path.at(-1) as Name
      const container = findContainer(copy.doc, path)
      if (container === undefined || member(container, last, path.length - 1) === undefined) return
      const edits = copy.edit(change, { bytes: 0, memoryBytes: 0 }, (fields) => {
        const into = writableContainer(fields, path)
        if (Array.isArray(into)) into.splice(last as number, 1)
        else Reflect.deleteProperty(into, last)
      })
      copy.put(change, edits, true)
    }),
  change: (cells, change, args) =>
    withDoc(cells, change, (copy) => {
      // Only a handle in the node's own process can pass a function.
      const make = args['change']
      if (typeof make === 'function') copy.put(change, copy.edit(change, undefined, make as ChangeFunction), true)
      else copy.put(change, copy.receive(change, bytesArgument(args, 'change')), false)
    }),
} satisfies Record<string, TypeOperation['run']>

export function readDocCells(cells: Cells): Reading<Value> {
  try {
    return guarded(() => open(cells).reading)
  } catch (error) {
    const isMissing = error instanceof SkeinError && error.code === 'misconfigured'
    const failure = isMissing || isTooLarge(error) ? error : automergeTermination()
    // `read` must not throw, so return an empty document and report the cause in `failure`. The only known causes are
    // a document that is too large, and an Automerge module that is missing or has terminated.
    return { value: {}, concurrent: [], ...(failure !== undefined && { failure }) }
  }
}

export { isDocumentLoaded as isDocLoaded } from '../../type-helpers/materialized-document.ts'

export function loadDoc(cells: Cells, hasTime: () => boolean): number | undefined {
  try {
    return loadDocument(cells, MaterializedDoc, hasTime)
  } catch {
    // Automerge is missing or has terminated, which the use of the document reports.
    return undefined
  }
}

export function isDocContested(cells: Cells): boolean {
  try {
    return open(cells).isContested
  } catch {
    return false
  }
}

/**
 * Returns an independent copy of the document, with its own actor. It is frozen, so that an assignment throws instead of
 * being lost. The caller may derive changes from it with Automerge, and submit them with `change`.
 */
export function automergeDoc(cells: Cells): Readonly<PlainFields> {
  // Replay the changes instead of cloning. Parts of a clone would still belong to the original document, which may be
  // freed.
  return guarded(() => {
    const all = automerge().getAllChanges(open(cells).doc)
    return automerge().applyChanges(automerge().init<PlainFields>({ freeze: true }), all)[0]
  })
}

/** What a copy of a document lacks. */
interface DocChanges {
  /** True if `bytes` hold the whole document, which replaces the copy. */
  readonly isWhole: boolean
  /** Input for Automerge's `load` if `isWhole` is true, and otherwise for `loadIncremental`. */
  readonly bytes: Uint8Array
}

/** Returns the changes after `heads`, or the whole document if there are no heads or it lacks one of them. */
export function changesSince(cells: Cells, heads: readonly string[]): DocChanges {
  return guarded(() => {
    const copy = open(cells)
    const isWhole = heads.length === 0 || !heads.every((hash) => copy.has(hash))
    return { isWhole, bytes: isWhole ? automerge().save(copy.doc) : automerge().saveSince(copy.doc, [...heads]) }
  })
}
