/**
 * After healing, the member lists agree. The simulation itself waits until every running node is listed. This checker
 * also waits until no other node is, every leaf has a link to its host, and all nodes know which host that is.
 */
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import type { Host } from '../../../packages/testing/sim/node-driver.ts'

export function memberLists({ hosts, options }: CheckerContext): Checker {
  const survivors = hosts.filter(({ index }) => options.lost.every(({ node }) => node !== index))
  return { pendingWork: () => findWrongMember(survivors) }
}

/** Describes an active entry in a member list that does not match the nodes that are running. */
export function findWrongMember(running: readonly Host[]): string | undefined {
  const byId = new Map(running.map((host) => [host.node, host]))
  for (const { index, isLeaf, current } of running) {
    const { membership, links } = current?.machine ?? {}
    if (isLeaf && (membership?.host === undefined || links?.peer(membership.host) === undefined))
      return `leaf ${index} has no link to its host`
    for (const { node, state, host } of membership?.active() ?? []) {
      const other = byId.get(node)
      if (other === undefined) return `node ${index} considers ${node} ${state}, which has ended`
      if (state !== 'alive') return `node ${index} suspects node ${other.index}`
      if (host !== other.current?.machine.membership?.host)
        return `node ${index} lists the wrong host for node ${other.index}`
    }
  }
  return undefined
}
