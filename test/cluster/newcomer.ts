/**
 * The caller of the guest node, which is new again each time that it loses its disk. It asks for entries that the fleet
 * has had all along, and makes writes that must outlive the guest.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { SkeinClient } from '../../packages/client/index.ts'
import type { Prng } from '../../src/base/prng.ts'
import type { Answer, History, Outcome, Work } from './history.ts'
import type { RequestOutcome } from './http.ts'
import type { TestMember } from './member.ts'
import { reasonOf, sets } from './workload.ts'

export const archive = 'archive'
/** About 800 kB, so that a first catch-up over a slow link takes long enough to be interrupted. */
const archiveEntries = 400
const entryWords = 300
/** How long a request waits at the node, for the first catch-up or for a peer. */
const waitMs = 300

export async function fillArchive(client: SkeinClient, random: Prng): Promise<void> {
  for (let number = 0; number < archiveEntries; number++) {
    // Random, so that compression leaves it as it is.
    const text = Array.from({ length: entryWords }, () => random.uint32().toString(36)).join('')
    client.space(archive).record(`entry-${number}`).set({ text })
  }
  await client.flush()
}

type Response = Extract<RequestOutcome, { kind: 'response' }>

export class Newcomer {
  readonly #guest: TestMember
  readonly #history: History
  readonly #random: Prng
  readonly #maxPauseMs: number
  #elements = 0

  constructor(guest: TestMember, history: History, random: Prng, maxPauseMs: number) {
    this.#maxPauseMs = maxPauseMs
    this.#guest = guest
    this.#history = history
    this.#random = random
  }

  async run(isStopped: () => boolean): Promise<void> {
    const steps = [() => this.#probe(), () => this.#read(), () => this.#create(), () => this.#add()]
    const repeat = async (step: () => Promise<void>): Promise<void> => {
      while (!isStopped()) {
        await step()
        await sleep(this.#random.below(this.#maxPauseMs))
      }
    }
    await Promise.all(steps.map(repeat))
  }

  async #probe(): Promise<void> {
    const { run } = this.#guest
    const ready = await this.#guest.request('GET', '/readyz')
    if (ready.kind !== 'response' || ready.status !== 200 || this.#guest.run !== run) return
    const work: Work = { f: 'ready', key: archive, entries: archiveEntries }
    await this.#do(work, ['GET', `/v1/spaces/${archive}`], ({ status, body }) =>
      status === 200 || status === 404 ? ['ok', { number: Number(body['entries'] ?? 0) }] : ['fail'],
    )
  }

  #read(): Promise<void> {
    const key = this.#archiveKey()
    const path = `/v1/spaces/${archive}/entries/${key}?timeout=${waitMs}`
    return this.#do({ f: 'read-archive', key }, ['GET', path], ({ status }) =>
      status === 200 || status === 404 ? ['ok', { exists: status === 200 }] : ['fail'],
    )
  }

  #create(): Promise<void> {
    const key = this.#archiveKey()
    const path = `/v1/spaces/${archive}/entries/${key}/ops?basedOn=&timeout=${waitMs}`
    const body = { type: 'record', op: 'set', fields: { text: 'new' } }
    return this.#do({ f: 'create', key }, ['POST', path, { body }], ({ status }) => [status < 300 ? 'ok' : 'fail'])
  }

  /** The write counts as acknowledged only if it has reached a peer, because the guest's disk will be lost. */
  #add(): Promise<void> {
    const [key, element] = [this.#random.pick(sets), `newcomer.${++this.#elements}`]
    const path = `/v1/spaces/${this.#history.space}/entries/${key}/ops?wait=peers:1&timeout=${waitMs}`
    const body = { type: 'set', op: 'add', values: [element] }
    return this.#do({ f: 'add', key, element }, ['POST', path, { body }], ({ body: { reached, state } }) => {
      if ((reached as { readonly met?: boolean } | undefined)?.met === true) return ['ok']
      return [state === 'unchanged' ? 'fail' : 'info']
    })
  }

  #archiveKey(): string {
    return `entry-${this.#random.below(archiveEntries)}`
  }

  async #do(
    work: Work,
    request: Parameters<TestMember['request']>,
    interpret: (response: Response) => readonly [Outcome, Answer['result']?],
  ): Promise<void> {
    const id = this.#history.invoke('newcomer', this.#guest.index, this.#guest.run, work)
    const response = await this.#guest.request(...request)
    const [outcome, result = {}] =
      response.kind === 'response' ? interpret(response) : ([response.kind === 'refused' ? 'fail' : 'info'] as const)
    this.#history.end(id, outcome, outcome === 'ok' ? { result } : { reason: reasonOf(response) })
  }
}
