/**
 * SSRF protection for outgoing requests. Without it, anyone who can configure a URL could make the node call services
 * that only the node can reach, such as the cloud metadata service or a local database. The check applies to the
 * connection's resolved address, so DNS rebinding cannot bypass it.
 */
import { BlockList, isIP, type LookupFunction } from 'node:net'

/**
 * Address ranges for private networks, link-local use, documentation, tests and multicast (IANA's special-purpose
 * registries).
 */
const notPublic = new BlockList()
for (const [network, prefix] of [
  ['0.0.0.0', 8],
  ['10.0.0.0', 8],
  ['100.64.0.0', 10],
  ['127.0.0.0', 8],
  ['169.254.0.0', 16],
  ['172.16.0.0', 12],
  ['192.0.0.0', 24],
  ['192.0.2.0', 24],
  ['192.88.99.0', 24],
  ['192.168.0.0', 16],
  ['198.18.0.0', 15],
  ['198.51.100.0', 24],
  ['203.0.113.0', 24],
  ['224.0.0.0', 4],
  ['240.0.0.0', 4],
] as const) {
  notPublic.addSubnet(network, prefix, 'ipv4')
}
for (const [network, prefix] of [
  // Unspecified, loopback, and the deprecated IPv4-compatible addresses.
  ['::', 96],
  // NAT64 and tunnel ranges are blocked too, because they embed an IPv4 address that would otherwise escape this check.
  ['64:ff9b::', 96],
  ['64:ff9b:1::', 48],
  ['100::', 64],
  ['2001::', 23],
  ['2001:db8::', 32],
  ['2002::', 16],
  ['3fff::', 20],
  ['fc00::', 7],
  ['fe80::', 10],
  ['fec0::', 10],
  ['ff00::', 8],
] as const) {
  notPublic.addSubnet(network, prefix, 'ipv6')
}

/** Whether this is a public Internet address. IPv4-mapped IPv6 addresses are checked as IPv4. */
export function isPublic(address: string): boolean {
  const plain = address.replace(/%.*$/, '')
  const kind = isIP(plain)
  return kind !== 0 && !notPublic.check(plain, kind === 6 ? 'ipv6' : 'ipv4')
}

/** Whether the URL itself names this host or a private address. This needs no DNS lookup. */
export function isPrivateUrl(url: string): boolean {
  const host = new URL(url).hostname.replace(/^\[|\]$/g, '')
  return isIP(host) === 0 ? /(?:^|\.)localhost\.?$/.test(host) : !isPublic(host)
}

/** A DNS lookup for outgoing connections that fails if any of the name's addresses is not public. */
export const publicLookup: LookupFunction = (name, options, done) => {
  // Loaded lazily, because the command line imports this file to validate settings and needs no DNS.
  process.getBuiltinModule('node:dns').lookup(name, { ...options, all: true }, (error, addresses) => {
    if (error !== null) return done(error, '', 0)
    const blocked = addresses.find(({ address }) => !isPublic(address))
    const [first] = addresses
    // A mix of public and private addresses may be an attack, so all are rejected.
    if (blocked !== undefined || first === undefined) return done(notAllowed(name, blocked?.address ?? ''), '', 0)
    if (options.all === true) return done(null, addresses)
    return done(null, first.address, first.family)
  })
}

export function notAllowed(name: string, address: string): Error {
  return new Error(`${name}${address === name || address === '' ? '' : ` (${address})`} is not a public address`)
}
