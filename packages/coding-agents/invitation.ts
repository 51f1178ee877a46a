/**
 * Invitations to a fleet, for machines that cannot push to the git remote or have no clone. The inviting process
 * listens on a port, accepts a single-use key, and waits for the other machine. An invitation therefore expires when
 * that process exits, and no record of valid invitations is needed.
 */
import { randomBytes } from 'node:crypto'
import { asFields, asList, asString, SkeinError, tryParseJson } from '@skein/core/common'
import { ephemeralIdentity } from '@skein/core/auth'
import { parseSecretText, secretBytes, secretText } from '@skein/core/keys'
import { openWsTransport } from '@skein/core/ws'
import { expandWildcardAddresses } from './git-rendezvous.ts'

/** Prefix meaning "Skein invitation, format 1". */
const invitationPrefix = 'skj1_'

/** Everything that a machine needs to join the fleet. */
export interface Welcome {
  readonly key: string
  readonly space: string
  /** The inviting member, and its addresses. */
  readonly node?: string | undefined
  readonly addresses: readonly string[]
}

/** Calls `ready` with the invitation line for the other machine. Resolves once that machine has joined. */
export async function invite(
  welcome: Welcome,
  listen: string,
  ready: (line: string) => void,
  signal: AbortSignal,
): Promise<void> {
  const secret = randomBytes(secretBytes)
  const security = { fleetKeys: [secret], identity: ephemeralIdentity() }
  await using transport = openWsTransport({ listen: [listen], security })
  const joined = Promise.withResolvers<void>()
  signal.addEventListener('abort', () => joined.reject(signal.reason as Error))
  let isUsed = false
  await transport.listen((connection) => {
    const isFirst = !isUsed
    isUsed = true
    if (isFirst) connection.send(Buffer.from(JSON.stringify(welcome)))
    else connection.close()
    // The other machine closes the connection when it has joined.
    return { message: () => undefined, drained: () => undefined, closed: () => isFirst && joined.resolve() }
  })
  const port = new URL(transport.addresses[0] ?? '').port
  const hosts = expandWildcardAddresses([listen.replace(/\d+$/, port)]).map((address) => new URL(address).host)
  ready([secretText(invitationPrefix, secret), ...hosts].join('@'))
  await joined.promise
}

/** Tries each address in the invitation, then calls `join`. The inviter waits until `join` has finished. */
export async function acceptInvitation(
  line: string,
  join: (welcome: Welcome) => Promise<void>,
  signal: AbortSignal,
): Promise<void> {
  const [text = '', ...hosts] = line.trim().split('@')
  const secret = parseSecretText(invitationPrefix, text)
  if (typeof secret === 'string') throw new SkeinError('invalid_argument', `invalid invitation: ${secret}`)
  const security = { fleetKeys: [secret], identity: ephemeralIdentity() }
  await using transport = openWsTransport({ security })
  const requestWelcome = (host: string): Promise<Welcome> =>
    new Promise((resolve, reject) => {
      const closed = (): void => reject(new Error('it has already been used'))
      const message = (bytes: Uint8Array): void => {
        const { key, space, node, addresses } = asFields(tryParseJson(Buffer.from(bytes).toString()))
        resolve({
          key: asString(key) ?? '',
          space: asString(space) ?? '',
          node: asString(node),
          addresses: asList(addresses).map(String),
        })
      }
      transport.dial(`ws://${host}`, () => ({ message, drained: () => undefined, closed }), signal).catch(reject)
    })
  const welcome = await Promise.any(hosts.map(requestWelcome)).catch((error: AggregateError) => {
    const reason = (error.errors[0] as Error | undefined)?.message ?? 'it names no host'
    const advice =
      'Check that `skein invite` is still running on the other machine, and that this machine can reach it.'
    throw new SkeinError('peer_unreachable', `cannot use the invitation: ${reason}. ${advice}`)
  })
  await join(welcome)
}
