/** A peer that is admitted, and then sends only the frames that a test chooses. */
import { Admission } from '../../../src/node/security/admission.ts'
import { ephemeralIdentity } from '../../../src/node/security/identity.ts'
import { parseJoinToken } from '../../../src/node/security/join-token.ts'
import { fleetIdOf } from '../../../src/open/open.ts'
import type { Connection } from '../../../src/transport/transport-interface.ts'
import { openWsTransport } from '../../../src/transport/ws.ts'
import { decodePacket, encodePacket, protocolVersion } from '../../../src/wire/codec.ts'
import type { Frame, NodeId } from '../../../src/wire/frame-types.ts'

export interface RawPeer extends AsyncDisposable {
  readonly node: string
  readonly connection: Connection
  /** The kinds of the frames that have arrived. */
  readonly received: readonly Frame['kind'][]
  readonly isClosed: boolean
  /** Introduces itself, by default under its true id. */
  hello(node?: string): void
}

export async function dialAsRawPeer(
  address: string,
  joinToken: string,
  identity: ReturnType<typeof ephemeralIdentity> = ephemeralIdentity(),
): Promise<RawPeer> {
  const admission = new Admission(parseJoinToken(joinToken), identity)
  admission.isNew = () => true
  const transport = openWsTransport({ admission })
  const opened = Promise.withResolvers<Connection>()
  const received: Frame['kind'][] = []
  let isClosed = false
  await transport.dial(
    address,
    (connection) => {
      opened.resolve(connection)
      return {
        message: (bytes) => received.push(...decodePacket(bytes).frames.map(({ kind }) => kind)),
        drained: () => undefined,
        closed: () => (isClosed = true),
      }
    },
    new AbortController().signal,
  )
  const connection = await opened.promise
  const node = identity.node as NodeId
  return {
    node,
    connection,
    received,
    get isClosed() {
      return isClosed
    },
    hello(claimed = node) {
      const ids = { fleet: fleetIdOf('default'), node: claimed as NodeId, epoch: '00000000000000e1' }
      const hello: Frame = {
        kind: 'hello',
        version: protocolVersion,
        isDiskless: false,
        ...ids,
        nowMs: Date.now(),
        address: '',
      }
      connection.send(encodePacket([hello, { kind: 'spaces', spaces: [], more: false }]))
    },
    [Symbol.asyncDispose]: () => transport.close(),
  }
}
