/** Runs the handshake of handshake.ts over a new WebSocket. */
import type { Socket } from 'node:net'
import { TLSSocket } from 'node:tls'
import type { WebSocket } from 'ws'
import { limits } from '../base/limits.ts'
import { Handshake } from './handshake.ts'
import { freshKeyPair, sealsOf, type Seals } from './primitives.ts'
import type { Identity } from './transport.ts'

export interface Established {
  readonly node: string | undefined
  /** Encrypts each message if there is no TLS. With TLS it is undefined, and the proof is bound to the TLS connection. */
  readonly seals: Seals | undefined
}

/** RFC 9266: a value that only the two ends of a TLS 1.3 connection know. */
function bindingOf(socket: Socket): Uint8Array {
  if (!(socket instanceof TLSSocket)) return new Uint8Array(0)
  return new Uint8Array(socket.exportKeyingMaterial(32, 'EXPORTER-Channel-Binding', Buffer.alloc(0)))
}

/** Calls `proven` or `refused` once, or neither if the WebSocket closes first. */
export function proveOverWs(
  web: WebSocket,
  socket: Socket,
  role: 'dialler' | 'listener',
  { fleetKeys, identity }: { readonly fleetKeys: readonly Uint8Array[]; readonly identity: Identity },
  proven: (established: Established) => void,
  refused: (reason: string) => void,
): void {
  const binding = bindingOf(socket)
  const machine = new Handshake({ role, fleetKeys, identity, fresh: freshKeyPair, binding })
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
          proven({ node: output.node, seals })
          break
        }
        case 'refused':
          finish()
          refused(output.what)
          break
      }
    }
  }
  const message = (data: Buffer, isBinary: boolean): void =>
    execute(machine.handle(isBinary ? data : new Uint8Array(0)))
  /**
   * Limits the bytes that an unauthenticated peer may send. The library alone would buffer a message of the maximum
   * size.
   */
  const count = (): void => {
    if (isOver || socket.bytesRead - readBefore <= limits.strangerBytes) return
    finish()
    refused('it sent too many bytes before its proof')
  }
  web.on('message', message)
  socket.on('data', count)
  execute(machine.start())
}
