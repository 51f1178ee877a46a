/**
 * Addresses in libp2p's form: `/ip4/127.0.0.1/tcp/7400`, optionally followed by `/p2p/<peer id>`, or through a relay as
 * `…/p2p/<relay>/p2p-circuit/p2p/<peer id>`. They are parsed here as text, so that reading one does not load libp2p.
 */
import { isIP } from 'node:net'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'

export interface Multiaddress {
  readonly text: string
  /** The host that is dialled: the peer itself, or its relay if the address is relayed. */
  readonly host: string
  readonly port: number
  readonly isRelayed: boolean
}

export function isMultiaddress(text: string): boolean {
  return text.startsWith('/')
}

const peer = '[1-9A-HJ-NP-Za-km-z]{40,64}'
const form = new RegExp(
  `^/(?<kind>ip4|ip6|dns|dns4|dns6)/(?<host>[^/]+)/tcp/(?<port>\\d{1,5})(?:/p2p/(?<first>${peer}))?(?<relayed>/p2p-circuit(?:/p2p/${peer})?)?$`,
)

export function parseMultiaddress(text: string): Multiaddress {
  const fail = (reason: string): never => {
    throw new SkeinError(
      'invalid_argument',
      `${JSON.stringify(text.slice(0, 100))} is not a valid address: ${reason}`,
      {
        address: text.slice(0, 100),
      },
    )
  }
  if (text.length > limits.memberTextLength) fail(`it is longer than ${limits.memberTextLength} characters`)
  const { kind, host = '', port, first, relayed } = form.exec(text)?.groups ?? {}
  if (kind === undefined) return fail('it must have the form /ip4/127.0.0.1/tcp/7400')
  if (Number(port) > 65_535) fail('the port must be at most 65535')
  const needed = kind === 'ip4' ? 4 : kind === 'ip6' ? 6 : 0
  if (isIP(host) !== needed) fail(`${host} is not valid for /${kind}`)
  if (relayed !== undefined && first === undefined) fail('it must name the relay by its peer id')
  return { text, host, port: Number(port), isRelayed: relayed !== undefined }
}

export function multiaddressText(host: string, port: number): string {
  const kind = isIP(host) === 6 ? 'ip6' : isIP(host) === 4 ? 'ip4' : 'dns'
  return `/${kind}/${host}/tcp/${port}`
}
