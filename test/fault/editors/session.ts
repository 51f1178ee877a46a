/** One document in a space of its own, with its writers and their history. */
import { setTimeout as sleep } from 'node:timers/promises'
import * as Y from 'yjs'
import { prng, type Prng } from '../../../src/base/prng.ts'
import type { TestCluster } from '../../cluster/cluster.ts'
import { explain, markersIn, type Event, type FinalState } from './checker.ts'
import { bodyOf, plainText, template } from './edits.ts'
import { key, storedText, Writer, type Role, type Stage } from './writers.ts'

export const nodes: readonly number[] = [0, 1, 2]

/** Only ends a hang. */
const timeoutMs = 45_000

export class Session implements Stage {
  readonly fleet: TestCluster
  readonly space: string
  readonly signToken: Stage['signToken']
  readonly random: Prng
  readonly history: Event[] = []
  readonly #writers: Writer[] = []
  readonly #startMs = performance.now()

  constructor({ fleet, space, signToken }: Omit<Stage, 'record'>, seed: number) {
    this.fleet = fleet
    this.space = space
    this.signToken = signToken
    this.random = prng(seed)
  }

  /** The writers that are alive. */
  get writers(): Writer[] {
    return this.#writers.filter(({ isAlive }) => isAlive)
  }

  record(event: Omit<Event, 'atMs'>): void {
    this.history.push({ ...event, atMs: Math.round(performance.now() - this.#startMs) })
  }

  note(action: string): void {
    this.record({ actor: 'fleet', action })
  }

  /** Creates the document, and lets the writers join. */
  async start(roles: readonly Role[]): Promise<void> {
    await this.fleet.awaitFullMesh()
    await this.create(0, 'w')
    await this.join(roles)
  }

  /** Writes the template, whose words begin with `prefix`. */
  async create(node: number, prefix: string): Promise<void> {
    const doc = template(prefix)
    const inserted = plainText(bodyOf(doc))
    await this.fleet.member(node).handle.space(this.space).text(key).update(Y.encodeStateAsUpdate(doc))
    this.record({ actor: 'template', action: 'is saved', inserted, acknowledged: markersIn(inserted) })
  }

  async delete(node: number): Promise<void> {
    const deleted = markersIn(await storedText(this, node))
    await this.fleet.member(node).handle.space(this.space).delete(key)
    this.record({ actor: `an agent at node ${node}`, action: 'deletes the document', deleted })
  }

  /** Spreads new writers over the nodes. */
  async join(roles: readonly Role[]): Promise<void> {
    await this.fleet.converged({ timeoutMs })
    for (const [index, role] of roles.entries()) await this.#join(role, index % nodes.length)
    await this.#untilEqual()
  }

  /** Ends these writers once their edits are saved, as if they closed their windows. */
  async leave(writers: readonly Writer[]): Promise<void> {
    const isSaving = ({ isSaved, role }: Writer): boolean => !isSaved && role.client !== 'yjs'
    await until(async () => (writers.some(isSaving) ? 'a writer is never told that its edits are saved' : undefined))
    for (const writer of writers) writer.die()
  }

  /** Lets all writers edit while `faults` runs. `revising` is the share of edits that are not typing. */
  async edit(faults: () => Promise<unknown>, revising = 0.2): Promise<void> {
    const done = new AbortController()
    const working = this.writers.map((writer) => writer.work(revising, done.signal))
    await Promise.all([...working, faults().finally(() => done.abort())])
  }

  /** Ends all faults, and waits until the nodes, the surviving clients and a new client of each node are equal. */
  async settle(): Promise<void> {
    const { fleet } = this
    this.note('heals')
    await fleet.heal()
    await fleet.delay(0)
    await Promise.all(nodes.filter((node) => !fleet.member(node).isRunning).map((node) => fleet.restart(node)))
    for (const writer of this.writers) if (writer.node === undefined) await writer.connect(this.random.pick(nodes))
    // Compare before new clients join, because their sync could repair what the nodes must repair by themselves.
    await this.#untilEqual()
    for (const node of nodes) await this.#join({ name: `reader-${node}`, kind: 'person', client: 'hocuspocus' }, node)
    await this.#untilEqual()
    // y-websocket has no notion of saving, so its users take a synced document for a saved one.
    for (const writer of this.writers) writer.acknowledge()
    await fleet.converged({ timeoutMs })
  }

  async read(): Promise<FinalState & { readonly conflicts: number }> {
    const ids = new Set<string>()
    const passages: string[] = []
    for (const { conflicts } of this.fleet.nodes) {
      const versions: string[] = []
      for await (const { id } of conflicts.list({ space: this.space })) {
        ids.add(id)
        const conflict = await conflicts.get(id)
        for (const { sides } of conflict?.passages ?? []) versions.push(...sides.map(({ text }) => text))
        // The edits of a deleted document have no passage.
        const edits = conflict?.kind === 'delete' ? conflict.sides.flatMap(({ values }) => values) : []
        versions.push(...edits.map(({ value }) => JSON.stringify(value)))
      }
      passages.push(versions.join('\n'))
    }
    return { text: await storedText(this, 0), passages, conflicts: ids.size }
  }

  close(): void {
    for (const writer of this.writers) writer.die()
  }

  async #join(role: Role, node: number): Promise<void> {
    const writer = new Writer(this, role, prng(this.random.uint32()))
    this.#writers.push(writer)
    await writer.connect(node)
  }

  #untilEqual(): Promise<void> {
    return until(async () => {
      const stored = await Promise.all(nodes.map((node) => storedText(this, node)))
      const [expected = ''] = stored
      const other = stored.findIndex((text) => text !== expected)
      if (other >= 0) return this.#describeDifference(`node ${other}`, stored[other] ?? '', expected)
      const clients = this.writers.filter(({ role }) => role.client !== 'replace')
      const [first] = clients as [Writer]
      for (const { role, node, doc, isSaved } of clients) {
        const name = `${role.name} at node ${node}`
        const text = plainText(bodyOf(doc))
        if (markersIn(text).join() !== markersIn(expected).join()) return this.#describeDifference(name, text, expected)
        if (!isSameDoc(doc, first.doc)) return `${name} and ${first.role.name} have the same words, but different edits`
        if (!isSaved && role.client !== 'yjs') return `${name} is never told that its edits are saved`
      }
      return undefined
    })
  }

  #describeDifference(name: string, text: string, expected: string): string {
    const [own, others] = [markersIn(text), markersIn(expected)]
    const marker = [...own, ...others].find((each) => own.includes(each) !== others.includes(each))
    if (marker === undefined) return `${name} has ${JSON.stringify(text)}, but node 0 ${JSON.stringify(expected)}`
    const verb = own.includes(marker) ? 'has' : 'lacks'
    return [`${name} ${verb} ${marker}, unlike node 0`, ...explain(this.history, marker)].join('\n')
  }
}

function isSameDoc(a: Y.Doc, b: Y.Doc): boolean {
  return bodyOf(a).toJSON() === bodyOf(b).toJSON() && Y.equalSnapshots(Y.snapshot(a), Y.snapshot(b))
}

/** Polls until `findProblem` returns undefined. Throws the last problem after the timeout. */
export async function until(findProblem: () => Promise<string | undefined>): Promise<void> {
  const deadlineMs = performance.now() + timeoutMs
  for (let problem = await findProblem(); problem !== undefined; problem = await findProblem()) {
    if (performance.now() > deadlineMs) throw new Error(problem)
    await sleep(100)
  }
}
