/**
 * Records which agent delivered which clock values of each Yjs client. The record is derived from the cells, so every
 * replica has the same one: an edit cell names its agent, and a compaction writes a table of the claims that it
 * replaces (yjs-cells.ts).
 *
 * A client id is *owned* by the agent that delivered its first content. Another agent may deliver content under that
 * id too, because stock clients resend whatever a node lacks, and a node cannot tell a resend from a forgery. Such
 * content is attributed to its sender, unless the owner has delivered it too.
 */
import { none } from '../../../base/collections/short-lists.ts'
import { intersect, subtract, union, type Range, type Ranges } from './clock-ranges.ts'

/** States that an agent delivered these clock values of a client. */
export interface Claim {
  readonly client: number
  readonly agent: string
  /** The hybrid time at which the agent delivered the lowest of the clock values. */
  readonly time: number
  /** Never empty. */
  readonly ranges: readonly Range[]
}

export interface AuthorSpan extends Range {
  readonly agent: string
}

export function claimsOf(content: Ranges, { agent, time }: Pick<Claim, 'agent' | 'time'>): Claim[] {
  return Array.from(content, ([client, ranges]) => ({ client, agent, time, ranges }))
}

/** Orders the claims on one client by precedence. The order does not depend on when a replica learned of them. */
function compareClaims(a: Claim, b: Claim): number {
  const clocks = (a.ranges[0] as Range).clock - (b.ranges[0] as Range).clock
  return clocks || a.time - b.time || (a.agent < b.agent ? -1 : 1)
}

export class Authorship {
  /** For each client, one claim per agent, in order of precedence. The first is the owner's. */
  readonly #claims = new Map<number, readonly Claim[]>()

  /**
   * Adds a claim. Returns true if another agent has delivered some of the same clock values. The two may have sent
   * different values, so the document must be rebuilt in an order that all replicas share.
   */
  add(claim: Claim): boolean {
    const { client, agent, ranges } = claim
    const before = this.#claims.get(client) ?? none
    const own = before.find((other) => other.agent === agent)
    const others = before.filter((other) => other !== own)
    const first = own !== undefined && compareClaims(own, claim) < 0 ? own : claim
    const joined = { ...first, ranges: own === undefined ? ranges : union([...own.ranges, ...ranges]) }
    this.#claims.set(client, [...others, joined].sort(compareClaims))
    return others.some((other) => intersect(ranges, other.ranges).length > 0)
  }

  clients(): Iterable<number> {
    return this.#claims.keys()
  }

  /** Undefined if the client is unknown, or if its content was compacted without a table of authors. */
  ownerOf(client: number): string | undefined {
    return this.#claims.get(client)?.[0]?.agent
  }

  /** Returns the parts of all claims that lie within `content`. */
  claims(content: Ranges): Claim[] {
    return [...content]
      .flatMap(([client, ranges]) =>
        (this.#claims.get(client) ?? none).map((claim) => ({ ...claim, ranges: intersect(claim.ranges, ranges) })),
      )
      .filter(({ ranges }) => ranges.length > 0)
  }

  /** Who wrote which clock values of a client, in ascending order and without overlaps. */
  spans(client: number): AuthorSpan[] {
    let taken: readonly Range[] = none
    let spans: AuthorSpan[] = []
    for (const { agent, ranges } of this.#claims.get(client) ?? none) {
      spans = spans.concat(subtract(ranges, taken).map((range) => ({ ...range, agent })))
      taken = union([...taken, ...ranges])
    }
    return spans.sort((a, b) => a.clock - b.clock)
  }
}
