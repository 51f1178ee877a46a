/**
 * Runs unmodified public programs with a scripted model: on their stock backend and on Skein, and then from two hosts.
 * See "Public programs" in docs/internals/testing.md.
 */
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { cluster, type SizedCluster } from '../../../../packages/testing/cluster/index.ts'
import type { SkeinClient } from '../../../../packages/client/index.ts'
import type { Part, Result } from '../suite.ts'
import { programs, type Intent, type Program } from './catalog.ts'
import { Host } from './host.ts'
import { Model } from './model.ts'

type Fleet = SizedCluster<SkeinClient, 2>
type Figures = Result['figures']

/** The program on each node of the fleet. */
interface Deployment {
  readonly program: Program
  readonly fleet: Fleet
  readonly hosts: readonly [Host, Host]
}

/** The bodies of the requests that the model received in one turn. */
type Requests = readonly string[]

/** The one-way delay between the nodes. A turn on the other host begins well before a write arrives there. */
const linkDelayMs = 100
/** By turn, the sizes of the tool outputs of a program that stores them. */
const outputSizes: Readonly<Record<number, number>> = { 2: 300_000, 3: 5_000_000 }

const model = new Model()
let started: Promise<readonly [Fleet, modelUrl: string]> | undefined

const answersIn = (text: string): readonly string[] => [...new Set(text.match(/answer-\d+-\d+/g))]
const factsIn = (text: string): readonly string[] => [...new Set(text.match(/fact-\d+/g))]
const without = (all: readonly string[], some: readonly string[]): readonly string[] =>
  all.filter((item) => !some.includes(item))

/** A user who talks to the program, and remembers what it has acknowledged. */
class User {
  /** The answers that the user was given in the conversation. */
  answers: readonly string[] = []
  /** The facts that the program has stored, except one that the user has replaced. */
  facts: readonly string[] = []
  /** All that the model was sent and the user was told. */
  readonly transcript: string[] = []
  readonly space: string | undefined
  readonly #deployment: Deployment
  readonly #conversation = randomUUID()
  #turns = 0

  constructor(deployment: Deployment, backend: 'stock' | 'skein') {
    this.#deployment = deployment
    this.space = backend === 'skein' ? `program-${randomUUID()}` : undefined
  }

  /** Takes the next turn of the conversation. */
  say(host: 0 | 1, action: Intent['action']): Promise<Requests> {
    return this.#turn(host, action, this.#conversation, this.#turns === 0)
  }

  /** Asks for the facts in a new conversation, whose history cannot contain them. */
  recall(host: 0 | 1): Promise<Requests> {
    return this.#turn(host, 'recall', randomUUID(), true)
  }

  async #turn(host: 0 | 1, action: Intent['action'], conversation: string, isFirst: boolean): Promise<Requests> {
    const { program, hosts } = this.#deployment
    const number = ++this.#turns
    const intent = { action, fact: `fact-${number}`, original: 'fact-1', outputSize: outputSizes[number] }
    const requests = model.begin(number, (prompt) => program.calls?.(intent, prompt) ?? [])
    const told = await hosts[host].turn({ space: this.space, conversation, isFirst, prompt: `question-${number}` })
    if (!told.includes(`answer-${number}-`)) throw new Error(`turn ${number} has no answer: ${told.slice(0, 1000)}`)
    if (program.keeps.includes('turns') && conversation === this.#conversation) {
      this.answers = [...this.answers, ...without(answersIn(told), this.answers)]
    }
    if (program.keeps.includes('facts') && action !== 'recall') this.facts = [...this.facts, intent.fact]
    if (action === 'rewrite') this.facts = without(this.facts, [intent.original])
    this.transcript.push(...requests, told)
    return requests
  }
}

/** With only the backend swapped, the model must be sent the same, and the user must be told the same. */
async function compareWithStock(deployment: Deployment): Promise<Figures> {
  const { keeps, normalize: normalizeOwn = (text) => text } = deployment.program
  const actions = keeps.includes('facts')
    ? (['create', 'add', 'add', 'add', 'rewrite'] as const)
    : (['create'] as const)
  const converse = async (backend: 'stock' | 'skein', host: 0 | 1): Promise<readonly string[]> => {
    const user = new User(deployment, backend)
    for (const action of actions) await user.say(host, action)
    const missing = await findMissing(deployment.program, user, host)
    // Two backends that both forget would be equal.
    if (backend === 'stock' && missing.length > 0) throw new Error(`the stock backend lacks ${missing.join(', ')}`)
    return user.transcript.map(normalize).map(normalizeOwn)
  }
  // Using both hosts also loads the program on both, so that the turns of the next scenario follow without a pause.
  const stock = await converse('stock', 1)
  const skein = await converse('skein', 0)
  const compared = Math.max(stock.length, skein.length)
  const differences = Array.from({ length: compared }, (_, at) => describeDifference(stock[at], skein[at]))
  const found = differences.filter((difference) => difference !== undefined)
  for (const difference of found.slice(0, 2)) report(difference)
  return { compared, different: found.length }
}

/** Turns go to alternating hosts without a pause. Each must see all turns that were acknowledged before it. */
async function alternateHosts(deployment: Deployment): Promise<Figures> {
  const { program, fleet } = deployment
  const user = new User(deployment, 'skein')
  await fleet.delay(linkDelayMs)
  await user.say(0, 'create')
  // Without a conversation, nothing promises that the other host has the file that it is about to edit.
  if (!program.keeps.includes('turns')) await fleet.converged()
  let stale = 0
  for (const host of [1, 0, 1] as const) {
    const earlier = user.answers
    const [firstRequest = ''] = await user.say(host, 'add')
    const unseen = without(earlier, answersIn(firstRequest))
    if (unseen.length > 0) report(`a turn on host ${host} did not see ${unseen.join(', ')}`)
    if (unseen.length > 0) stale++
  }
  return { 'stale turns': stale, ...(await audit(deployment, user)) }
}

/** Both hosts continue the conversation, add facts and rewrite one item while they cannot reach each other. */
async function partitionHosts(deployment: Deployment): Promise<Figures> {
  const { program, fleet } = deployment
  const user = new User(deployment, 'skein')
  await user.say(0, 'create')
  await fleet.converged()
  await fleet.partition([0], [1])
  for (const host of [0, 1] as const) await user.say(host, 'add')
  if (program.keeps.includes('facts')) for (const host of [0, 1] as const) await user.say(host, 'rewrite')
  await fleet.heal()
  return audit(deployment, user)
}

/**
 * The promise: on each host, whatever was acknowledged reaches the model when the user asks again, or an open conflict
 * shows it.
 */
async function audit(deployment: Deployment, user: User): Promise<Figures> {
  const { fleet } = deployment
  await fleet.delay(0)
  const acknowledged = user.answers.length + user.facts.length
  const inConflict = new Set<string>()
  const lost = new Set<string>()
  for (const host of [0, 1] as const) {
    await fleet.converged()
    const missing = await findMissing(deployment.program, user, host)
    const shown = await shownInConflicts(fleet.nodes[host], user.space ?? '')
    for (const item of missing) {
      if (shown.includes(item)) inConflict.add(item)
      else lost.add(item)
    }
  }
  if (lost.size > 0) report(`lost without a conflict: ${[...lost].join(', ')}`)
  return { acknowledged, 'in a conflict': inConflict.size, lost: lost.size }
}

/** Asks again, and returns the acknowledged answers and facts that the model was not sent. */
async function findMissing({ keeps }: Program, user: User, host: 0 | 1): Promise<readonly string[]> {
  const { answers, facts } = user
  const [history = ''] = keeps.includes('turns') ? await user.say(host, 'recall') : []
  const recalled = keeps.includes('facts') ? await user.recall(host) : []
  return [...without(answers, answersIn(history)), ...without(facts, factsIn(recalled.join()))]
}

async function shownInConflicts({ conflicts }: SkeinClient, space: string): Promise<readonly string[]> {
  const shown: string[] = []
  for await (const { id } of conflicts.list({ space })) {
    const text = JSON.stringify(await conflicts.get(id, { space }))
    // The messages of a conversation repeat the facts, but do not tell that the store has lost one.
    shown.push(...(answersIn(text).length > 0 ? answersIn(text) : factsIn(text)))
  }
  return shown
}

/** Removes what differs between two runs on one backend: ids, times, and the host's folder and device. */
function normalize(text: string): string {
  return text
    .replaceAll(/[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}/g, 'UUID')
    .replaceAll(/\d{4}-\d\d-\d\dT[\d:.]+/g, 'TIME')
    .replaceAll(/host-\d|device_id\W+[\da-f]{64}/g, 'HOST')
}

function describeDifference(stock = '', skein = ''): string | undefined {
  if (stock === skein) return undefined
  let at = 0
  while (stock[at] === skein[at]) at++
  const excerpt = (text: string): string => text.slice(Math.max(0, at - 100), at + 200)
  return `stock: ${excerpt(stock)}\nSkein: ${excerpt(skein)}`
}

function report(problem: string): void {
  process.stderr.write(`${problem}\n`)
}

async function deploy(program: Program): Promise<Deployment> {
  const installation = await program.install()
  // The cluster ends with this process.
  const [fleet, modelUrl] = await (started ??= Promise.all([cluster(2, { processes: true }), model.listen()]))
  const cwd = join(fleet.dir, program.name, 'project')
  const startHost = (index: number): Host => {
    const home = join(fleet.dir, program.name, `host-${index}`)
    return new Host({
      ...installation,
      driver: program.driver,
      cwd,
      home,
      modelUrl,
      nodeUrl: fleet.url(index),
      token: fleet.token(index),
    })
  }
  return { program, fleet, hosts: [startHost(0), startHost(1)] }
}

/** The parts of one program share its hosts, because importing a framework takes longer than all turns. */
function partsOf(program: Program): readonly Part[] {
  const scenarios = Object.entries({
    'same as stock': compareWithStock,
    'two hosts': alternateHosts,
    'a partition': partitionHosts,
  })
  let deployed: Promise<Deployment> | undefined
  return scenarios.map(([part, scenario], index) => ({
    of: program.name,
    part,
    async run() {
      const deployment = await (deployed ??= deploy(program))
      try {
        return { version: program.version, figures: await scenario(deployment), min: {} }
      } finally {
        await deployment.fleet.heal()
        await deployment.fleet.delay(0)
        if (index === scenarios.length - 1) await Promise.all(deployment.hosts.map((host) => host.close()))
      }
    },
  }))
}

export const parts: readonly Part[] = programs.flatMap(partsOf)
