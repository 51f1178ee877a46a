/**
 * Lets machines join a repository's fleet, and find each other, by exchanging files through the git remote. Anyone who
 * may push may join: a joining machine writes a public key, and a member responds with the fleet key, encrypted for
 * that public key. Members also publish their addresses at the remote, and then connect directly.
 */
import { createPublicKey, diffieHellman, generateKeyPairSync, randomUUID, type KeyObject } from 'node:crypto'
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { asFields, asList, asString, tryParseJson } from '@skein/core/common'
import type { FleetAccess } from '@skein/client/discovery'
import { fleetKeyName, newFleetKey, parseFleetKey, Seal } from '@skein/core/keys'
import { claimPace, joinPace, RemoteFiles } from '@skein/core/object-store'

/**
 * The file that identifies the fleet key without revealing it (see `fleetKeyName`). The first machine to write this
 * file founds the fleet.
 */
const fleetFile = 'fleet'
/** The file that holds the repository's space name, for members that know the remote under another URL. */
const spaceNameFile = 'name'
const requestPrefix = 'ask+'
const responsePrefix = 'let+'
const locationPrefix = 'at+'
const pollIntervalMs = 2_000
/**
 * Maximum length of a published host name. Longer names are truncated, so that the names of all unreachable hosts fit
 * into one presence value.
 */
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
  admissionRounds = 0
  readonly #remote: Remote

  constructor(remote: Remote) {
    this.#remote = remote
  }

  /**
   * Joins the fleet, or founds a fleet with `space` if there is none. `isNew` is true if this call founded the fleet.
   * Calls `onWaiting` if it must wait for a member to respond.
   */
  async join(
    space: string,
    onWaiting: () => void,
    signal: AbortSignal,
  ): Promise<FleetAccess & { readonly isNew: boolean }> {
    const newKey = newFleetKey()
    const name = nameOf(newKey)
    await this.#remote.refresh()
    const foundingFiles = new Map([[fleetFile, name], spaceFile({ key: newKey, space })])
    await this.#remote.write((files) => (files.has(fleetFile) ? new Map() : foundingFiles), joinPace)
    if (this.#remote.files.get(fleetFile)?.equals(name) === true) return { key: newKey, space, isNew: true }
    const { publicKey, privateKey } = generateKeyPairSync('x25519')
    const id = randomUUID()
    await this.#remote.write(() => new Map([[requestPrefix + id, publicBytes(publicKey)]]), joinPace)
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
      throw new Error("the response at the git remote does not contain this fleet's key")
    }
  }

  /**
   * Rotates the fleet key and returns the new one. All other members must rejoin, which only those with push access can
   * do.
   */
  async rotateKey(space: string): Promise<string> {
    const key = newFleetKey()
    await this.#remote.refresh()
    await this.#remote.write((files) => {
      const deletions = [...files.keys()].map((name) => [name, undefined] as const)
      return new Map<string, Buffer | undefined>([...deletions, [fleetFile, nameOf(key)], spaceFile({ key, space })])
    }, joinPace)
    return key
  }

  /**
   * Admits joining machines and publishes this node's addresses. Returns the locations of the other members, or
   * undefined if the fleet key has changed and this member must rejoin. `key` returns the fleet key. It is a function
   * because the push may be delayed, and must use the key that is current then.
   *
   * If `own`, this node's location, is undefined, nothing is written. An invited machine passes undefined, because its
   * remote may be a fork with a different fleet.
   */
  async maintain(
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
      if (isAwaited) this.admissionRounds++
      const pace = isAwaited ? joinPace : claimPace
      // Do not await the write, because pushes to the remote are paced and this one may be delayed.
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
    // A founder that is still the only member does not publish its location. The git remote tolerates only a low rate
    // of pushes, and skipping this push lets a joining machine push its request without delay.
    const isAlone = ![...files.keys()].some((file) => file !== locationFile && /^(?:ask|at)\+/.test(file))
    if (isAlone) return updates
    const location = JSON.stringify({ host, addresses: expandWildcardAddresses(addresses) })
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
      // Skip a file that cannot be decrypted. It belongs to another fleet, or to a member that still uses the old fleet
      // key.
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
export function expandWildcardAddresses(addresses: readonly string[]): readonly string[] {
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
