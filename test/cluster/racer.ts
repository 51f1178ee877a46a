/**
 * A caller that stays with one host. At the same moments as the racers of the other hosts, it reads a record and writes it
 * on that version, over HTTP.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { History, Outcome, Result } from './history.ts'
import type { RequestOutcome } from './http.ts'
import type { TestMember } from './member.ts'

/** The racers move on to a new record at this interval, so that most races are on one without a conflict. */
const recordIntervalMs = 2_000
const writeTimeoutMs = 10_000
/** While a write waits, its racer checks with reads that the node itself does not stall: the pause, and their limit. */
const probeIntervalMs = 100
const promptMs = 40

const stampOf = (holder: unknown): string | null =>
  (holder as { readonly value?: { readonly stamp?: string } } | undefined)?.value?.stamp ?? null

export class Racer {
  /** The number of its writes that have ended. */
  writes = 0
  readonly #member: TestMember
  readonly #history: History
  readonly #intervalMs: number
  readonly #entries: string

  constructor(member: TestMember, history: History, intervalMs: number) {
    this.#member = member
    this.#history = history
    this.#intervalMs = intervalMs
    this.#entries = `/v1/spaces/${history.space}/entries`
  }

  async run(isStopped: () => boolean): Promise<void> {
    while (!isStopped()) await this.#race()
  }

  async #race(): Promise<void> {
    const member = this.#member
    const history = this.#history
    await this.#untilTick(this.#intervalMs / 2)
    const { run } = member
    const key = `race-${Math.floor(history.nowMs / recordIntervalMs)}`
    const read = await member.request('GET', `${this.#entries}/${key}`)
    await this.#untilTick(0)
    // A crash may take back the version that was read.
    if (read.kind !== 'response' || ![200, 404].includes(read.status) || member.run !== run) return
    const version = read.status === 200 ? String(read.body['version']) : ''
    const name = `racer-${member.index}`
    const [from, stamp] = [stampOf(read.body), `${name}.${this.writes}`]
    const id = history.invoke(name, member.index, run, { f: 'swap', via: 'basedOn', key, version, from, to: stamp })
    const answered = member.request('POST', `${this.#entries}/${key}/ops?basedOn=${encodeURIComponent(version)}`, {
      body: { type: 'record', op: 'set', fields: { stamp } },
      timeoutMs: writeTimeoutMs,
    })
    const { response, waitedMs } = await this.#measureWait(answered)
    const [outcome, result] = interpret(response)
    const code = codeOf(response)
    history.end(id, outcome, { result: { ...result, waitedMs }, ...(typeof code === 'string' && { reason: code }) })
    this.writes++
  }

  /**
   * Returns a lower bound for the time that a request took while its node worked: the pauses after which the node
   * answered a read promptly. A frozen node or a busy machine lowers it.
   */
  async #measureWait(
    answered: Promise<RequestOutcome>,
  ): Promise<{ readonly response: RequestOutcome; readonly waitedMs: number }> {
    let waitedMs = 0
    for (;;) {
      const response = await Promise.race([answered, sleep(probeIntervalMs)])
      if (response !== undefined) return { response, waitedMs }
      const sentMs = performance.now()
      const { kind } = await this.#member.request('GET', `${this.#entries}/race-probe`)
      if (kind === 'response' && performance.now() - sentMs < promptMs) waitedMs += probeIntervalMs
    }
  }

  #untilTick(offsetMs: number): Promise<void> {
    return sleep(this.#intervalMs - ((this.#history.nowMs + offsetMs) % this.#intervalMs))
  }
}

/** A node that is leaving rejects every write as `busy`. Unlike the other causes of that code, this one is its own. */
function codeOf(response: RequestOutcome): unknown {
  if (response.kind !== 'response') return undefined
  return JSON.stringify(response.body).includes('is leaving its fleet') ? 'leaving' : response.body['code']
}

function interpret(response: RequestOutcome): readonly [Outcome, Result] {
  if (response.kind !== 'response') return [response.kind === 'refused' ? 'fail' : 'info', {}]
  const { status, body } = response
  if (status === 200) return ['ok', { withoutTurn: body['withoutTurn'] as boolean | undefined }]
  return body['state'] === 'unchanged' ? ['fail', { found: stampOf(body['details']) }] : ['info', {}]
}
