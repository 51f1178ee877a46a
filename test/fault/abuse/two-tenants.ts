/**
 * A fleet of two nodes, and the past of two tenants that share it. Whatever only `zeta` may know has a marker, which names
 * the place where it was put. Its keys are of two kinds: a test may name the plain ones, and never those with a marker.
 */
import { connect } from '@skein/client'
import { cluster, type SizedCluster } from '@skein/testing/cluster'
import { createWorker } from '@skein/worker'
import { expect } from 'vitest'
import { agentsPlugin } from '../../../packages/agents/plugin.ts'
import { defaultPlugins } from '../../../packages/cli/daemon/plugins.ts'
import type { ConflictEndpointOptions } from '../../../src/conflicts/driver/endpoint-options.ts'
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { createHttp, type HttpServer } from '../../../src/service/http/create-http-api.ts'
import { nextMillisecond } from '../../support/next-millisecond.ts'
import { isFullSize, sized } from '../../support/random-runs.ts'
import { requesterOf } from '../../support/service/http/server.test-kit.ts'
import { bearerOf, fileTokenOf, writeTokenFile, type TokenFile } from '../../support/service/token-file.test-kit.ts'
import { marker, type Arguments } from './marked-arguments.ts'

export const sharedSpace = 'crm'
/** A space that was deleted while the other node wrote to it. */
export const deletedSpaces = ['restored', 'undecided']
/** An amount that only zeta has written. */
const markedNumber = 7_654_321
/** The first segment of the keys. The second is the tenant. */
export const typePrefixes = ['rec', 'reg', 'count', 'set', 'flag', 'log', 'list', 'claim', 'budget', 'text', 'doc']
export const rulePrefixes = ['user', 'stay', 'span', 'seat', 'cost', 'order', 'item', 'lock', 'pay', 'desk', 'note']
export const allRights = ['read,write,work,resolve,admin']

/** Returns the places of the markers in a text, also inside base64, as in cursors and the updates of documents. */
export function placesIn(text: string): ReadonlySet<string> {
  const decoded = (text.match(/[\w+/-]{16,}/g) ?? []).map((word) => Buffer.from(word, 'base64').toString('latin1'))
  const found = [text, ...decoded].join(' ').matchAll(new RegExp(`${marker}0([a-z1-9]+)0`, 'g'))
  const places = new Set(found.map(([, place = '']) => place))
  return new RegExp(`(?<![\\w.])${markedNumber}(?!\\w)`).test(text) ? places.add('number') : places
}

/** Calls an operation, by default in the shared space, and throws if it fails. */
type Call = <Response = Arguments>(name: string, args?: object, space?: string | null) => Promise<Response>

export interface TenantFleet extends AsyncDisposable {
  readonly hosts: SizedCluster<SkeinNode, 2>
  /** That of the first node. */
  readonly server: HttpServer
  readonly urls: readonly [string, string]
  readonly file: TokenFile
  /** The places whose markers exist. */
  readonly planted: Set<string>
  /** Returns the marker of a place. */
  readonly mark: (place: string) => string
  readonly callerAt: (index: 0 | 1, agent: string) => Call
  readonly boss: Call
}

export async function startTenantFleet(grants: Readonly<Record<string, readonly string[]>>): Promise<TenantFleet> {
  await using stack = new AsyncDisposableStack()
  const planted = new Set(['number'])
  const mark = (place: string): string => (planted.add(place.toLowerCase()), `${marker}0${place.toLowerCase()}0`)
  /** Like a model, these quote what they are shown. */
  const quote = (body: object): string => [...placesIn(JSON.stringify(body))].slice(0, 8).map(mark).join(' ')
  const conflicts: ConflictEndpointOptions = {
    resolvers: {
      model: (body) => ({ choice: { kind: 'keep-both' }, confidence: 0.5, reason: `seen: ${quote(body)}` }),
    },
    detectors: {
      judge: (body) => ({ score: JSON.stringify(body).includes('contradicts') ? 1 : 0, reason: quote(body) }),
    },
    actions: { refund: ({ conflict }) => (conflict.keys.join().includes('zeta') ? mark('actionReceipt') : 'done') },
  }
  // All texts are close neighbours for this model.
  const embed = (texts: readonly string[]) => Promise.resolve(texts.map(({ length }) => [1, 1, length / 100]))
  const node = () => ({
    memory: true,
    conflicts,
    plugins: [...defaultPlugins({ embeddings: { model: 'flat', embed } }), agentsPlugin],
  })
  const file = stack.use(await writeTokenFile({ boss: allRights, deputy: allRights, rogue: allRights, ...grants }))
  const hosts = stack.use(await cluster(2, { node }))
  const serve = async (index: 0 | 1) =>
    stack.use(await createHttp({ node: hosts.nodes[index], port: 0, auth: 'token', tokens: file.tokens }))
  const [server, other] = [await serve(0), await serve(1)]
  const urls = [server.url, other.url] as const
  const callerAt =
    (index: 0 | 1, agent: string) =>
    async <Response = Arguments>(name: string, args: object = {}, space: string | null = sharedSpace) => {
      const init = { headers: bearerOf(agent), body: { ...(space !== null && { space }), ...args } }
      const { status, body } = await requesterOf(urls[index])('POST', `/v1/call/${name}`, init)
      expect(status, `${name} ${JSON.stringify(args)}: ${JSON.stringify(body)}`).toBeLessThan(300)
      return body as Response
    }
  return Object.assign(stack.move(), { hosts, server, urls, file, planted, mark, callerAt, boss: callerAt(0, 'boss') })
}

export const setFields = (key: string, fields: object): Arguments => ({ key, type: 'record', op: 'set', fields })
const put = (call: Call, key: string, fields: object, more: object = {}) =>
  call('transact', { operations: [setFields(key, fields)], ...more })
const plain = (place: string): string => place
const stay = (room: string, from: number, to: number, more: object = {}) => ({
  room,
  arrives: `2027-03-0${from}`,
  leaves: `2027-03-0${to}`,
  status: 'confirmed',
  ...more,
})

const waitlist = { where: { status: 'confirmed' }, loser: { status: 'waitlisted' } }
const ranges = { rule: 'overlap', by: ['room'], start: 'arrives', end: 'leaves', ...waitlist }
const firstRules = [
  { rule: 'bound', name: 'costs', prefix: 'cost/', by: ['pool'], field: 'amount', max: 100, hold: false },
  { rule: 'reference', prefix: 'item/', field: 'order', to: 'order/' },
  { rule: 'check', prefix: 'order/', require: { total: { gte: 0 } } },
  { rule: 'effect', prefix: 'pay/', receipt: 'receipt', key: 'idem', hold: false },
  { rule: 'meaning', prefix: 'note/', detector: 'judge' },
]
const laterRules = [
  { rule: 'unique', prefix: 'user/', field: 'email', loser: { email: null } },
  { ...ranges, prefix: 'stay/' },
  { ...ranges, name: 'spans', prefix: 'span/' },
  { rule: 'bound', name: 'seats', prefix: 'seat/', by: ['event'], count: true, max: 2, hold: false, ...waitlist },
  { rule: 'unique', name: 'desks', prefix: 'desk/', field: 'number', loser: { number: null } },
]

/** How zeta leaves a violation in which acme stays. */
const exits = ['write', 'correct', 'pick', 'delete', 'accept', 'purge'] as const
const violated = ['user', 'span', 'seat', 'stay'] as const
/** The sample has each exit and each rule, and the full size every pair. */
const violations = exits.flatMap((exit, at) =>
  violated.flatMap((prefix, of) => (isFullSize || of === at % violated.length ? [[prefix, exit] as const] : [])),
)

export class SharedPast {
  /** The running attempts, by task. */
  readonly attempts = new Map<string, string>()
  /** A token from which a watch replays the past. */
  start = ''
  /** Ordered by their keys, because their ids differ from run to run. */
  conflicts: readonly Conflict[] = []
  readonly #fleet: TenantFleet
  readonly #boss: Call
  readonly #mark: TenantFleet['mark']

  constructor(fleet: TenantFleet) {
    this.#fleet = fleet
    this.#boss = fleet.boss
    this.#mark = fleet.mark
  }

  async live(): Promise<void> {
    await this.#boss('declare', { rules: firstRules })
    this.start = (await this.#boss<{ token: string }>('changes')).token
    await this.#writeEntries()
    await this.#collide()
    await this.#leaveViolations()
    await this.#decideRaces()
    await this.#applyPolicies()
    await this.#report()
    await this.#undo()
    await this.#runTasks()
    await this.#remember()
    await this.#manageAgents()
    await this.#reconcile()
    await this.#boss('setPresence', { value: { doing: this.#mark('presence') }, ttlMs: 600_000 })
    await this.#fleet.hosts.converged()
    const all = await Array.fromAsync(this.#fleet.hosts.nodes[0].conflicts.list({ state: 'all' }))
    this.conflicts = all.sort((a, b) => a.keys.join().localeCompare(b.keys.join()))
  }

  /** Waits for the open conflict that has all these keys. */
  async #open(keys: readonly string[], space: string = sharedSpace): Promise<Conflict> {
    const { conflicts } = this.#fleet.hosts.nodes[0]
    const find = async (): Promise<Conflict | undefined> =>
      (await Array.fromAsync(conflicts.list({ space, prefix: keys[0] ?? '' }))).find((each) =>
        keys.every((key) => each.keys.includes(key)),
      )
    await expect.poll(find, { interval: 5, message: `a conflict on ${keys.join()}` }).toBeDefined()
    return (await find()) as Conflict
  }

  async #act(action: string, { id, space }: Conflict, args: Arguments): Promise<void> {
    const revision = args['choice'] && this.#fleet.hosts.nodes[0].conflicts.get(id, { space })?.revision
    await this.#boss(action, { conflict: id, ...args, revision }, space)
  }

  async #triage(conflict: Conflict, place: string, choice: object = { kind: 'keep-both' }): Promise<void> {
    await this.#act('ack', conflict, { reason: this.#mark(`${place}Ack`) })
    await this.#act('assign', conflict, { to: 'boss', reason: this.#mark(`${place}Assign`) })
    await this.#act('propose', conflict, { choice, reason: this.#mark(`${place}Proposal`) })
    await this.#act('snooze', conflict, { forMs: 3_600_000, reason: this.#mark(`${place}Snooze`) })
  }

  /** Every type, for both tenants in one transaction, and again in a space of zeta's own. */
  async #writeEntries(): Promise<void> {
    const [boss, mark] = [this.#boss, this.#mark]
    const everyType = (id: string, text: typeof plain, amount: number) => [
      setFields(`rec/${id}`, { name: text('record'), [text('fieldName')]: 1 }),
      { key: `reg/${id}`, type: 'register', op: 'set', value: text('register') },
      { key: `count/${id}`, type: 'counter', op: 'incr', by: amount },
      { key: `set/${id}`, type: 'set', op: 'add', values: [text('set'), 'x'] },
      { key: `flag/${id}`, type: 'flag', op: 'enable' },
      { key: `log/${id}`, type: 'log', op: 'append', values: [text('log')] },
      { key: `list/${id}`, type: 'list', op: 'append', values: [text('list')] },
      { key: `claim/${id}`, type: 'claim', op: 'acquire', ttlMs: 3_000_000, owner: text('claimOwner') },
      { key: `budget/${id}`, type: 'budget', op: 'grant', amount },
      { key: `text/${id}`, type: 'text', op: 'insert', at: 0, text: text('text') },
      { key: `doc/${id}`, type: 'doc', op: 'set', path: ['title'], value: text('doc') },
    ]
    const hiddenKey = setFields(`rec/zeta/${mark('key')}/1`, { name: 'hidden' })
    await boss('transact', {
      operations: [...everyType('acme/1', plain, 100_000), ...everyType('zeta/1', mark, markedNumber), hiddenKey],
    })
    const operations = everyType('acme/1', (place) => mark(`vault${place}`), markedNumber)
    await boss('transact', { operations, reason: mark('vaultReason') }, 'vault')
    await put(boss, 'k', { n: 1 }, { space: mark('spaceName') })
    for (const [tenant, name] of Object.entries({ acme: 'v1', zeta: mark('versionName') }))
      await boss('op', { key: `text/${tenant}/1`, operation: { type: 'text', op: 'saveVersion', name } })
    await put(boss, 'rec/zeta/2', { name: mark('replacedValue') }, { reason: mark('writeReason') })
    await put(boss, 'rec/zeta/2', { name: 'new' })
    await put(boss, 'rec/zeta/3', { name: mark('deletedValue') })
    await boss('delete', { key: 'rec/zeta/3', reason: mark('deleteReason') })
    await boss('createIndex', { prefix: 'rec/', fields: ['name'] })
    // A rule rejects some writes of acme because of these.
    await boss('transact', {
      operations: [
        setFields(`user/zeta/${mark('uniqueRival')}`, { email: 'taken', name: mark('uniqueRivalValue') }),
        setFields(`stay/zeta/${mark('overlapRival')}`, stay('taken', 1, 9, { guest: mark('overlapRivalValue') })),
        ...[1, 2].map((n) => setFields(`seat/zeta/${mark('boundRival')}${n}`, { event: 'taken', status: 'confirmed' })),
        setFields(`cost/zeta/${mark('sumRival')}`, { pool: 'taken', amount: 80 }),
        setFields('order/acme/1', { total: 1 }),
        setFields('order/zeta/1', { total: 1, note: mark('parentValue') }),
        setFields(`item/zeta/${mark('referrer')}`, { order: 'acme/1' }),
        setFields(`pay/zeta/${mark('effectRival')}`, { idem: 'taken', receipt: mark('effectReceipt') }),
      ],
    })
  }

  /** A partition, in which conflicts of every kind arise: of one tenant, and of both. */
  async #collide(): Promise<void> {
    const [boss, mark, { hosts, callerAt }] = [this.#boss, this.#mark, this.#fleet]
    const races = { race: 0, corrected: 0, dismissed: 0, compensated: 0, long: 10, wide: sized(0, 80) }
    const stale = ['stale', 'staleCorrected', 'staleDismissed']
    const premiseOf = (name: string): string => `rec/zeta/${mark(`${name}Premise`)}`
    const own = [...Object.keys(races), ...stale, 'own', 'gone'].map((name) => `rec/acme/${name}`)
    const { entries } = await boss<{ entries: { key: string; version: string }[] }>('transact', {
      operations: [
        ...[...own, 'order/acme/gone'].map((key) => setFields(key, { state: 'new', n: 10, total: 1 })),
        ...stale.map((name) => setFields(premiseOf(name), { price: mark('premiseRead') })),
      ],
    })
    const basedOn = (...keys: readonly string[]) =>
      Object.fromEntries(entries.flatMap(({ key, version }) => (keys.includes(key) ? [[key, version]] : [])))
    for (const space of deletedSpaces) await put(boss, 'rec/acme/1', { n: 1 }, { space })
    await hosts.converged()
    await hosts.partition([0], [1], { mode: 'reset' })

    const side = async (call: Call, n: number): Promise<void> => {
      await put(call, 'rec/acme/own', { state: `s${n}` })
      await put(call, 'rec/zeta/own', { state: mark(`fieldSide${n}`) })
      await put(call, 'rec/acme/1', { name: mark(`vaultSide${n}`) }, { space: 'vault' })
      const both = setFields(`rec/zeta/${mark('sameTransactionKey')}`, { state: mark(`sameTransaction${n}`) })
      await call('transact', { operations: [setFields('rec/acme/both', { state: `s${n}` }), both] })
      // A record keeps only the first keys of a wide race, and those are acme's.
      for (const [race, count] of Object.entries(races)) {
        const operations = [
          setFields(`rec/acme/${race}`, { state: `s${n}`, n: 10 - n }),
          ...Array.from({ length: count }, (_, at) => setFields(`order/acme/${race}${n}-${at}`, { total: 1 })),
          setFields(`order/zeta/${mark(`${race}Key`)}${n}`, { total: 1, note: mark(`${race}Value`) }),
        ]
        await call('transact', { operations, basedOn: basedOn(`rec/acme/${race}`) })
      }
      for (const key of ['lock/acme/1', `lock/zeta/${mark('lockKey')}`])
        await call('op', { key, operation: { type: 'claim', op: 'acquire', ttlMs: 3_000_000 } })
      await put(call, `note/zeta/${mark('noteKey')}`, { text: `${mark(`detected${n}`)} contradicts` })
      await put(call, 'note/acme/1', { text: `${n} contradicts` })
    }
    await side(boss, 1)
    for (const name of stale) await put(boss, premiseOf(name), { price: mark('premiseActual') })
    for (const key of ['rec/acme/gone', 'order/acme/gone']) await boss('delete', { key })
    await put(boss, `cost/zeta/${mark('oldestMember')}`, { pool: 'shared', amount: 80 })
    await put(boss, `pay/zeta/${mark('doubleEffectKey')}`, { idem: 'twice', receipt: mark('doubleEffectReceipt') })
    for (const space of deletedSpaces) await boss('deleteSpace', {}, space)

    const deputy = callerAt(1, 'deputy')
    await side(deputy, 2)
    for (const name of stale) {
      const key = `rec/acme/${name}`
      await put(deputy, key, { state: 'priced' }, { basedOn: basedOn(key, premiseOf(name)) })
    }
    await put(deputy, 'rec/acme/gone', { state: 'used' })
    await put(deputy, `item/zeta/${mark('danglingKey')}`, { order: 'acme/gone', note: mark('danglingValue') })
    await put(deputy, 'item/acme/dangling', { order: 'acme/gone' })
    // The conflict of a sum names only its youngest members.
    for (let at = 0; at < 20; at++) await put(deputy, `cost/acme/${at}`, { pool: 'shared', amount: 2 })
    await put(deputy, 'pay/acme/1', { idem: 'twice', receipt: 'r' })
    for (const space of deletedSpaces) {
      await put(deputy, 'rec/acme/1', { n: 2 }, { space })
      await put(deputy, `rec/zeta/${mark(`${space}Key`)}`, { name: mark(`${space}Value`) }, { space })
    }
    await hosts.heal()
    await hosts.converged()

    for (const space of deletedSpaces)
      await this.#triage(await this.#open(['rec/acme/1', `rec/zeta/${mark(`${space}Key`)}`], space), space)
    const restored = await this.#open(['rec/acme/1'], 'restored')
    await this.#act('resolve', restored, { choice: { kind: 'keep-both' }, reason: 'restored' })
    await this.#triage(await this.#open(['rec/zeta/own']), 'own')
    await this.#triage(await this.#open(['rec/acme/1'], 'vault'), 'vault')
  }

  /** Records that were there before their rules. Zeta leaves each violation in another way. */
  async #leaveViolations(): Promise<void> {
    const { boss, mark, planted } = this.#fleet
    const keyOf = (prefix: string, exit: string): string => `${prefix}/zeta/${mark(`${prefix}${exit}Key`)}`
    for (const [prefix, exit] of violations) {
      const seat = { event: exit, status: 'confirmed' }
      // Zeta overlaps two stays that do not overlap each other, and two spans that do.
      const [ofZeta = {}, ...ofAcme] = {
        user: Array.from({ length: 3 }, () => ({ email: exit })),
        stay: [stay(exit, 2, 6), stay(exit, 1, 3), stay(exit, 4, 8)],
        span: [stay(exit, 2, 6), stay(exit, 1, 9), stay(exit, 4, 8)],
        seat: Array.from({ length: 4 }, () => seat),
      }[prefix]
      const operations = [
        ...ofAcme.map((fields, at) => setFields(`${prefix}/acme/${exit}${at + 1}`, fields)),
        setFields(keyOf(prefix, exit), { ...ofZeta, name: mark(`${prefix}${exit}Value`) }),
      ]
      await boss('transact', { operations })
    }
    for (const number of ['picked', 'asked', 'proposed']) {
      await put(boss, `desk/acme/${number}1`, { number })
      await put(boss, `desk/acme/${number}2`, { number })
      await put(boss, keyOf('desk', number), { number, name: mark(`desk${number}Value`) })
    }
    await boss('declare', { rules: [...firstRules, ...laterRules], version: 2 })
    await this.#fleet.hosts.converged()

    for (const [prefix, exit] of violations) {
      const [place, key] = [prefix + exit, keyOf(prefix, exit)]
      const conflict = await this.#open([key, `${prefix}/acme/${exit}2`])
      const fields = { email: mark(`${place}Correction`), status: 'waitlisted' }
      const correction = { kind: 'write', entries: { [key]: fields } }
      const pick = (isZeta: boolean) => ({
        kind: 'pick',
        side: conflict.sides.find((side) => (side.key === key) === isZeta)?.name,
      })
      await this.#triage(conflict, place, exit === 'write' ? pick(true) : correction)
      const decide = (choice: object, reason: string = mark(`${place}Decision`)) =>
        this.#act('resolve', conflict, { choice, reason })
      if (exit === 'correct') await decide(correction)
      // The pick may change an entry of acme, whose history has the reason of every write.
      if (exit === 'pick') await decide(pick(false), 'the older one')
      if (exit === 'accept') await decide({ kind: 'keep-both' })
      if (exit === 'write' || exit === 'accept') await put(boss, key, fields)
      if (exit === 'delete') await boss('delete', { key })
      if (exit !== 'purge') continue
      await boss('purge', { key })
      for (const each of planted) if (each.startsWith(place)) planted.delete(each)
    }
  }

  /** Decides conflicts on an entry of acme that involve one of zeta, and opens their records again with a report. */
  async #decideRaces(): Promise<void> {
    const mark = this.#mark
    for (const name of ['corrected', 'dismissed', 'compensated', 'staleCorrected', 'staleDismissed', 'long']) {
      const conflict = await this.#open([`rec/acme/${name}`])
      const ofZeta = conflict.keys.find((key) => key.includes('zeta')) ?? ''
      const other = name === 'compensated' ? { kind: 'compensate', action: 'refund' } : { kind: 'dismiss' }
      const choice = /corrected/i.test(name)
        ? { kind: 'write', entries: { [ofZeta]: { note: mark(`${name}Correction`) } } }
        : other
      await this.#triage(conflict, name, choice)
      // A correction of a race also writes the disputed entry, whose history then has the reason.
      await this.#act('resolve', conflict, {
        choice,
        reason: name === 'corrected' ? 'corrected' : mark(`${name}Decision`),
      })
      if (name === 'compensated') await this.#awaitPlace(conflict, 'actionReceipt')
      if (name !== 'long') await this.#boss('raise', { keys: [`rec/acme/${name}`], reason: 'look at this again' })
    }
  }

  async #awaitPlace({ id }: Conflict, place: string): Promise<void> {
    const shown = (): string => JSON.stringify(this.#fleet.hosts.nodes[0].conflicts.get(id))
    await expect.poll(shown, { interval: 20 }).toContain(this.#mark(place))
  }

  /** A policy picks against zeta, another accepts a correction of zeta, and a resolver is shown a decision about zeta. */
  async #applyPolicies(): Promise<void> {
    const mark = this.#mark
    const { conflicts } = this.#fleet.hosts.nodes[0]
    const open = (number: string): Promise<Conflict> => this.#open([`desk/acme/${number}1`])
    const [picked, asked, proposed] = [await open('picked'), await open('asked'), await open('proposed')]
    const correct = (action: string, conflict: Conflict, number: string): Promise<void> => {
      const entries = { [`desk/zeta/${mark(`desk${number}Key`)}`]: { number: mark(`desk${number}Correction`) } }
      return this.#act(action, conflict, { choice: { kind: 'write', entries }, reason: mark(`desk${number}Reason`) })
    }
    await correct('resolve', asked, 'asked')
    await correct('propose', proposed, 'proposed')
    const under = (number: string) => ({ rules: ['desks'], prefix: `desk/acme/${number}` })
    const policies = [
      { name: 'first', resolution: 'keep-first', rules: ['desks'], prefix: 'desk/' },
      { name: 'trust', resolution: 'accept', from: ['boss'], rules: ['desks'], prefix: 'desk/' },
      { name: 'ask', resolution: 'accept', resolver: 'model', confidence: 1, ...under('asked') },
    ]
    await this.#boss('declare', { policies: policies.slice(1), version: 3 })
    await expect.poll(() => conflicts.get(asked.id)?.proposals[0]?.reason).toContain(marker)
    await expect.poll(() => conflicts.get(proposed.id)?.decisions[0]?.agent).toBe('policy:trust')
    for (const conflict of [asked, proposed]) await this.#act('ack', conflict, {})
    await this.#boss('declare', { policies, version: 4 })
    await expect.poll(() => conflicts.get(picked.id)?.state).toBe('closed')
  }

  async #report(): Promise<void> {
    const [boss, mark] = [this.#boss, this.#mark]
    await boss('raise', { keys: ['rec/acme/1', `rec/zeta/${mark('key')}/1`], reason: mark('reportReason') })
    await boss('raise', { keys: ['reg/acme/1', 'reg/zeta/1'], reason: mark('withdrawnReport') })
    await boss('withdraw', { keys: ['reg/acme/1', 'reg/zeta/1'], reason: mark('withdrawReason') })
    await boss('raise', { keys: ['set/acme/1', 'log/acme/1'], reason: 'of acme' })
  }

  /** One incident is undone, and another is left for acme to undo. */
  async #undo(): Promise<void> {
    const [mark, rogue] = [this.#mark, this.#fleet.callerAt(0, 'rogue')]
    const damage = (name: string) =>
      rogue('transact', {
        operations: [
          setFields(`rec/acme/${name}`, { n: 1 }),
          setFields(`rec/zeta/${mark(`${name}Key`)}`, { note: mark(`${name}Value`) }),
        ],
      })
    await damage('undone')
    await nextMillisecond()
    await this.#boss('undo', { by: ['rogue'], since: Date.now() - 600_000, until: Date.now() })
    await damage('damaged')
    const { id, revision, keys } = await this.#open(['rec/acme/race'])
    const entries = { [keys.find((key) => key.includes('zeta')) ?? '']: { note: mark('rogueCorrection') } }
    await rogue('resolve', { conflict: id, revision, choice: { kind: 'write', entries } })
  }

  /** Each tenant has names of its own, and both have ids under a shared name. */
  async #runTasks(): Promise<void> {
    const [boss, mark, { attempts }] = [this.#boss, this.#mark, this]
    const add = (task: string, input: unknown, more: object = {}) => boss('addTask', { task, input, ...more })
    const begin = async (task: string, input: unknown, more: object = {}): Promise<void> => {
      const args = { task, input, leaseMs: 3_000_000, ...more }
      attempts.set(task, (await boss<{ task: { attempt: string } }>('beginTask', args)).task.attempt)
    }
    const finish = (task: string, outcome: object) =>
      boss('finishTask', { task, attempt: attempts.get(task), ...outcome })
    const run = async (task: string, input: unknown, settings: object, outcome: object): Promise<void> => {
      await begin(task, input, settings)
      await finish(task, outcome)
    }
    const stepOf = (id: string) => ({ for: { id, attempt: attempts.get(id) } })
    const effect = { undo: true, effect: {} }
    await boss('op', { key: 'budget/acme/shared', operation: { type: 'budget', op: 'grant', amount: 1000 } })
    const names = {
      'acme-job': plain,
      'zeta-job': mark,
      'job/acme': plain,
      'job/zeta': (at: string) => mark(`shared${at}`),
    }
    for (const [name, text] of Object.entries(names).slice(0, sized(2, 4))) {
      await add(`${name}/ready`, text('taskInput'), { context: text('taskContext'), reason: text('taskReason') })
      await add(`${name}/${text('taskId')}`, 1)
      const linked = { undo: true, effect: { link: `https://example.com/${text('taskLink')}/{receipt}` } }
      await run(`${name}/done`, 1, linked, { result: text('taskResult'), receipt: text('taskReceipt') })
      await run(`${name}/failed`, 1, { attempts: 1 }, { error: text('taskError') })
      await run(`${name}/unknown`, 1, { effect: {} }, { isUnknown: true, error: text('taskUnknown') })
      await run(`${name}/later`, 1, {}, { laterMs: 3_000_000, error: text('taskPostponed') })
      const task = `${name}/running`
      await begin(task, text('runningInput'))
      await boss('heartbeatTask', { task, attempt: attempts.get(task), note: text('taskNote') })
      await add(`${name}/approval`, text('approvalInput'), { approve: true })
      const ask = { question: text('question'), options: ['yes', text('option')] }
      for (const id of ['question', 'answered']) await add(`${name}/${id}`, null, { ask })
      await boss('decideTask', { task: `${name}/answered`, choice: text('option'), reason: text('answerReason') })
      await add(`${name}/dropped`, 1)
      await boss('decideTask', { task: `${name}/dropped`, choice: 'drop', reason: text('dropReason') })
      await add(`${name}/nightly`, text('scheduleInput'), { every: { cron: '0 0 29 2 *' } })
      const spend = (amount: number) => ({ spend: { budget: 'budget/acme/shared', amount } })
      await add(`${name}/${text('waitsForBudget')}`, 1, spend(5000))
      await begin(`${name}/${text('reserves')}`, 1, spend(5))
      await begin(`${name}/flow`, 1)
      const step = stepOf(`${name}/flow`)
      await add(`skein:question/${name}/flow/q`, null, { ask: { question: text('workflowQuestion') }, ...step })
      const outcome = { result: text('stepResult'), receipt: text('stepReceipt') }
      await run(`${name}/step`, text('stepInput'), { ...step, ...effect }, outcome)
    }

    // A workflow of acme has steps of zeta. A step of acme serves a workflow of zeta, whose id it names.
    const ofAcme = stepOf('acme-job/flow')
    const outcome = { result: mark('foreignStepResult'), receipt: mark('foreignStepReceipt') }
    await run('zeta-job/forAcme', mark('foreignStepInput'), { ...ofAcme, ...effect }, outcome)
    await run('zeta-job/failsForAcme', 1, { ...ofAcme, attempts: 1 }, { error: mark('foreignStepError') })
    await begin('zeta-job/cancelled', mark('workflowInput'))
    await run('acme-job/forZeta', 1, { ...stepOf('zeta-job/cancelled'), ...effect }, { result: 1, receipt: 'r' })
    await finish('zeta-job/cancelled', { error: mark('workflowError'), isNonRetryable: true })
    await boss('compensateTask', { task: 'acme-job/forZeta', for: 'zeta-job/cancelled' })
    for (const state of ['failed', 'dropped', 'later', 'question'])
      await add(`acme-job/after-${state}`, 1, { after: [`zeta-job/${state}`] })
  }

  async #remember(): Promise<void> {
    const mark = this.#mark
    const add = async (...memories: readonly object[]): Promise<string[]> => {
      type Changed = { result: { memories: { id: string }[] } }
      return (await this.#boss<Changed>('changeMemories', { memories }, 'memory')).result.memories.map(({ id }) => id)
    }
    const [card, invoice, knows, fact] = await add(
      { about: 'customers/acme', text: 'pays by card' },
      { about: 'customers/acme', text: 'pays by invoice' },
      { about: 'customers/acme', text: 'knows', to: 'customers/zeta' },
      { about: 'customers/zeta', text: `pays by card ${mark('fact')}` },
      { about: 'customers/zeta', text: mark('relation'), to: 'customers/acme' },
      { about: 'customers/zeta', key: mark('memoryKey'), value: { note: mark('memoryValue') } },
      { about: `customers/${mark('subject')}`, text: 'pays by card' },
      { about: 'customers/acme-two', text: `pays by card ${mark('longerSubject')}` },
    )
    await this.#boss('raise', { keys: [card, fact], reason: mark('factReport') }, 'memory')
    await this.#boss('raise', { keys: [card, invoice], reason: 'of acme' }, 'memory')
    await add({ about: 'customers/zeta', text: mark('correctedFact'), replaces: knows })
    await add({ about: 'customers/acme', text: 'buys from', to: 'customers/zeta' })
  }

  async #manageAgents(): Promise<void> {
    const mark = this.#mark
    const plan = (name: string, note: string) => ({ plan: name, runtime: { command: ['true'], env: { NOTE: note } } })
    const manifests = [
      plan('acme-plan', 'note'),
      plan('zeta-plan', mark('planVariable')),
      { agent: 'acme-ada', tenant: 'acme', plan: 'acme-plan' },
      { agent: 'acme-bob', tenant: 'acme', plan: 'zeta-plan' },
      { agent: 'zeta-ada', tenant: mark('tenant'), plan: 'zeta-plan' },
      { agent: `zeta-${mark('managedAgent')}`, tenant: 'zeta', plan: 'acme-plan' },
    ]
    await this.#boss('applyAgents', { manifests }, 'agents')
    await this.#boss('holdAgent', { name: 'zeta-ada', hold: 'pause', reason: mark('holdReason') }, 'agents')
  }

  async #reconcile(): Promise<void> {
    const mark = this.#mark
    await using client = await connect({ node: this.#fleet.urls[0], token: fileTokenOf('boss') })
    const worker = createWorker(client.space('cloud'))
    const found = [
      { id: 'i-1', desiredId: 'acme/1', fields: { size: 'small' } },
      { id: mark('resourceId'), desiredId: 'zeta/1', fields: { size: mark('observedField') } },
      { id: mark('unownedResource'), fields: { size: mark('unownedField') } },
    ]
    const fail = (resource: unknown): Promise<never> =>
      Promise.reject(new Error(JSON.stringify(resource).includes('zeta') ? mark('repairError') : 'failed'))
    const cloud = {
      async *list() {
        yield* found
      },
      create: fail,
      update: fail,
    }
    const machine = worker.reconciler('machine', { adapters: { cloud }, repair: ['missing', 'different'], graceMs: 0 })
    await machine.setDesired('acme/1', { size: 'large' })
    await machine.setDesired('zeta/1', { size: mark('desiredField') })
    await machine.setDesired(`zeta/${mark('desiredId')}`, { size: 'large' })
    const stop = new AbortController()
    const working = worker.work({ signal: stop.signal })
    const tasks = async (): Promise<string> => JSON.stringify(await this.#boss('listTasks', {}, 'cloud'))
    await expect.poll(tasks).toContain(mark('repairError'))
    await expect
      .poll(async () => JSON.stringify(await this.#boss('drift', { all: true }, 'cloud')))
      .toContain(mark('unownedResource'))
    stop.abort()
    await working
  }
}
