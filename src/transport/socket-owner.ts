/**
 * Identifies the user at the other end of a loopback TCP connection. Linux lists every socket of the network namespace
 * with its owner in `/proc/net/tcp` and `/proc/net/tcp6`. Reading one of them takes about 2 ms, plus 2 ms for every 1,000
 * sockets, so all connections that wait share one search, and searches get a bounded share of the process's time.
 *
 * The reads are synchronous, because the kernel returns one page per call. Asynchronously, a busy node would need
 * hundreds of turns of its event loop for one table.
 */
import { readFileSync } from 'node:fs'
import { isIPv4, SocketAddress, type Socket } from 'node:net'
import { endianness } from 'node:os'

/**
 * `trusted` is this user or root, and any peer on a system that does not reveal the owner. `unknown` means that the
 * connection has been closed, or that the table cannot be read at the moment.
 */
type SocketOwner = 'trusted' | 'other-user' | 'unknown'

interface Lookup {
  readonly socket: Socket
  readonly done: (owner: SocketOwner) => void
}

/** The kernel may skip a row if other sockets close while a table is read, so a missing row is looked up again. */
const tablesToSearch = ['tcp', 'tcp6', 'tcp', 'tcp6']
/** The groups are the socket's own address and port, those that it is connected to, its owner and its inode. */
const rowPattern = /: (\w+):(\w+) (\w+):(\w+)(?: +\S+){4} +(\d+) +\S+ +(\d+)/g
/** The pause after a search, as a multiple of its processor time. Searches then take a tenth of a core. */
const pauseFactor = 9
/** Well below `limits.handshakeMs`, so that links still open on a host with a huge table. */
const maxPauseMs = 1_000

export class SocketOwners {
  /** The lookups for the next search. Undefined unless the pause after a search is in progress. */
  #waiting: Lookup[] | undefined

  /**
   * Calls `done` with the owner of the other end, at once or after the current pause. Tables are never cached: an older
   * row could belong to an earlier connection between the same ports.
   */
  lookUp(socket: Socket, done: (owner: SocketOwner) => void): void {
    if (this.#waiting === undefined) this.#answer([{ socket, done }])
    else this.#waiting.push({ socket, done })
  }

  #answer(lookups: readonly Lookup[]): void {
    const before = process.cpuUsage()
    const owners = this.#search(lookups.map(({ socket }) => socket).filter(({ destroyed }) => !destroyed))
    const { user, system } = process.cpuUsage(before)
    const waiting: Lookup[] = []
    this.#waiting = waiting
    const endPause = (): void => {
      this.#waiting = undefined
      if (waiting.length > 0) this.#answer(waiting)
    }
    setTimeout(endPause, Math.min((pauseFactor * (user + system)) / 1000, maxPauseMs)).unref()
    for (const { socket, done } of lookups) done(owners.get(socket) ?? 'unknown')
  }

  #search(sockets: readonly Socket[]): Map<Socket, SocketOwner> {
    const owners = new Map<Socket, SocketOwner>()
    // The peer's row has this end's remote port first.
    const byPorts = Map.groupBy(sockets, ({ remotePort = 0, localPort = 0 }) =>
      [remotePort, localPort].map(encodePort).join(' '),
    )
    let hasRows = false
    for (const table of tablesToSearch) {
      if (owners.size === sockets.length) return owners
      const text = readTable(table)
      if (text === undefined) return owners
      hasRows ||= text.includes(':')
      for (const [, from = '', fromPort, to = '', toPort, uid, inode] of text.matchAll(rowPattern)) {
        for (const socket of byPorts.get(`${fromPort} ${toPort}`) ?? []) {
          const { localAddress = '', remoteAddress = '' } = socket
          if (decodeAddress(from) !== plain(remoteAddress) || decodeAddress(to) !== plain(localAddress)) continue
          if (!owners.has(socket)) owners.set(socket, ownerOf(Number(uid), Number(inode)))
        }
      }
    }
    return hasRows ? owners : new Map(sockets.map((socket) => [socket, 'trusted']))
  }
}

function ownerOf(uid: number, inode: number): SocketOwner {
  // A socket that its process has closed has no inode, and is listed as root's.
  if (inode === 0) return 'unknown'
  return uid === 0 || uid === process.geteuid?.() ? 'trusted' : 'other-user'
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
