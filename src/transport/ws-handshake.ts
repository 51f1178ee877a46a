/** Runs the handshake of handshake.ts over a new WebSocket. */
import type { Socket } from 'node:net'
import { TLSSocket } from 'node:tls'
import type { WebSocket } from 'ws'
import { limits } from '../base/limits.ts'
import { Handshake } from './handshake.ts'
import { freshKeyPair, sealsOf, type Seals } from './crypto.ts'
import type { Identity } from './transport-interface.ts'

export interface Established {
  readonly node: string | undefined
  readonly joinToken?: Uint8Array | undefined
  /**
   * Encrypts each message on a connection without TLS. Undefined with TLS, where the handshake is bound to the TLS
   * connection instead.
   */
  readonly seals: Seals | undefined
}

/**
 * Returns the TLS channel binding (RFC 9266), a value that only the two ends of a TLS 1.3 connection know. Empty
 * without TLS.
 */
function bindingOf(socket: Socket): Uint8Array {
  if (!(socket instanceof TLSSocket)) return new Uint8Array(0)
  return new Uint8Array(socket.exportKeyingMaterial(32, 'EXPORTER-Channel-Binding', Buffer.alloc(0)))
}

/**
 * Runs the join token handshake over the WebSocket. Calls either `proven` or `onRejected` once, or neither if the
 * WebSocket closes first.
 */
export function proveOverWs(
  web: WebSocket,
  socket: Socket,
  role: 'dialler' | 'listener',
  security: { readonly joinTokens: readonly Uint8Array[]; readonly identity: Identity },
  proven: (established: Established) => void,
  onRejected: (reason: string) => void,
): void {
  const { identity } = security
  // Copy the keys, because a rotation may replace them during the handshake.
  const joinTokens = [...security.joinTokens]
  const binding = bindingOf(socket)
  const machine = new Handshake({ role, joinTokens, identity, fresh: freshKeyPair, binding })
  const readBefore = socket.bytesRead
  let isOver = false
  const finish = (): void => {
    isOver = true
    web.off('message', message)
    socket.off('data', count)
  }
  const execute = (outputs: ReturnType<Handshake['handle']>): void => {
    for (const output of outputs) {
      switch (output.kind) {
        case 'send':
          web.send(output.bytes)
          break
        case 'accepted': {
          finish()
          const seals = binding.length > 0 ? undefined : sealsOf(output.sendKey, output.receiveKey)
          proven({ node: output.node, joinToken: joinTokens[output.joinToken], seals })
          break
        }
        case 'rejected':
          finish()
          onRejected(output.message)
          break
      }
    }
  }
  const message = (data: Buffer, isBinary: boolean): void =>
    execute(machine.handle(isBinary ? data : new Uint8Array(0)))
  /**
   * Limits the bytes that an unauthenticated peer may send. Without this check, the `ws` library would buffer up to the
   * maximum message size.
   */
  const count = (): void => {
    if (isOver || socket.bytesRead - readBefore <= limits.unauthenticatedBytes) return
    finish()
    onRejected('the peer sent too many bytes before authenticating')
  }
  web.on('message', message)
  socket.on('data', count)
  execute(machine.start())
}
