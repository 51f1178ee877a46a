/**
 * The client's handle of an Automerge document. A change function runs in the client, on a copy of the document that is
 * first brought up to date with the node.
 */
import type * as Automerge from '@automerge/automerge'
import { SkeinError, type Value } from '@skein/core/base'
import { anyVersion, versionsOf } from '@skein/core/primitives'
import { AnyDoc, changeOnce, type ChangeFunction } from '@skein/core/handles'
import type { PendingWrite } from './pending-writes.ts'
import { ClientReceipt } from './receipt.ts'
import type { Session } from './reconnecting-session.ts'
import type { Remote } from './remote-handles.ts'
import type { RemoteSpaceAccess } from './space-access.ts'

/** How many idle copies a client keeps. A kept copy needs only the latest changes, and keeps its actor. */
const maxIdleCopies = 16

interface Copy {
  doc: Automerge.Doc<object> | undefined
  /** Settles after the last queued change. Changes of one document run in the order of the calls. */
  queue: Promise<unknown>
  queued: number
}

/** The copies of each client by space and key, least recently used first. */
const copiesBySession = new WeakMap<Session, Map<string, Copy>>()

export class ClientDoc<T = Value> extends AnyDoc<Remote, T> {
  declare protected readonly access: RemoteSpaceAccess

  /**
   * Changes the document as Automerge's `change` does: all edits that the function makes to its argument become one
   * change. The function runs once, after the document has been fetched. Requires the package
   * `@automerge/automerge`. The argument can also be changes from an Automerge client.
   */
  override change(change: ChangeFunction<T> | Uint8Array): ClientReceipt {
    if (typeof change !== 'function') return super.change(change)
    const copy = useCopy(this.access, this.key)
    const write = this.access.pending()
    copy.queued++
    copy.queue = copy.queue
      .then(() => this.#changeCopy(copy, change as ChangeFunction, write))
      .catch((error: SkeinError) => write.settle({ kind: 'failed', error }))
      .finally(() => copy.queued--)
    this.access.mainSession.unawaited.track(copy.queue)
    return new ClientReceipt(write)
  }

  async #changeCopy(copy: Copy, make: ChangeFunction, write: PendingWrite): Promise<void> {
    const { access, key } = this
    const automerge = await loadAutomerge()
    try {
      const before = await this.#refresh(automerge, copy)
      const exists = automerge.getHeads(before).length > 0
      const { doc, bytes } = changeOnce<Automerge.Doc<object>>(automerge, before, make, Date.now())
      copy.doc = doc
      if (bytes === undefined) return write.endUnchanged()
      // If the entry has been deleted since it was fetched, the change would wait forever for its dependencies.
      const operation = { type: 'doc', op: 'change', change: access.bytes(bytes) }
      const basedOn = exists && { [key]: anyVersion, ...versionsOf(access.settings.basedOn ?? {}, key) }
      // Concurrent changes merge, so the check that the document still exists needs no turn.
      const condition = basedOn && { basedOn, ...(access.settings.basedOn === undefined && { allowRaces: true }) }
      access.send(write, { do: 'op', key, operation, ...condition })
      await write.responseTo(0)
    } catch (error) {
      // The node may lack this change, so the next one must neither depend on it nor use its actor.
      discard(automerge, copy)
      throw error
    }
  }

  async #refresh(automerge: typeof Automerge, copy: Copy): Promise<Automerge.Doc<object>> {
    const heads = copy.doc === undefined ? [] : automerge.getHeads(copy.doc)
    const response = await this.access.request('docChanges', { key: this.key, heads }, this.access.settings.signal)
    const bytes = Uint8Array.fromBase64(response?.changes ?? '')
    if (copy.doc !== undefined && response?.isWhole === false)
      return (copy.doc = automerge.loadIncremental(copy.doc, bytes))
    discard(automerge, copy)
    return (copy.doc = response === undefined ? automerge.init() : automerge.load(bytes))
  }
}

/** Returns the client's copy of a document, and forgets the idle copies that were used least recently. */
function useCopy({ mainSession, space }: RemoteSpaceAccess, key: string): Copy {
  const copies = copiesBySession.getOrInsertComputed(mainSession, () => new Map<string, Copy>())
  const name = JSON.stringify([space, key])
  const copy = copies.get(name) ?? { doc: undefined, queue: Promise.resolve(), queued: 0 }
  copies.delete(name)
  for (const [otherName, other] of copies) {
    if (copies.size < maxIdleCopies) break
    if (other.queued > 0) continue
    copies.delete(otherName)
    if (other.doc !== undefined) void loadAutomerge().then((automerge) => discard(automerge, other))
  }
  copies.set(name, copy)
  return copy
}

/** Frees the copy's WebAssembly memory, which the garbage collector cannot see. */
function discard(automerge: typeof Automerge, copy: Copy): void {
  if (copy.doc !== undefined) automerge.free(copy.doc)
  copy.doc = undefined
}

async function loadAutomerge(): Promise<typeof Automerge> {
  try {
    return await import('@automerge/automerge')
  } catch (cause) {
    const message = 'a change function needs Automerge in the client: npm install @automerge/automerge'
    throw new SkeinError('misconfigured', message, {}, cause)
  }
}
