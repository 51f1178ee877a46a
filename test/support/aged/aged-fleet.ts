/**
 * Gives a fleet a past, and then takes it through incidents. An agent on each host and several sidecars write throughout.
 * The verdict rests on what callers and operators see: answers, reads and the health report.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { getHealthReport, type Health } from '../../../packages/health/health-report.ts'
import { divergentSpaces } from '../../../packages/testing/cluster/convergence.ts'
import type { LinkRule } from '../../../packages/testing/cluster/network.ts'
import { SkeinError } from '../../../src/base/errors.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { trustedCaller } from '../../../src/service/auth/authorize.ts'
import { Sessions } from '../../../src/service/dedup/sessions.ts'
import { Service } from '../../../src/service/service.ts'
import type { Rule } from '../../simulation/rules.ts'
import { sidecarEnd, type Deployment, type JobNode, type JobSettings } from './deployment-interface.ts'
import { Ledger } from './ledger.ts'
import { minuteMs, type Era, type Incident, type Maintenance, type PlannedJob } from './plan.ts'

export interface AgedFleetSettings {
  /** The pause of each agent and sidecar between two writes, and of the checks between two attempts. */
  readonly intervalMs: number
  /** Shortens the planned faults, but none that health has yet to report. */
  readonly maxFaultMs: number
  readonly log: (line: string) => void
  readonly count: (what: string) => void
  readonly violate: (rule: Rule, message: string) => void
}

interface Sidecar extends JobNode {
  readonly name: string
  readonly health: () => Promise<Health>
  readonly stopWriting: () => Promise<void>
}

interface Fault {
  /** The nodes whose health must report the fault, if it lasts. */
  readonly witnesses: readonly (() => Promise<Health>)[]
  /** A host that new jobs can use meanwhile. */
  readonly spared: number | undefined
  end(): Promise<void> | void
}

/** How long a healed fleet may lack a write, and how long health may be wrong. */
const toleranceMs = 3 * minuteMs
/** Less than the time for which hosts keep a killed job as a member. */
const reachTimeoutMs = 20_000
const concurrentJobs = 2
/** Problems that a short retention or a busy test machine causes. They do not count as the report of a fault. */
const incidentalProblems: ReadonlySet<string> = new Set(['maintenance', 'history', 'lag', 'disk'])

/** Agents and sidecars write to `work`. Jobs write to `cache`, which is often deleted, and some to `results`. */
const spaces = { work: 'aged-work', results: 'aged-results', cache: 'aged-cache' } as const

export class AgedFleet {
  readonly ledger: Ledger = new Ledger()
  /** The longest time that the hosts took to agree with the ledger. */
  slowestAuditMs: number = 0
  readonly #deployment: Deployment
  readonly #settings: AgedFleetSettings
  /** What stops the agent of each host that is in service. */
  readonly #agents = new Map<number, () => Promise<void>>()
  readonly #sidecars = new Set<Sidecar>()
  /** Of deleted spaces. */
  readonly #unusedNames: string[] = []
  /** Since when all hosts have been up and linked. The faults of jobs do not affect it. */
  #calmSinceMs = Infinity
  #jobs = 0
  #dials = 0

  /** All hosts must be running. */
  constructor(deployment: Deployment, settings: AgedFleetSettings) {
    this.#deployment = deployment
    this.#settings = settings
  }

  async age(eras: readonly Era[]): Promise<void> {
    const deployment = this.#deployment
    for (const host of deployment.hosts) this.#startAgent(host)
    await this.#settle()
    await this.#startSidecar({ host: 0, spaces: ['aged-*'] })
    for (const [number, { host, maintenance, maintained, jobs, deleter }] of eras.entries()) {
      await this.#maintain([maintained], maintenance)
      const own = `aged-run-${number}`
      await this.#runJobs(host, jobs, [spaces.results, own])
      await this.#settle()
      // New hosts and jobs need a snapshot from then on.
      if (number === 0) {
        await deployment.pruneLog(spaces.results)
        this.#note('logs pruned', spaces.results)
      }
      await this.#deleteSpace(host, spaces.cache, deleter)
      await this.#deleteSpace(host, own, deleter === 'host' ? 'job' : 'host')
      this.#unusedNames.push(own)
      await this.#settle()
    }
    const ingress = (): number => this.#dials++ % deployment.hosts.length
    await this.#startSidecar({ host: 0, spaces: [spaces.work], ingress })
    // A wait that the hidden sidecar blocks must time out while the hosts are still healthy.
    await sleep(reachTimeoutMs + 2 * this.#settings.intervalMs)
  }

  async undergo(incident: Incident): Promise<void> {
    const { host, maintenance, forMs, jobs, deletesSpace } = incident
    const sidecar = await this.#startSidecar({ host, spaces: [spaces.work] })
    await this.#maintain(this.#hostsBut(host), maintenance)
    this.#note(`fault: ${incident.fault}`, `host ${host}, planned for ${forMs} ms`)
    const fault = await this.#inject(incident)
    const elapsed = sleep(Math.min(forMs, this.#settings.maxFaultMs))
    const witnesses = forMs > toleranceMs ? fault.witnesses : []
    await this.#requireReports(incident, witnesses, toleranceMs)
    await elapsed
    await this.#requireReports(incident, witnesses, 0)
    // These jobs come last, when a host is most likely to give them what an absent sidecar still uses.
    if (fault.spared !== undefined) {
      if (deletesSpace && this.ledger.hasContent(spaces.cache))
        await this.#deleteSpace(fault.spared, spaces.cache, 'host')
      await this.#runJobs(fault.spared, jobs, [spaces.results])
    }
    await fault.end()
    this.#settings.log('the fault is over')
    await this.#settle()
    await this.#endSidecar(sidecar)
    await this.#reuseOldName(host)
  }

  /** A new job writes to a space that was deleted long ago. So does the oldest sidecar, which saw that deletion. */
  async #reuseOldName(host: number): Promise<void> {
    const space = this.#unusedNames.shift()
    const [oldest] = this.#sidecars
    if (space === undefined || oldest === undefined) return
    this.#note('old names used again', space)
    await this.#runJobs(host, [{ keepsResults: true, holdsAll: false, awaitsReached: false, isKilled: false }], [space])
    await this.ledger.write(oldest.node, oldest.name, space).catch(this.#failureOf('lasting jobs', oldest.name))
    await this.#settle()
  }

  /** Leaves the hosts to the caller, which may inject faults of its own. The sidecars go on writing. */
  async stopAgents(): Promise<void> {
    await Promise.all(this.#deployment.hosts.map((host) => this.#stopAgent(host)))
    await this.#audit()
  }

  /** Ends the sidecars, and compares the hosts for the last time. Call it after `stopAgents`. */
  async finish(): Promise<void> {
    await this.#audit()
    for (const sidecar of this.#sidecars) await this.#endSidecar(sidecar)
    await this.#audit()
    const deployment = this.#deployment
    const replicas = deployment.hosts.map((index) => ({ index, handle: deployment.handle(index), spaces: undefined }))
    for (const { name } of await this.#remaining(() => divergentSpaces(replicas)))
      this.#settings.violate('converges', `the hosts differ in ${name}`)
  }

  /** Ends the callers of a run that was not finished. */
  async close(): Promise<void> {
    await Promise.all(this.#deployment.hosts.map((host) => this.#stopAgent(host)))
    for (const sidecar of this.#sidecars) {
      await sidecar.stopWriting()
      await kill(sidecar)
    }
  }

  // --- callers --------------------------------------------------------------------------------------------------

  #startAgent(host: number): void {
    const name = `agent-${host}`
    const { violate, count } = this.#settings
    const write = async (): Promise<void> => {
      const startMs = performance.now()
      const isCalm = (): boolean => this.#calmSinceMs <= startMs
      const { reached } = await this.ledger.write(this.#deployment.handle(host), name, spaces.work)
      void reached({ timeoutMs: reachTimeoutMs }).then(
        () => count('check: a write of a host reached all'),
        (error: unknown) => isCalm() && violate('hosts alone', `${name}: ${describeError(error)}`),
      )
    }
    this.#agents.set(host, this.#repeat(write, 'alive', name))
  }

  async #stopAgent(host: number): Promise<void> {
    this.#calmSinceMs = Infinity
    await this.#agents.get(host)?.()
    this.#agents.delete(host)
  }

  async #startSidecar(settings: Omit<JobSettings, 'name' | 'isSidecar'>): Promise<Sidecar> {
    const name = `sidecar-${this.#jobs++}`
    const job = await this.#deployment.openJob({ ...settings, name, isSidecar: true })
    this.#note('sidecars', `${name} joins ${settings.ingress ? 'an ingress' : `host ${settings.host}`}`)
    const sidecar = {
      ...job,
      name,
      health: await serveHealth(job.node),
      stopWriting: this.#repeat(() => this.ledger.write(job.node, name, spaces.work), 'lasting jobs', name),
    }
    this.#sidecars.add(sidecar)
    return sidecar
  }

  async #endSidecar(sidecar: Sidecar): Promise<void> {
    this.#sidecars.delete(sidecar)
    await sidecar.stopWriting()
    await sidecar.node.close().catch(this.#failureOf('lasting jobs', sidecar.name))
  }

  /** Repeats a write until the returned function is called. A write that fails violates `rule`, and is the last. */
  #repeat(write: () => Promise<unknown>, rule: Rule, writer: string): () => Promise<void> {
    const stop = new AbortController()
    const { signal } = stop
    const run = async (): Promise<void> => {
      while (!signal.aborted) {
        await write()
        await sleep(this.#settings.intervalMs, undefined, { signal }).catch(() => undefined)
      }
    }
    const running = run().catch(this.#failureOf(rule, writer))
    return () => {
      stop.abort()
      return running
    }
  }

  async #runJobs(host: number, jobs: readonly PlannedJob[], forResults: readonly string[]): Promise<void> {
    this.#settings.log(`${jobs.length} jobs join host ${host}, from job-${this.#jobs} on`)
    const queue = jobs.values()
    const lane = async (): Promise<void> => {
      for (const job of queue) {
        const name = `job-${this.#jobs++}`
        const written = [spaces.cache, ...(job.keepsResults ? forResults : [])]
        await this.#runJob(name, host, job, written).catch(this.#failureOf('lasting jobs', name))
        await sleep(this.#settings.intervalMs / 2)
      }
    }
    await Promise.all(Array.from({ length: concurrentJobs }, lane))
  }

  async #runJob(name: string, host: number, planned: PlannedJob, written: readonly string[]): Promise<void> {
    const held = planned.holdsAll ? ['aged-*'] : written
    const job = await this.#deployment.openJob({ name, host, spaces: held, isSidecar: false })
    await using node = job.node
    const writes = await Promise.all(written.map((space) => this.ledger.write(node, name, space)))
    const options = { timeoutMs: reachTimeoutMs, ...(this.#calmSinceMs === Infinity && { peers: 1 }) }
    if (planned.awaitsReached) await Promise.all(writes.map(({ reached }) => reached(options)))
    this.#settings.count(planned.isKilled ? 'jobs killed' : 'jobs finished')
    if (!planned.isKilled) return
    await this.ledger.write(node, name, spaces.cache)
    await kill(job)
    this.ledger.nodeLost(name)
  }

  // --- the operator and the faults ------------------------------------------------------------------------------

  async #deleteSpace(host: number, space: string, deleter: Era['deleter']): Promise<void> {
    this.#note(`spaces deleted by a ${deleter}`, `${space}, at host ${host}`)
    if (deleter === 'host') await this.#deployment.deleteSpace(host, space)
    else {
      const settings = { name: `job-${this.#jobs++}`, host, spaces: ['*'], isSidecar: false }
      await using node = (await this.#deployment.openJob(settings)).node
      await node.deleteSpace(space)
      await node.synced({ peers: 1, timeoutMs: reachTimeoutMs })
    }
    this.ledger.spaceDeleted(space)
  }

  async #maintain(hosts: readonly number[], maintenance: Maintenance): Promise<void> {
    if (maintenance === 'none') return
    for (const host of hosts) {
      this.#note(maintenance === 'restart' ? 'hosts restarted' : 'hosts replaced', `host ${host}`)
      await this.#stopAgent(host)
      if (maintenance === 'restart') await this.#deployment.stop(host)
      else {
        await this.#deployment.leave(host)
        this.#deployment.loseDisk(host)
      }
      // Every other caller writes while the host is away.
      await sleep(this.#settings.intervalMs)
      await this.#startHost(host)
      await this.#settle()
    }
  }

  async #startHost(host: number): Promise<void> {
    await this.#deployment.start(host)
    this.#startAgent(host)
  }

  async #inject({ fault, host }: Incident): Promise<Fault> {
    const deployment = this.#deployment
    const others = this.#hostsBut(host)
    const spared = others.at(-1)
    const healthOf = (hosts: readonly number[]): Fault['witnesses'] => hosts.map((at) => () => deployment.health(at))
    switch (fault) {
      case 'reboot':
      case 'stopped host':
        await this.#stopAgent(host)
        await (fault === 'reboot' ? deployment.crash(host) : deployment.stop(host))
        return { witnesses: healthOf(others), spared, end: () => this.#startHost(host) }
      case 'lost host': {
        const id = deployment.idOf(host)
        await this.#stopAgent(host)
        await deployment.crash(host)
        deployment.loseDisk(host)
        this.ledger.nodeLost(`agent-${host}`)
        const end = async (): Promise<void> => {
          await deployment.forget(spared as number, id)
          await this.#startHost(host)
        }
        return { witnesses: healthOf(others), spared, end }
      }
      case 'partition':
      case 'broken link': {
        this.#calmSinceMs = Infinity
        const peers = fault === 'partition' ? others : others.slice(0, 1)
        return { witnesses: healthOf([host, ...peers]), spared, end: this.#separate(host, peers, 'blackhole') }
      }
      case 'dropped proxy':
      case 'outage': {
        const end = this.#separate(sidecarEnd, deployment.hosts, fault === 'outage' ? 'blackhole' : 'reset')
        // To a host, a job that is cut off looks like one that was killed, which is no problem.
        return { witnesses: Array.from(this.#sidecars, ({ health }) => health), spared: host, end }
      }
    }
  }

  /** Returns the function that heals the links. */
  #separate(end: number, peers: readonly number[], partition: LinkRule['partition']): () => void {
    const { network } = this.#deployment
    for (const peer of peers) {
      network.set(end, peer, { partition })
      network.set(peer, end, { partition })
    }
    return () => network.clear()
  }

  #hostsBut(host: number): number[] {
    return this.#deployment.hosts.filter((other) => other !== host)
  }

  // --- checks ---------------------------------------------------------------------------------------------------

  /** Requires that the fleet recovers while its callers keep writing, and that health then says so. */
  async #settle(): Promise<void> {
    const isSound = await this.#audit()
    if (isSound) {
      const alarms = await this.#remaining(async () => (await this.#allReports()).filter(reportsFault))
      for (const { node, summary } of alarms)
        this.#settings.violate('true health', `minutes after the last fault, ${node} still says "${summary}"`)
    }
    if (this.#calmSinceMs !== Infinity) return
    // Writes may have been relayed while hosts still wait to dial each other again.
    for (const host of this.#deployment.hosts) {
      const peers = this.#deployment.hosts.length - 1
      if (peers > 0)
        await this.#deployment.handle(host).synced({ peers, timeoutMs: toleranceMs, spaces: [spaces.work] })
    }
    this.#calmSinceMs = performance.now()
  }

  /** Returns whether all hosts came to agree with the ledger. */
  async #audit(): Promise<boolean> {
    const deployment = this.#deployment
    const startMs = performance.now()
    const compare = this.ledger.audit()
    const found = await this.#remaining(() => compare(deployment.hosts.map((host) => deployment.handle(host))))
    this.slowestAuditMs = Math.max(this.slowestAuditMs, Math.round(performance.now() - startMs))
    this.#settings.count('check: the hosts against the ledger')
    for (const discrepancy of found) {
      this.#settings.violate(discrepancy.rule, discrepancy.message)
      this.ledger.reported(discrepancy)
    }
    if (found.length > 0 && !(await this.#allReports()).some(reportsFault))
      this.#settings.violate('true health', `no node reports a problem, although ${found[0]?.message}`)
    return found.length === 0
  }

  async #requireReports({ fault }: Incident, witnesses: Fault['witnesses'], withinMs: number): Promise<void> {
    const findSilent = async (): Promise<Health[]> =>
      (await Promise.all(witnesses.map((health) => health()))).filter((report) => !reportsFault(report))
    for (const { node, summary } of await this.#remaining(findSilent, withinMs))
      this.#settings.violate('true health', `${node} says "${summary}" during a lasting fault: ${fault}`)
    if (witnesses.length > 0) this.#settings.count('check: health during a fault')
  }

  #allReports(): Promise<Health[]> {
    const ofHosts = this.#deployment.hosts.map((host) => this.#deployment.health(host))
    return Promise.all([...ofHosts, ...Array.from(this.#sidecars, ({ health }) => health())])
  }

  /** Repeats `find` until it finds nothing. Returns what it still finds after `withinMs`. */
  async #remaining<T>(find: () => Promise<T[]>, withinMs: number = toleranceMs): Promise<T[]> {
    const endMs = performance.now() + withinMs
    for (let attempt = 1; ; attempt++) {
      const found = await find()
      const leftMs = endMs - performance.now()
      if (found.length === 0 || leftMs <= 0) return found
      await sleep(Math.min(leftMs, attempt * this.#settings.intervalMs))
    }
  }

  #failureOf(rule: Rule, caller: string): (error: unknown) => void {
    return (error) => this.#settings.violate(rule, `${caller}: ${describeError(error)}`)
  }

  #note(what: string, detail: string): void {
    this.#settings.count(what)
    this.#settings.log(`${what}: ${detail}`)
  }
}

/** Ends a node so that it stores and sends nothing more. */
export async function kill({ node, disconnect }: JobNode): Promise<void> {
  const disconnected = disconnect()
  node.halt(new SkeinError('closed', 'the node was killed'))
  await disconnected
  await node.close().catch(() => undefined)
}

/** Returns `skein health` for a node in this process. */
export async function serveHealth(node: SkeinNode): Promise<() => Promise<Health>> {
  const service = new Service(node, await Sessions.open(node))
  return () => getHealthReport(service, trustedCaller('operator'))
}

function reportsFault({ problems }: Health): boolean {
  return problems.some(({ kind }) => !incidentalProblems.has(kind))
}

export function describeError(error: unknown): string {
  return error instanceof SkeinError ? `${error.code}: ${error.message}` : ((error as Error).stack ?? String(error))
}
