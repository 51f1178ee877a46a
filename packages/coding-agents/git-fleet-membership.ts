/**
 * Maintains this machine's membership in a repository's fleet through the git remote: admits joining machines,
 * discovers the other members, and tells local agents which of them are unreachable. It runs in the node's process, so
 * machines can join while no agent is running.
 */
import { hostname } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import type { SkeinNode } from '@skein/core'
import { remoteAgent } from './assignments.ts'
import { isBucket, type NodeId } from '@skein/core/plugin'
import { readFleetKey, saveFleetAccess } from '@skein/client/discovery'
import { remoteFleet, type MemberLocation, type RemoteFleet } from './git-rendezvous.ts'
import { someMachines } from './prompts.ts'

const pollIntervalMs = 10_000

/** Maximum number of unreachable hosts that are published, since a presence value is limited to 4 kB. */
const maxUnreachable = 20

/** How long a machine waits for a member to admit it. */
const joinTimeoutMs = 60_000

/**
 * How long the initial sync waits for a link to the git remote. If the network is up, the node reads the remote within
 * a few seconds of starting. Untuned.
 */
const linkTimeoutMs = 5_000
const syncTimeoutMs = 3_000
const linkPollMs = 100

export interface FleetRepository {
  readonly space: string
  /**
   * Whether this machine joined by invitation. Its git remote may then be a fork of the repository, and belong to a
   * different fleet.
   */
  readonly isInvited: boolean
}

export class FleetMember {
  readonly #node: SkeinNode
  readonly #dir: string
  readonly #clone: string
  #repository: FleetRepository
  readonly #remote: RemoteFleet
  readonly #announcedAddresses = new Set<string>()
  #hasSynced = false
  #admissions = 0

  /** `clone` is the directory in which the remote is configured. */
  constructor(node: SkeinNode, dir: string, clone: string, repository: FleetRepository) {
    this.#node = node
    this.#dir = dir
    this.#clone = clone
    this.#repository = repository
    this.#remote = remoteFleet(clone)
  }

  /** Polls the remote until the signal aborts. This may replace the fleet key stored beside the data directory. */
  async run(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const pause = sleep(pollIntervalMs, undefined, { signal }).catch(() => undefined)
      // The node may close meanwhile, and a failure here must not bring it down.
      await this.#poll(signal).catch(() => undefined)
      await pause
    }
  }

  async #poll(signal: AbortSignal): Promise<void> {
    const members = await this.#refreshMembers(signal).catch(() => undefined)
    // If the git remote could not be read, the membership is unknown, so report a placeholder instead of host names.
    const unreachable = (): readonly string[] =>
      members ? this.#unreachableOf(members).map(([, { host }]) => host) : [someMachines]
    // Wait for the initial sync, unless this machine founded the fleet and is still its only member. In that case there
    // is no peer to sync from.
    if (!this.#hasSynced && (members?.size !== 0 || this.#repository.isInvited))
      await this.#initialSync(unreachable, signal)
    this.#hasSynced = true
    if (signal.aborted) return
    const presence = this.#node.space(this.#repository.space).as({ agent: remoteAgent }).presence
    presence.set({ away: unreachable().slice(0, maxUnreachable) }, { ttlMs: joinTimeoutMs * 2 })
  }

  #unreachableOf(members: ReadonlyMap<string, MemberLocation>): readonly (readonly [string, MemberLocation])[] {
    const alive = new Set(this.#node.peers.list().flatMap(({ node, state }) => (state === 'alive' ? [node] : [])))
    return [...members].filter(([id]) => !alive.has(id))
  }

  /**
   * Waits for the initial sync. If some members are unreachable, it first waits for the link to the git remote, because
   * the remote holds a copy of their issues. It then waits for a sync with one peer. One is enough, because every peer
   * has all the data.
   */
  async #initialSync(unreachable: () => readonly string[], signal: AbortSignal): Promise<void> {
    const isLinked = (): boolean => this.#node.peers.list().some(({ address, linked }) => linked && isBucket(address))
    const untilMs = Date.now() + linkTimeoutMs
    while (Date.now() < untilMs && unreachable().length > 0 && !isLinked()) await sleep(linkPollMs)
    await this.#node.synced({ peers: 1, timeoutMs: syncTimeoutMs, signal }).catch(() => undefined)
  }

  /** Admits joining machines, and returns the addresses of the other members. */
  async #refreshMembers(signal: AbortSignal): Promise<ReadonlyMap<string, MemberLocation>> {
    const node = this.#node
    const { space, isInvited } = this.#repository
    const own = { host: hostname(), addresses: node.status().listening, space }
    const members = await this.#remote.maintain(
      () => readFleetKey(this.#dir) ?? '',
      node.id,
      isInvited ? undefined : own,
    )
    if (members === undefined) {
      const timeout = AbortSignal.any([signal, AbortSignal.timeout(joinTimeoutMs)])
      const fleet = await this.#remote.join(space, () => undefined, timeout)
      if (fleet.space === space) saveFleetAccess(this.#clone, this.#dir, fleet)
      // The clone's remote now points to a different repository, whose fleet must not receive this repository's data.
      // Mark this machine as invited, because an invited machine never writes to the remote.
      else this.#repository = { space, isInvited: true }
      return new Map()
    }
    if (this.#remote.admissionRounds > this.#admissions) {
      // This node has just admitted a machine, which has no issues yet. Sync the space to the git remote now, instead
      // of after the usual delay, because the remote may be the only thing that the new machine can reach.
      void node.verify({ spaces: [space], timeoutMs: joinTimeoutMs, signal }).catch(() => undefined)
      this.#admissions = this.#remote.admissionRounds
    }
    for (const [other, { addresses }] of this.#unreachableOf(members)) {
      for (const address of addresses.filter((candidate) => !this.#announcedAddresses.has(candidate))) {
        node.driver.feed({ kind: 'discovered', node: other as NodeId, address })
        this.#announcedAddresses.add(address)
      }
    }
    return members
  }
}
