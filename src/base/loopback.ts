/**
 * Reports whether `host` is a loopback address. The only host name accepted is `localhost`, because other names may
 * resolve to any address.
 */
export function isLoopback(host: string): boolean {
  // Dual-stack sockets report an IPv4 address with the prefix `::ffff:`.
  return /^(?:localhost|::1|(?:::ffff:)?127(?:\.\d{1,3}){3})$/i.test(host)
}
