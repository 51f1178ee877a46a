/** The handle of a text outside a transaction, which can follow its edits, and the hooks that give spaces that handle. */
import type { SkeinError } from '../../base/errors.ts'
import {
  TextBinding,
  type BindOptions,
  type ChannelListener,
  type TextChannel,
  type YjsDoc,
} from '../../handles/text-binding.ts'
import { checkKey, rejectOptions } from '../../handles/write-settings.ts'
import { yjs } from '../../rich-text/libraries.ts'
import { PlainTextHandle } from '../../node/api/embedded-handles.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import type { SpaceSchemas } from '../../handles/space-schema-types.ts'
import type { NodeHooks } from '../../node/hooks.ts'
import type { SkeinNode } from '../../node/node.ts'
import { DocumentFeeds } from './document-feeds.ts'
import { Rooms } from './rooms.ts'
import type { TextListener, TextSubscription } from './text-feed.ts'
import { UnsavedEdits } from './unsaved-edits.ts'

declare module '../../node/node.ts' {
  interface NodeMembers {
    /** @internal */
    readonly documents: DocumentFeeds
    /** @internal */
    readonly rooms: Rooms
    /** @internal */
    readonly unsavedEdits: UnsavedEdits
  }
}

declare module '../../node/api/space-handle.ts' {
  interface SpaceHandle<Schemas extends SpaceSchemas> {
    text(key: string): TextHandle
  }
}

export function documentHooks(node: SkeinNode): readonly NodeHooks[] {
  const { core, held, firstCatchUp, fleet, driver } = node
  const documents = new DocumentFeeds({ ...core, held, firstCatchUp, fleet })
  const rooms = new Rooms({
    ...core,
    driver,
    firstCatchUp,
    mayReject: (space, key) => node.hooks.some((hooks) => hooks.mayReject?.(space, key) === true),
  })
  const spaceMembers = {
    text(this: SpaceHandle, key: string, ...extra: []): TextHandle {
      rejectOptions('text(key)', extra)
      return new TextHandle(this.access, checkKey(key), documents)
    },
  }
  const unsavedEdits = new UnsavedEdits(core.now)
  return [{ nodeMembers: { documents, rooms, unsavedEdits }, spaceMembers }, documents, rooms]
}

export class TextHandle extends PlainTextHandle {
  declare protected readonly access: SpaceHandle['access']
  readonly #feeds: DocumentFeeds

  /** @internal */
  constructor(access: SpaceHandle['access'], key: string, feeds: DocumentFeeds) {
    super(access, key)
    this.#feeds = feeds
  }

  /**
   * Delivers every later edit, local or remote, as a Yjs update. Together with `asUpdate()`, called in the same tick,
   * that is the whole document.
   */
  subscribe(listener: TextListener): TextSubscription {
    const { access, key } = this
    access.checkAlive()
    access.checkKnown(key)
    return this.#feeds.subscribe(access.space, key, listener, (update, { clientVector }) =>
      this.update(update, clientVector),
    )
  }

  /** Keeps a Y.Doc and this text in step, in both directions. Resolves once the Y.Doc has the text's content. */
  bind<Doc extends YjsDoc>(doc: Doc, options: BindOptions = {}): Promise<TextBinding<Doc>> {
    const { access, key } = this
    const whenKnown = async (signal: AbortSignal): Promise<void> => {
      access.checkAlive()
      if (access.settings.local !== true) await this.#feeds.whenKnown(access.space.name, key, signal)
    }
    return TextBinding.open(yjs(), doc, options, (listener) => new LocalTextChannel(this, listener, whenKnown))
  }
}

/** Connects a bound Y.Doc to a text of the embedded node, through the text's feed. */
class LocalTextChannel implements TextChannel {
  readonly #text: TextHandle
  readonly #listener: ChannelListener
  readonly #whenKnown: (signal: AbortSignal) => Promise<void>
  readonly #closed = new AbortController()
  #subscription: TextSubscription | undefined

  /** `whenKnown` resolves once the node may present its copy of the text as current. */
  constructor(text: TextHandle, listener: ChannelListener, whenKnown: (signal: AbortSignal) => Promise<void>) {
    this.#text = text
    this.#listener = listener
    this.#whenKnown = whenKnown
    this.resync()
  }

  async write(update: Uint8Array, clientVector: Uint8Array | undefined): Promise<void> {
    await (this.#subscription as TextSubscription).write(update, { clientVector }).durable
  }

  resync(): void {
    this.#subscribe().catch((error: unknown) => this.#listener.end(error as Error))
  }

  close(): void {
    this.#closed.abort()
    this.#subscription?.close()
  }

  async #subscribe(): Promise<void> {
    const { signal } = this.#closed
    await this.#whenKnown(signal)
    if (signal.aborted) return
    const listener = this.#listener
    const previous = this.#subscription
    this.#subscription = this.#text.subscribe({
      update: (update) => listener.update(update),
      end: (error: SkeinError) => (error.code === 'replica_behind' ? this.resync() : listener.end(error)),
    })
    previous?.close()
    listener.synced(this.#text.asUpdate(listener.stateVector()), this.#text.stateVector())
  }
}
