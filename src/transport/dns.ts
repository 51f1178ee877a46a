/**
 * Resolves addresses like `dns:skein.default.svc:7400`, where one name stands for many nodes, as with a headless
 * service in Kubernetes. Each dial resolves the name again and picks one of its addresses at random. The node that
 * responds then supplies the addresses of the others.
 */
import { randomInt } from 'node:crypto'
import { lookup } from 'node:dns/promises'
import { isIPv6 } from 'node:net'
import { SkeinError } from '../base/errors.ts'
import { multiaddressText } from './multiaddress.ts'
import { dnsPrefix, isDnsAddress, type Transport } from './transport-interface.ts'

/** The protocol used to dial the resolved addresses. */
type Scheme = 'ws' | 'libp2p'

/** Adds support for `dns:` addresses to a transport. */
export function withDnsAddresses(transport: Transport, scheme: Scheme): Transport {
  const target = (address: string) =>
    isDnsAddress(address) ? resolveDnsAddress(address, scheme) : Promise.resolve(address)
  const supports = (address: string): boolean => isDnsAddress(address) || transport.supports(address)
  return Object.defineProperty(redirected(transport, target), 'supports', { value: supports })
}

/**
 * Wraps a transport so that `target` translates each address before it is dialled, for example to resolve a DNS name.
 */
export function redirected(transport: Transport, target: (address: string) => Promise<string>): Transport {
  return {
    name: transport.name,
    get addresses() {
      return transport.addresses
    },
    get bound() {
      return transport.bound
    },
    supports: (address) => transport.supports(address),
    listen: (accept) => transport.listen(accept),
    dial: async (address, opened, signal) => transport.dial(await target(address), opened, signal),
    close: () => transport.close(),
    [Symbol.asyncDispose]: () => transport.close(),
  }
}

/**
 * Counts the nodes that an address stands for: 1 unless it is a `dns:` address, and 0 if its name does not resolve. A
 * node may have an address of each IP version.
 */
export async function countNodesAt(address: string): Promise<number> {
  if (!isDnsAddress(address)) return 1
  const records = await lookup(splitDnsAddress(address).name, { all: true }).catch(() => [])
  const distinct = [...new Set(records.map((record) => record.address))]
  const v6Count = distinct.filter((ip) => isIPv6(ip)).length
  return Math.max(v6Count, distinct.length - v6Count)
}

function splitDnsAddress(address: string): { readonly name: string; readonly port: string } {
  const at = address.lastIndexOf(':')
  return { name: address.slice(dnsPrefix.length, at), port: address.slice(at + 1) }
}

async function resolveDnsAddress(address: string, scheme: Scheme): Promise<string> {
  const { name, port } = splitDnsAddress(address)
  if (name === '' || !/^\d{1,5}$/.test(port)) {
    throw new SkeinError('invalid_argument', `invalid address ${address}: it must have the form dns:name:7400`, {
      address,
    })
  }
  const records = await lookup(name, { all: true }).catch((error: unknown) => {
    throw new SkeinError('peer_unreachable', `the name ${name} cannot be resolved`, { address }, error)
  })
  const record = records[records.length > 1 ? randomInt(records.length) : 0]
  if (record === undefined) throw new SkeinError('peer_unreachable', `${name} has no address`, { address })
  if (scheme === 'libp2p') return multiaddressText(record.address, Number(port))
  return `ws://${isIPv6(record.address) ? `[${record.address}]` : record.address}:${port}`
}
