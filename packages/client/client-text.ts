/** The client's handle of a text, which can bind a Y.Doc through the stream's `watchText`. */
import { SkeinError } from '@skein/core/base'
import type { Timer } from '@skein/core/primitives'
import {
  AnyText,
  TextBinding,
  type BindOptions,
  type ChannelListener,
  type TextChannel,
  type YjsDoc,
} from '@skein/core/handles'
import { LinkWatch } from './reconnecting-watch.ts'
import type { Remote } from './remote-handles.ts'
import type { RemoteSpaceAccess } from './space-access.ts'

/** An event of `watchText`. Only the first one on each connection has the node's state vector. */
interface TextEvent {
  readonly update: string
  readonly stateVector?: string
}

/** How long to wait before asking again a node that is catching up. */
const retryMs = 250

export class ClientText extends AnyText<Remote> {
  declare protected readonly access: RemoteSpaceAccess

  /**
   * Keeps a Y.Doc and this text in step, in both directions and across reconnects. Resolves once the Y.Doc has the
   * text's content. The binding keeps the process alive until it is closed.
   */
  async bind<Doc extends YjsDoc>(doc: Doc, options: BindOptions = {}): Promise<TextBinding<Doc>> {
    return TextBinding.open(
      await loadYjs(),
      doc,
      options,
      (listener) => new StreamChannel(this.access, this.key, listener),
    )
  }
}

class StreamChannel extends LinkWatch<TextEvent> implements TextChannel {
  readonly #access: RemoteSpaceAccess
  readonly #key: string
  readonly #listener: ChannelListener
  #isConnected = false
  #retryTimer: Timer | undefined

  constructor(access: RemoteSpaceAccess, key: string, listener: ChannelListener) {
    super(access.session, undefined)
    this.#access = access
    this.#key = key
    this.#listener = listener
    this.begin()
    void this.#forward()
    // `bind` fails if no node is reachable. Once it has resolved, the binding outlasts any outage.
    this.ready.catch((error: SkeinError) => this.fail(error))
  }

  async write(update: Uint8Array, stateVector: Uint8Array | undefined): Promise<void> {
    const args = { update: update.toBase64(), ...(stateVector && { stateVector: stateVector.toBase64() }) }
    await this.#access.session.waitForCapacity()
    await this.#access.run(this.#key, 'text', 'update', args)
  }

  resync(): void {
    clearTimeout(this.#retryTimer)
    if (!this.#isConnected) return
    this.unsubscribe()
    this.subscribe()
  }

  protected watchRequest(): Readonly<Record<string, unknown>> {
    const stateVector = this.#listener.stateVector().toBase64()
    return { do: 'watchText', space: this.#access.space, key: this.#key, stateVector }
  }

  onEvent(event: unknown): void {
    this.push(event as TextEvent)
  }

  override up(): void {
    this.#isConnected = true
    super.up()
  }

  override down(): void {
    this.#isConnected = false
    this.#listener.disconnected()
    super.down()
  }

  override ended(how: string, error: SkeinError | undefined): void {
    const isBehind = error?.code === 'catching_up' || error?.code === 'replica_behind'
    if (!isBehind) return super.ended(how, error)
    this.#listener.disconnected()
    this.#retryTimer = setTimeout(() => this.resync(), retryMs)
  }

  override close(): void {
    clearTimeout(this.#retryTimer)
    super.close()
  }

  async #forward(): Promise<void> {
    try {
      for await (const { update, stateVector } of this) {
        if (stateVector === undefined) this.#listener.update(Uint8Array.fromBase64(update))
        else this.#listener.synced(Uint8Array.fromBase64(update), Uint8Array.fromBase64(stateVector))
      }
      this.#listener.end(new SkeinError('closed', 'the client is closed'))
    } catch (error) {
      this.#listener.end(error as Error)
    }
  }
}

async function loadYjs(): Promise<Parameters<typeof TextBinding.open>[0]> {
  try {
    return await import('yjs')
  } catch (cause) {
    throw new SkeinError('invalid_argument', 'bind needs Yjs in the client: npm install yjs', {}, cause)
  }
}
