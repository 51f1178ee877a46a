/**
 * A space whose rules were declared, and violated in a partition, on the previous version. A node rebuilds the indexes of
 * its rules when a version reads fields differently. Meanwhile it may accept a violation, which must then be a conflict.
 */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { TestCluster } from '../../cluster/cluster.ts'
import type { TestMember } from '../../cluster/member.ts'
import { eventually, hangTimeoutMs, requesterOf, type Body, type Requester } from './api.ts'

const space = 'ruled'
const entries = `/v1/spaces/${space}/entries`
const pauseMs = 50

const unique = { rule: 'unique', prefix: 'user-', field: 'email' }
const otherRules = [
  { rule: 'bound', prefix: 'seat-', field: 'taken', together: true, max: 4 },
  { rule: 'reference', prefix: 'order-', field: 'user', to: 'user-' },
  { rule: 'transition', prefix: 'order-', field: 'status', steps: { open: ['paid'] } },
]
/** New records that violate a rule, by the beginnings of their keys. */
const violations: Readonly<Record<string, Body>> = {
  'user-copy': { email: 'first@example.com' },
  'seat-more': { taken: 1 },
  'order-orphan': { user: 'nobody' },
}
const duplicate = 'unique of user-ada,user-bob'
const stayOpen = ['bound of seat-ada,seat-bob', 'reference of order-late,user-gone']

const setting = (fields: Body): Body => ({ type: 'record', op: 'set', fields })

export class RuledSpace {
  readonly problems: string[] = []
  /** What became of the violations that were tried. */
  readonly counts: { rejected: number; flagged: number } = { rejected: 0, flagged: 0 }
  readonly #cluster: TestCluster
  readonly #requesters: readonly [Requester, Requester, ...Requester[]]
  /** Those of the users whose writes were confirmed during the upgrade. */
  readonly #emails: string[] = []
  /** The ids of the partition's conflicts, by their rules and keys. */
  #conflicts: Body = {}

  constructor(cluster: TestCluster) {
    this.#cluster = cluster
    this.#requesters = cluster.members.map(requesterOf) as [Requester, Requester]
  }

  async begin(): Promise<void> {
    const [first, second] = this.#requesters
    await first('PUT', `/v1/spaces/${space}`, { version: 1, rules: [unique, ...otherRules] })
    await first('POST', `${entries}/user-first/ops`, setting({ email: 'first@example.com' }))
    await first('POST', `${entries}/user-gone/ops`, setting({ email: 'gone@example.com' }))
    await first('POST', `${entries}/order-paid/ops`, setting({ user: 'first', status: 'paid' }))
    await this.#converge()
    await this.#cluster.partition([0], { mode: 'reset' })
    for (const [request, agent] of [
      [first, 'ada'],
      [second, 'bob'],
    ] as const) {
      await request('POST', `${entries}/user-${agent}/ops`, setting({ email: 'twice@example.com' }), agent)
      await request('POST', `${entries}/seat-${agent}/ops`, setting({ taken: 3 }), agent)
    }
    await first('POST', `${entries}/order-late/ops`, setting({ user: 'gone' }), 'ada')
    await second('DELETE', `${entries}/user-gone`, undefined, 'bob')
    await this.#cluster.heal()
    await this.#cluster.awaitFullMesh()
    await this.#converge()
    await eventually(() => summarize(first), { open: [...stayOpen, duplicate].join('; ') })
    this.#conflicts = await readConflicts(first)
  }

  async #converge(): Promise<void> {
    assert.deepEqual(await this.#cluster.spaceConvergenceProblems(space, hangTimeoutMs), [])
  }

  /** Adds users through every node, and tries to violate each rule in between. */
  async work(isOver: () => boolean): Promise<void> {
    const run = async (member: TestMember): Promise<void> => {
      for (let number = 0; !isOver(); number++) {
        const email = `${member.index}-${number}@example.com`
        if ((await write(member, `user-${member.index}-${number}`, { email })) === 'written') this.#emails.push(email)
        for (const [key, fields] of Object.entries(violations))
          await this.#violate(member, `${key}-${member.index}`, fields)
        await this.#requireRejection(member, 'order-paid', { status: 'open' })
        await sleep(pauseMs)
      }
    }
    await Promise.all(this.#cluster.members.map(run))
  }

  async #violate(member: TestMember, key: string, fields: Body): Promise<void> {
    const outcome = await write(member, key, fields)
    if (outcome === 'rejected') this.counts.rejected++
    if (outcome !== 'written') return
    const request = requesterOf(member)
    await eventually(async () => ({ isListed: (await summarize(request)).open.includes(key) }), { isListed: true })
    this.counts.flagged++
    await eventually(() => request('DELETE', `${entries}/${key}`), {})
  }

  async #requireRejection(member: TestMember, key: string, fields: Body): Promise<void> {
    if ((await write(member, key, fields)) === 'written')
      this.problems.push(`node ${member.index} accepted ${JSON.stringify(fields)} in ${key}`)
  }

  /** Throws unless every node lists the conflicts as the previous version did. */
  async check(): Promise<void> {
    for (const request of this.#requesters) await eventually(() => readConflicts(request), this.#conflicts)
  }

  /** Call this after `work`. Checks the rebuilt indexes, and repairs the duplicate with a pick. */
  async finish(): Promise<void> {
    await this.#converge()
    await this.check()
    const { members } = this.#cluster
    for (const [at, email] of this.#emails.entries())
      await this.#requireRejection(members[at % members.length] as TestMember, `user-again-${at}`, { email })

    const [first, second] = this.#requesters
    const merging = { ...unique, where: { status: { ne: 'merged' } }, loser: { status: 'merged' } }
    await first('PUT', `/v1/spaces/${space}`, { version: 2, rules: [merging, ...otherRules] })
    await this.#converge()
    const { [duplicate]: conflict } = await eventually(() => readConflicts(second), { [duplicate]: {} })
    const path = `/v1/conflicts/${String((conflict as Body)['id'])}`
    const { revision } = await second('GET', `${path}?space=${space}`)
    await second('POST', `${path}/resolve?space=${space}`, { revision, choice: { kind: 'pick', side: 'ada' } })
    for (const request of this.#requesters) {
      await eventually(() => request('GET', `${entries}/user-bob`), { value: { status: 'merged' } })
      await eventually(() => summarize(request), { open: stayOpen.join('; ') })
    }
  }
}

/** A node that is stopping or starting may neither write nor judge. */
async function write(member: TestMember, key: string, fields: Body): Promise<'written' | 'rejected' | 'unavailable'> {
  const request = { body: setting(fields), timeoutMs: hangTimeoutMs }
  const response = await member.request('POST', `${entries}/${key}/ops`, request)
  if (response.kind !== 'response') return 'unavailable'
  if (response.status === 200) return 'written'
  return ['constraint_violation', 'entry_held'].includes(String(response.body['code'])) ? 'rejected' : 'unavailable'
}

/** Returns the open conflicts by their rules and keys. */
async function readConflicts(request: Requester): Promise<Body> {
  const { conflicts } = await request('GET', `/v1/conflicts?space=${space}`)
  return Object.fromEntries(
    (conflicts as readonly Body[]).map(({ rule, keys, id }) => [`${String(rule)} of ${String(keys)}`, { id }]),
  )
}

async function summarize(request: Requester): Promise<{ readonly open: string }> {
  const names = Object.keys(await readConflicts(request))
  return { open: names.sort().join('; ') }
}
