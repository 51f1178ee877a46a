/**
 * Finds the process that opened a connection on loopback, from the tables of Linux. Links are encrypted, so their bytes
 * do not tell, and all nodes share one address.
 */
import { readdirSync, readFileSync, readlinkSync } from 'node:fs'

/** The one of these processes that owns the socket bound to `port` and connected to `peerPort`. */
export function processOf(port: number, peerPort: number, pids: readonly number[]): number | undefined {
  const inode = inodeOf(port, peerPort)
  if (inode === undefined) return undefined
  const wanted = `socket:[${inode}]`
  return pids.find((pid) => descriptorsOf(pid).includes(wanted))
}

function inodeOf(port: number, peerPort: number): string | undefined {
  for (const line of readFileSync('/proc/net/tcp', 'utf8').split('\n').slice(1)) {
    const [, local = '', remote = '', , , , , , , inode] = line.trim().split(/\s+/)
    if (portOf(local) === port && portOf(remote) === peerPort) return inode
  }
  return undefined
}

function portOf(address: string): number {
  return Number.parseInt(address.slice(address.indexOf(':') + 1), 16)
}

/** The targets of the file descriptors of a process, or none if it has ended. */
function descriptorsOf(pid: number): string[] {
  try {
    return readdirSync(`/proc/${pid}/fd`).map((descriptor) => {
      try {
        return readlinkSync(`/proc/${pid}/fd/${descriptor}`)
      } catch {
        return ''
      }
    })
  } catch {
    return []
  }
}
