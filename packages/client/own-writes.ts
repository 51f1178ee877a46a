/**
 * Keeps read-your-writes across a change of node. For each space, the client remembers a version that covers the writes
 * that were acknowledged to it. A read that goes to another node carries that version, and the node answers only once
 * it has those writes.
 */
import { dotsOf, versionOf } from '@skein/core/handles'
import type { GroupResponse, WriteOutcome } from '@skein/core/plugin'
import type { Request } from './request-queue.ts'

/** The client forgets the spaces to which it wrote least recently, whose writes have had the most time to replicate. */
const maxSpaces = 10_000

interface SpaceWrites {
  /** The node that is known to have `here`. */
  node: string
  here: string
  /** Covers the writes that other nodes have acknowledged, and that `node` is not known to have. */
  elsewhere: string
  /** The id of the session's newest request when `here` last changed. */
  lastId: number
}

/** A write that a node has acknowledged. */
interface AcknowledgedWrite {
  readonly version: string
  /** False if the write added no delta. Its version then covers only the entry that it found. */
  readonly changed: boolean
  /** The id of its request. */
  readonly id: number
}

export class OwnWrites {
  readonly #spaces = new Map<string, SpaceWrites>()

  /** Returns the text of a request for a node. A read or a deletion names the writes that the node may lack. */
  textOf(request: Request, node: string): string {
    const { kind, space, text, isDeletion = false } = request
    if ((kind !== 'read' && !isDeletion) || space === undefined) return text
    request.ownWrites = this.missing(space, node)
    return request.ownWrites === '' ? text : `{"ownWrites":"${request.ownWrites}",${text.slice(1)}`
  }

  /** Returns a version that covers the writes that a node may lack, or '' if there are none. */
  missing(space: string, node: string): string {
    return this.#at(space, node)?.elsewhere ?? ''
  }

  /** Records a node's final response to a request. `lastId` is the id of the session's newest request. */
  note(
    { kind, space: requested, position, ownWrites = '' }: Request,
    response: unknown,
    node: string,
    lastId: number,
  ): void {
    if (kind === 'connection') return
    if (kind === 'read') {
      if (requested !== undefined && ownWrites !== '') this.#arrived(requested, node, ownWrites)
      return
    }
    // An action on a conflict need not name its space, but the response does.
    const space = requested ?? (response as { readonly space?: string } | undefined)?.space
    if (space === undefined) return
    for (const write of acknowledgedWritesOf(response, position)) this.#add(space, node, write, lastId)
  }

  #add(space: string, node: string, { version, changed, id }: AcknowledgedWrite, lastId: number): void {
    const writes = this.#at(space, node) ?? { node, here: '', elsewhere: '', lastId: 0 }
    // A delta depends on everything that its node had, so it stands for all writes that were acknowledged before it was
    // requested. Dropping those also drops the versions of a space that has been deleted and created again.
    writes.here = changed && id > writes.lastId ? version : join(writes.here, version)
    writes.lastId = lastId
    this.#spaces.delete(space)
    this.#spaces.set(space, writes)
    if (this.#spaces.size > maxSpaces) this.#spaces.delete(this.#spaces.keys().next().value as string)
  }

  /** Records that the node has answered a read that waited for this version. */
  #arrived(space: string, node: string, version: string): void {
    const writes = this.#spaces.get(space)
    if (writes?.node !== node || writes.elsewhere !== version) return
    writes.here = join(writes.here, version)
    writes.elsewhere = ''
  }

  forget(space: string): void {
    this.#spaces.delete(space)
  }

  #at(space: string, node: string): SpaceWrites | undefined {
    const writes = this.#spaces.get(space)
    if (writes === undefined || writes.node === node) return writes
    return Object.assign(writes, { node, here: '', elsewhere: join(writes.elsewhere, writes.here) })
  }
}

/**
 * Returns the writes that a response acknowledges. Of a group, these are the last write that changed anything, which
 * depends on all earlier ones, and the writes after it.
 */
function acknowledgedWritesOf(response: unknown, id: number): readonly AcknowledgedWrite[] {
  const { others } = (response ?? {}) as Partial<GroupResponse>
  const outcomes = (others === undefined ? [response ?? {}] : Object.values(others)) as readonly Partial<WriteOutcome>[]
  return outcomes
    .slice(
      Math.max(
        0,
        outcomes.findLastIndex(({ changed }) => changed === true),
      ),
    )
    .flatMap(({ version, changed = false }) => (typeof version === 'string' ? [{ version, changed, id }] : []))
}

/** Returns the least version that covers both. */
function join(a: string, b: string): string {
  const heads = new Map<string, number>()
  for (const version of [a, b]) {
    const [dots = ''] = version.split('~')
    for (const { origin, seq } of dotsOf(dots) ?? []) heads.set(origin, Math.max(seq, heads.get(origin) ?? 0))
  }
  return versionOf(heads)
}
