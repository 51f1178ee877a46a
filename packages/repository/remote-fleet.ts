/**
 * Uses the git remote as the rendezvous point of a repository's fleet. Anyone who may push may join: a joining machine
 * writes a public key, and a member responds with the fleet key, encrypted for that key. Members find each other's
 * addresses there, and then connect directly.
 */
import { createPublicKey, diffieHellman, generateKeyPairSync, randomUUID, type KeyObject } from 'node:crypto'
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { asFields, tryParseJson, asList, asString } from '../../src/base/value.ts'
import type { FleetAccess } from '../cli/fleet-dir.ts'
import { fleetKeyName, newFleetKey, parseFleetKey } from '../../src/node/security/fleet-key.ts'
import { Seal } from '../../src/transport/bucket/seal.ts'
import { claimPace, newcomerPace } from '../../src/transport/storage/push-turns.ts'
import { RemoteFiles } from '../../src/transport/storage/remote-files.ts'

/** The file that holds the name of the fleet key. The first member to write it founds the fleet. */
const fleetFile = 'fleet'
/** The file that holds the repository's space name, for members that know the remote under another URL. */
const spaceNameFile = 'name'
const requestPrefix = 'ask+'
const responsePrefix = 'let+'
const locationPrefix = 'at+'
const pollIntervalMs = 2_000
/** Host names are truncated so that those of all unreachable hosts fit into one presence value. */
const maxHostLength = 80

const sharedSeal = (mine: KeyObject, theirs: Buffer): Seal => {
  const publicKey = createPublicKey({ key: theirs, format: 'der', type: 'spki' })
  return new Seal([diffieHellman({ privateKey: mine, publicKey })])
}
const nameOf = (key: string): Buffer => Buffer.from(fleetKeyName(parseFleetKey(key)))
const publicBytes = (key: KeyObject): Buffer => key.export({ format: 'der', type: 'spki' })
/** The length of an X25519 key as SPKI. */
const publicLength = 44

/** Where a member can be reached directly. */
export interface MemberLocation {
  readonly host: string
  readonly addresses: readonly string[]
}

type Remote = Pick<RemoteFiles, 'files' | 'refresh' | 'write'>

export class RemoteFleet {
  /** How many times this member has found join requests to respond to. */
  newcomers = 0
  readonly #remote: Remote

  constructor(remote: Remote) {
    this.#remote = remote
  }

  /**
   * Joins the fleet, or founds it with `space` if there is none; `isNew` reports which. Calls `onWaiting` if it must
   * wait for a member to respond.
   */
  async enter(
    space: string,
    onWaiting: () => void,
    signal: AbortSignal,
  ): Promise<FleetAccess & { readonly isNew: boolean }> {
    const newKey = newFleetKey()
    const name = nameOf(newKey)
    await this.#remote.refresh()
    const foundingFiles = new Map([[fleetFile, name], spaceFile({ key: newKey, space })])
    await this.#remote.write((files) => (files.has(fleetFile) ? new Map() : foundingFiles), newcomerPace)
    if (this.#remote.files.get(fleetFile)?.equals(name) === true) return { key: newKey, space, isNew: true }
    const { publicKey, privateKey } = generateKeyPairSync('x25519')
    const id = randomUUID()
    await this.#remote.write(() => new Map([[requestPrefix + id, publicBytes(publicKey)]]), newcomerPace)
    onWaiting()
    for (;;) {
      await sleep(pollIntervalMs, undefined, { signal })
      await this.#remote.refresh()
      const response = this.#remote.files.get(responsePrefix + id)
      if (response === undefined) continue
      const seal = sharedSeal(privateKey, response.subarray(0, publicLength))
      const opened = seal.open(responsePrefix + id, response.subarray(publicLength))
      const key = Buffer.from(opened).toString()
      const isKey = typeof opened !== 'string' && this.#remote.files.get(fleetFile)?.equals(nameOf(key))
      if (isKey) return { key, space: this.spaceOf(key) ?? space, isNew: false }
      throw new Error('the answer at the remote is not the key of this fleet')
    }
  }

  /**
   * Rotates the fleet key and returns the new one. All other members must rejoin, which only those with push access can
   * do.
   */
  async renew(space: string): Promise<string> {
    const key = newFleetKey()
    await this.#remote.refresh()
    await this.#remote.write((files) => {
      const deletions = [...files.keys()].map((name) => [name, undefined] as const)
      return new Map<string, Buffer | undefined>([...deletions, [fleetFile, nameOf(key)], spaceFile({ key, space })])
    }, newcomerPace)
    return key
  }

  /**
   * Admits joining machines and publishes this node's addresses. Returns the locations of the other members, or
   * undefined if the fleet key has changed and this member must rejoin. `key` is called again when this member's turn
   * to push comes.
   *
   * Without `own` it only reads, because the remote of an invited machine may be a fork with a different fleet.
   */
  async tend(
    key: () => string,
    node: string,
    own: (MemberLocation & Pick<FleetAccess, 'space'>) | undefined,
  ): Promise<ReadonlyMap<string, MemberLocation> | undefined> {
    await this.#remote.refresh()
    if (own !== undefined) {
      const decide = (files: Remote['files']): Map<string, Buffer> | undefined =>
        this.#pendingWrites(files, key(), locationPrefix + node, own)
      const updates = decide(this.#remote.files)
      if (updates === undefined) return undefined
      const isAwaited = [...updates.keys()].some((name) => name.startsWith(responsePrefix))
      if (isAwaited) this.newcomers++
      const pace = isAwaited ? newcomerPace : claimPace
      // Do not wait for this member's turn to push.
      void this.#remote.write((files) => decide(files) ?? new Map(), pace).catch(() => undefined)
    }
    const locations = this.#locations(key())
    locations.delete(node)
    return locations
  }

  /**
   * Returns the files to write: responses to join requests, and this node's location if it has changed. Returns
   * undefined if the fleet has another key.
   */
  #pendingWrites(
    files: Remote['files'],
    key: string,
    locationFile: string,
    { host, addresses, space }: MemberLocation & Pick<FleetAccess, 'space'>,
  ): Map<string, Buffer> | undefined {
    const updates = new Map<string, Buffer>()
    const name = nameOf(key)
    if (!name.equals(files.get(fleetFile) ?? name)) return undefined
    if (!files.has(fleetFile)) updates.set(fleetFile, name)
    for (const [request, theirs] of files) {
      const response = request.replace(requestPrefix, responsePrefix)
      if (!request.startsWith(requestPrefix) || files.has(response) || theirs.length !== publicLength) continue
      const { publicKey, privateKey } = generateKeyPairSync('x25519')
      const sealed = sharedSeal(privateKey, theirs).seal(response, Buffer.from(key))
      updates.set(response, Buffer.concat([publicBytes(publicKey), sealed]))
    }
    if (!files.has(spaceNameFile)) updates.set(...spaceFile({ key, space }))
    // The remote accepts few pushes, so a lone founder saves them for the machines that are about to join.
    const isAlone = ![...files.keys()].some((file) => file !== locationFile && /^(?:ask|at)\+/.test(file))
    if (isAlone) return updates
    const location = JSON.stringify({ host, addresses: atEachAddress(addresses) })
    const seal = new Seal([parseFleetKey(key)])
    if (this.#decryptFile(key, locationFile) !== location)
      updates.set(locationFile, Buffer.from(seal.seal(locationFile, Buffer.from(location))))
    return updates
  }

  /** Returns the space that all members use, or undefined in a fleet founded by an earlier version. */
  spaceOf(key: string): string | undefined {
    return this.#decryptFile(key, spaceNameFile)
  }

  /** Returns the location of each member. */
  #locations(key: string): Map<string, MemberLocation> {
    const locations = new Map<string, MemberLocation>()
    for (const name of this.#remote.files.keys()) {
      if (!name.startsWith(locationPrefix)) continue
      const opened = this.#decryptFile(key, name)
      // The file belongs to another fleet, or to a member that has not learned of a new key.
      if (opened === undefined) continue
      const { host, addresses } = asFields(tryParseJson(opened))
      const hostName = (asString(host) ?? '').slice(0, maxHostLength)
      locations.set(name.slice(locationPrefix.length), { host: hostName, addresses: asList(addresses).map(String) })
    }
    return locations
  }

  #decryptFile(key: string, name: string): string | undefined {
    const sealed = this.#remote.files.get(name)
    const opened = sealed && new Seal([parseFleetKey(key)]).open(name, sealed)
    return opened === undefined || typeof opened === 'string' ? undefined : Buffer.from(opened).toString()
  }
}

function spaceFile({ key, space }: FleetAccess): [string, Buffer] {
  return [spaceNameFile, Buffer.from(new Seal([parseFleetKey(key)]).seal(spaceNameFile, Buffer.from(space)))]
}

/** Expands each wildcard address to all external IPv4 addresses of this host, such as those of the LAN and a VPN. */
export function atEachAddress(addresses: readonly string[]): readonly string[] {
  const hosts = Object.values(networkInterfaces())
    .flatMap((all) => all ?? [])
    .filter(({ internal, family }) => !internal && family === 'IPv4')
  return addresses.flatMap((listenAddress) =>
    listenAddress.includes('//0.0.0.0:')
      ? hosts.map(({ address }) => listenAddress.replace('0.0.0.0', address))
      : [listenAddress],
  )
}

/** Returns the fleet's rendezvous point at the repository's `origin` remote. */
export function remoteFleet(path: string): RemoteFleet {
  return new RemoteFleet(new RemoteFiles(path, 'origin'))
}
