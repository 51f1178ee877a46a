/**
 * Identifies the user at the other end of a loopback TCP connection. Linux lists every socket of the network namespace
 * with its owner in `/proc/net/tcp` and `/proc/net/tcp6`. Reading one of them takes about 2 ms, and longer on a host
 * with thousands of sockets.
 */
import { readFileSync } from 'node:fs'
import { isIPv4, SocketAddress, type Socket } from 'node:net'
import { endianness } from 'node:os'

/** The kernel may skip a row if other sockets close while a table is read, so a missing row is looked up again. */
const tablesToSearch = ['tcp', 'tcp6', 'tcp', 'tcp6']

/**
 * Returns false if the other end of a loopback connection belongs to neither this user nor root, or has already been
 * closed. Returns true on systems that do not reveal the owner.
 */
export function isPeerOwnUser(socket: Socket): boolean {
  const { localAddress = '', localPort = 0, remoteAddress = '', remotePort = 0 } = socket
  // The peer's row. The groups are its own address, the address that it is connected to, its owner and its inode.
  const ends = `(\\w+):${encodePort(remotePort)} (\\w+):${encodePort(localPort)}`
  const rowPattern = new RegExp(`: ${ends}(?: +\\S+){4} +(\\d+) +\\S+ +(\\d+)`, 'g')
  let hasRows = false
  for (const table of tablesToSearch) {
    const text = readTable(table)
    if (text === undefined) return false
    hasRows ||= text.includes(':')
    for (const [, from = '', to = '', uid, inode] of text.matchAll(rowPattern)) {
      if (decodeAddress(from) !== plain(remoteAddress) || decodeAddress(to) !== plain(localAddress)) continue
      // A socket that its process has closed has no inode, and is listed as root's.
      return inode !== '0' && (uid === '0' || Number(uid) === process.geteuid?.())
    }
  }
  return !hasRows
}

/** Returns an empty text if the system has no such table, and undefined if it cannot be read at the moment. */
function readTable(name: string): string | undefined {
  try {
    return readFileSync(`/proc/net/${name}`, 'latin1')
  } catch (error) {
    return ['ENOENT', 'EACCES'].includes((error as NodeJS.ErrnoException).code ?? '') ? '' : undefined
  }
}

function encodePort(port: number): string {
  return port.toString(16).toUpperCase().padStart(4, '0')
}

/** Decodes an address of a socket table: hexadecimal 32-bit words in the byte order of the host. */
function decodeAddress(hex: string): string {
  const bytes = Buffer.from(hex, 'hex')
  if (endianness() === 'LE') bytes.swap32()
  if (bytes.length === 4) return bytes.join('.')
  const address = bytes.toString('hex').replaceAll(/.{4}(?!$)/g, '$&:')
  return plain(new SocketAddress({ address, family: 'ipv6' }).address)
}

/** Converts an IPv4-mapped IPv6 address, which dual-stack sockets report, to plain IPv4. */
function plain(address: string): string {
  const mapped = address.replace('::ffff:', '')
  return isIPv4(mapped) ? mapped : address
}
