/**
 * The named versions of a text. Each is the whole document as one Yjs update, stored in a sidecar of the text. The path
 * of each part is `[name, state, digest, count, index]`, so a version is complete when `count` cells agree on the rest.
 * A faulty peer may write anything to these cells. See docs/internals/decisions/documents.md#versions-and-markdown.
 */
import type * as Y from 'yjs'
import { concatBytes, utf8 } from '../../../base/encoding/bytes.ts'
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import { pathOf, type Path, type Sibling } from '../../cell-model-and-merge.ts'
import {
  ExceedsDelta,
  type Cells,
  type Change,
  type NamedVersion,
  type OpenSidecar,
  type TypeOperation,
} from '../../crdt-type-interface.ts'
import { timeToMs } from '../../hybrid-clock.ts'
import { invalidArgument } from '../../argument-validators.ts'
import { valueOfPath } from '../../type-helpers/cell-helpers.ts'
import { yjs } from '../../../rich-text/libraries.ts'
import { binOf, documentInvalid, maxCompactedCellBytes } from '../../type-helpers/materialized-document.ts'
import { versionsType } from './text-sidecars.ts'
import { Feed, UpdateSource } from './yjs-apply-updates.ts'
import { checkUpdate } from './yjs-check.ts'
import { Patcher } from '../../../rich-text/yjs-patch.ts'
import { hashOf, readTree } from '../../../rich-text/yjs-tree.ts'

const maxNameBytes = 200
const maxPartsPerDelta = 4

interface Part {
  readonly path: Path
  readonly bytes: Uint8Array
}

interface StoredVersion {
  readonly listed: NamedVersion
  /** Identifies the edits that the version contains. Their encoding, which `digest` identifies, may vary. */
  readonly state: unknown
  readonly digest: string
  readonly parts: readonly Part[]
}

/** Returns the versions, oldest first. */
export function listVersions(cells: Cells): readonly NamedVersion[] {
  return storedVersions(cells).map(({ listed }) => listed)
}

/** Returns a new document with the content of a version. */
export function loadVersion(cells: Cells, name: string): Y.Doc {
  const { listed, digest, parts } = requireVersion(cells, name)
  if (listed.isIncomplete)
    throw new SkeinError('replica_behind', `only a part of version "${name}" has reached this node`)
  const bytes = concatBytes(parts.map((part) => part.bytes))
  const update = checkUpdate(bytes)
  if (hashOf(bytes) !== digest || 'rejection' in update) throw documentInvalid(`version "${name}" is corrupt`)
  const doc = new (yjs().Doc)()
  const feed = new Feed(doc, cells.documentBytes)
  const source = new UpdateSource(update)
  feed.add([source])
  if (source.flaw !== undefined || feed.pending(source)) throw documentInvalid(`version "${name}" cannot be loaded`)
  return doc
}

/** Saves a document under a name. A name can be saved again only while the document is unchanged. */
export function saveVersion(doc: Y.Doc, change: Change, name: string): void {
  if (utf8(name).length > maxNameBytes || !/^\P{Cc}+$/u.test(name))
    throw invalidArgument('name', `1 to ${maxNameBytes} bytes without control characters`, name)
  const versions = storedVersions(versionsOf(change).cells)
  const state = stateOf(doc)
  const existing = versions.find(({ listed }) => listed.name === name)
  if (existing !== undefined && (existing.state !== state || existing.listed.isIncomplete))
    throw new SkeinError('invalid_operation', `version "${name}" exists: choose another name, or delete it first`)
  // A repeated save writes too, so that its receipt covers the earlier deltas.
  const parts = existing?.parts.slice(-1) ?? partsOf(doc, versions, name, state)
  const write = (to: Change, { path, bytes }: Part): void => versionsOf(to).change.put(path, bytes)
  if (parts.length > maxPartsPerDelta)
    throw new ExceedsDelta(parts.map((part): TypeOperation => ({ parameters: [], run: (_, to) => write(to, part) })))
  for (const part of parts) write(change, part)
}

export function deleteVersion(change: Change, name: string): void {
  const versions = versionsOf(change)
  for (const { path } of requireVersion(versions.cells, name).parts) versions.change.remove(path)
}

/** Gives `copy`, a disposable copy of the document, the content of a version. Returns the update, if there is one. */
export function planRestore(copy: Y.Doc, change: Change, name: string): Uint8Array | undefined {
  const version = loadVersion(versionsOf(change).cells, name)
  // An operation that exceeds a delta runs twice, and must yield the same update both times.
  const seed = hashOf(`${change.origin} ${change.agent} ${stateOf(copy)} ${stateOf(version)}`)
  copy.clientID = Number.parseInt(seed.slice(0, 8), 16)
  while (copy.store.clients.has(copy.clientID)) copy.clientID = (copy.clientID + 1) >>> 0
  const roots = [...new Set([...copy.share.keys(), ...version.share.keys()])].sort()
  let update: Uint8Array | undefined
  copy.once('update', (bytes) => void (update = bytes))
  copy.transact((transaction) => {
    const patcher = new Patcher(transaction)
    for (const root of roots) patcher.patch(readTree(copy.get(root)), readTree(version.get(root)))
  })
  return update
}

function partsOf(doc: Y.Doc, versions: readonly StoredVersion[], name: string, state: string): readonly Part[] {
  const bytes = yjs().encodeStateAsUpdate(doc)
  const { syncMessageBytes, textVersions, textVersionsBytes } = limits
  if (bytes.length > syncMessageBytes)
    throw new SkeinError(
      'too_large',
      `a version must have at most ${syncMessageBytes} bytes, and the text has ${bytes.length}`,
    )
  const totalBytes = versions.reduce((sum, { listed }) => sum + listed.bytes, bytes.length)
  if (versions.length >= textVersions || totalBytes > textVersionsBytes) {
    const limit = `${textVersions} versions, of ${textVersionsBytes} bytes together`
    throw new SkeinError('too_large', `a text must have at most ${limit}: delete a version first`)
  }
  const digest = hashOf(bytes)
  const count = Math.ceil(bytes.length / maxCompactedCellBytes)
  return Array.from({ length: count }, (_, index) => ({
    path: pathOf([name, state, digest, count, index]),
    bytes: bytes.subarray(index * maxCompactedCellBytes, (index + 1) * maxCompactedCellBytes),
  }))
}

function storedVersions(cells: Cells): readonly StoredVersion[] {
  const all = [...cells.all()].flatMap(([path, siblings]) => {
    const address = valueOfPath(path)
    const [name, state, digest, count] = Array.isArray(address) ? (address as readonly unknown[]) : []
    const { agent, time, value } = siblings[0] as Sibling
    const bytes = binOf(value)
    const isValid = typeof name === 'string' && typeof digest === 'string' && bytes !== undefined
    return isValid ? [{ path, bytes, name, state, digest, count, agent, time }] : []
  })
  const groups = Map.groupBy(all, ({ name, digest }) => digest + name).values()
  const taken = new Set<string>()
  return Array.from(groups, (parts) => ({ ...(parts[0] as (typeof all)[number]), parts }))
    .sort((a, b) => a.time - b.time)
    .map(({ name: wanted, state, digest, count, agent, time, parts }) => {
      // Two nodes may save different content under one name. Both versions stay.
      const name = taken.has(wanted) ? `${wanted}~${digest.slice(0, 8)}` : wanted
      taken.add(name)
      const bytes = parts.reduce((sum, part) => sum + part.bytes.length, 0)
      const listed = { name, agent, at: timeToMs(time), bytes, ...(parts.length !== count && { isIncomplete: true }) }
      return { listed, state, digest, parts }
    })
}

function requireVersion(cells: Cells, name: string): StoredVersion {
  const version = storedVersions(cells).find(({ listed }) => listed.name === name)
  if (version === undefined) throw new SkeinError('not_found', `the text has no version "${name}"`)
  return version
}

function versionsOf(change: Change): OpenSidecar {
  const sidecar = change.sidecar(versionsType)
  if (sidecar === undefined) throw new SkeinError('invalid_operation', 'a text outside a space has no versions')
  return sidecar
}

function stateOf(doc: Y.Doc): string {
  return hashOf(yjs().encodeSnapshot(yjs().snapshot(doc)))
}
