/** The stream's `watchText`: a text's feed of Yjs updates, with which a client keeps a Y.Doc up to date. */
import { EventReader } from '../../base/async/event-reader.ts'
import { SkeinError } from '../../base/errors.ts'
import { checkName, checkKey } from '../../handles/write-settings.ts'
import { bytesArgument } from '../../crdt/argument-validators.ts'
import { limits } from '../../base/limits.ts'
import type { SkeinNode } from '../../node/node.ts'
import { object, string, type ValueOf } from '../../base/schema.ts'
import { subscription, type SubscriptionSpec } from '../../service/operation.ts'
import { mayWrite } from './sync/document-access.ts'

const textRange = object({
  space: string,
  key: string,
  stateVector: { ...string, description: "The Yjs state vector of the client's copy, in base64." },
})

/** The bytes are in base64. Only the first event has the node's state vector. */
interface TextEvent {
  readonly update: string
  readonly stateVector?: string
}

/** A reader that falls this far behind must sync again. Its queue counts a fixed overhead per update. */
const maxQueuedBytes = 2 * 1024 * 1024
const bytesPerUpdate = 200

export const documentSubscriptions: readonly SubscriptionSpec[] = [
  subscription({
    name: 'watchText',
    summary: "Streams what the client's copy of a text lacks, and then every later edit.",
    permission: 'read',
    parameters: textRange,
    response: object({ update: string, 'stateVector?': string }),
    codes: ['invalid_argument', 'not_found', 'replica_behind'],
    open({ node }, caller, range, signal) {
      node.held.check(range.space)
      return watchText(node, range, mayWrite(caller, range.space, checkKey(range.key)), signal)
    },
  }),
]

/**
 * Yields what the client's copy lacks, and then every later edit. It starts only when this node may present its copy as
 * current. `mayCreateSpace` is true for a caller that may write the text.
 */
async function* watchText(
  node: SkeinNode,
  range: ValueOf<typeof textRange>,
  mayCreateSpace: boolean,
  signal: AbortSignal,
): AsyncGenerator<TextEvent, void, void> {
  const space = checkName(range.space, 'space name', limits.spaceNameBytes)
  const clientVector = bytesArgument({ ...range }, 'stateVector')
  try {
    await node.documents.whenKnown(space, range.key, signal)
  } catch (error) {
    if (!signal.aborted) throw error
  }
  if (signal.aborted) return
  if (!mayCreateSpace && node.replica.find(space) === undefined) {
    throw new SkeinError('not_found', `there is no space ${space} on this node`, { space })
  }
  const text = node.servedSpace(space).text(range.key)
  await using updates = new UpdateQueue(signal).unref()
  using _subscription = text.subscribe({ update: (update) => updates.add(update), end: (error) => updates.fail(error) })
  yield { update: text.asUpdate(clientVector).toBase64(), stateVector: text.stateVector().toBase64() }
  for await (const update of updates) yield { update: update.toBase64() }
}

class UpdateQueue extends EventReader<Uint8Array> {
  #queuedBytes = 0

  constructor(signal: AbortSignal) {
    super(signal)
    this.begin()
  }

  add(update: Uint8Array): void {
    if (this.isOver) return
    if (this.#queuedBytes > maxQueuedBytes) {
      this.queue = []
      return this.fail(
        new SkeinError('replica_behind', 'the client reads the updates too slowly: watch the text again'),
      )
    }
    this.#queuedBytes += update.length + bytesPerUpdate
    this.push(update)
  }

  protected override take(): Uint8Array | undefined {
    const update = super.take()
    if (update !== undefined) this.#queuedBytes -= update.length + bytesPerUpdate
    return update
  }
}
