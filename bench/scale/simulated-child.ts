/** Builds one fleet in virtual time, measures parts on it, and sends their figures to the parent. Its argument is a `FleetPlan`. */
import { elapse, elapseUntil, patienceMs, VirtualFleet, type VirtualMember } from './virtual-fleet.ts'
import { percentile } from '../harness/measure.ts'
import type { Figure } from '../harness/scenario.ts'
import type { LanPort } from './network.ts'
import type { FleetPart } from './run.ts'
import {
  boardSpace,
  countingMs,
  fleetFigure as figure,
  idleBytesName,
  settlingMs,
  startIntervalMs,
  type FleetPlan,
} from './workload.ts'

type Members = readonly VirtualMember[]

const plan = JSON.parse(process.argv[2] ?? '') as FleetPlan
const fleet = new VirtualFleet()
/** Up to 32 hosts, each is linked to all others by design. */
const isMesh = plan.hosts <= 32
const maxHopMs = 2

const pick = (members: Members): VirtualMember => members[Math.floor(Math.random() * members.length)] as VirtualMember
const holds = ({ node }: VirtualMember, key: string): boolean =>
  node.space(boardSpace).record(key).get().value?.['status'] === 'done'

/** Returns a function that reads what the average member has added to one of its totals since this call. */
function meter(members: Members): (total: keyof LanPort['totals']) => number {
  const readings = members.map(({ port: { totals } }) => ({ totals, before: { ...totals } }))
  return (total) =>
    readings.reduce((sum, { totals, before }) => sum + totals[total] - before[total], 0) / members.length
}

async function repeat(times: number, intervalMs: number, act: (turn: number) => unknown): Promise<void> {
  for (let turn = 0; turn < times; turn++) {
    await act(turn)
    await elapse(intervalMs)
  }
}

/** Lets random members write twice a second through a fault, and judges the outcome by reading on every member. */
class RunningWrites {
  #writes: { readonly key: string; readonly atMs: number }[] = []
  readonly #timer: NodeJS.Timeout

  constructor(writers: () => Members) {
    this.#timer = setInterval(() => this.add(pick(writers())), 500)
  }

  add(writer: VirtualMember): void {
    this.#writes.push({ key: fleet.write(writer), atMs: performance.now() })
  }

  /** Cuts the power of hosts, and stops expecting the writes that have reached no survivor. */
  lose(hosts: Members): void {
    for (const host of hosts) fleet.cutPower(host)
    this.#writes = this.#writes.filter(({ key }) => fleet.members.some((member) => holds(member, key)))
  }

  /** Returns the seconds until every member has all writes up to this call, and is at most a second behind the rest. */
  async converge(): Promise<number> {
    const startMs = performance.now()
    const cursors = fleet.members.map((member) => ({ member, at: 0 }))
    const isCurrent = (cursor: (typeof cursors)[number]): boolean => {
      let next = this.#writes[cursor.at]
      while (next !== undefined && holds(cursor.member, next.key)) next = this.#writes[++cursor.at]
      return next === undefined || next.atMs > Math.max(startMs, performance.now() - 1000)
    }
    return (await elapseUntil(() => cursors.every(isCurrent))) / 1000
  }

  /** Stops writing, and returns the number of writes that some member never gets. */
  async countLost(): Promise<number> {
    clearInterval(this.#timer)
    await this.converge()
    return this.#writes.filter(({ key }) => !fleet.members.every((member) => holds(member, key))).length
  }
}

/** Returns the seconds from `sinceMs` until each host declares each victim dead. */
async function secondsToNotice(victims: Members, sinceMs: number): Promise<number[]> {
  let delaysMs: number[] = []
  await elapseUntil(() => {
    const recent = fleet.deaths.filter(({ atMs }) => atMs >= sinceMs)
    const noticed = new Map(recent.toReversed().map(({ by, of, atMs }) => [by + of, atMs - sinceMs]))
    delaysMs = fleet.hosts.flatMap((host) => victims.map(({ id }) => noticed.get(host.id + id) ?? patienceMs))
    return !delaysMs.includes(patienceMs)
  }, 1000)
  return delaysMs.map((ms) => ms / 1000)
}

/** Lets random writers write 40 times. Returns a function for the p99 of the lag to some of the members. */
async function lagsFrom(writers: Members): Promise<(readers: Members) => number> {
  const writes = new Map<string, { writer: string; atMs: number; lags: Map<string, number> }>()
  fleet.onApplied = (node, dot, isOwn) => {
    if (isOwn) writes.set(dot, { writer: node, atMs: performance.now(), lags: new Map() })
    const write = writes.get(dot)
    write?.lags.set(node, performance.now() - write.atMs)
  }
  await repeat(40, 100, () => fleet.write(pick(writers)))
  await elapseUntil(() => [...writes.values()].every(({ lags }) => lags.size === fleet.members.length))
  fleet.onApplied = undefined
  return (readers) => {
    const all = [...writes.values()].flatMap(({ writer, lags }) =>
      readers.filter(({ id }) => id !== writer).map(({ id }) => lags.get(id) ?? patienceMs),
    )
    return percentile(all, 0.99)
  }
}

function linkFigures(part: string, dials: number): Figure[] {
  const counts = fleet.hosts.map(({ port }) => port.links.size).sort((a, b) => b - a)
  return [
    figure(`${part}: links of a host, median`, 'links', percentile(counts, 0.5)),
    // One host is the seed, or a home.
    figure(`${part}: links of a host, second highest`, 'links', counts[1] ?? 0, isMesh ? undefined : 20),
    figure(`${part}: opened by a host in a minute`, 'links', dials, 1),
  ]
}

const parts: Record<FleetPart, () => Promise<Figure[]>> = {
  async idle() {
    const sent = meter(fleet.hosts)
    await elapse(countingMs)
    return [
      figure(idleBytesName, 'bytes', (1000 * sent('bytes')) / countingMs),
      figure('idle: the same without headers', 'bytes', (1000 * sent('payloadBytes')) / countingMs),
      ...linkFigures('idle', sent('dials')),
    ]
  },

  async links() {
    const sent = meter(fleet.hosts)
    await repeat(countingMs / 1000, 1000, () => fleet.write(pick(fleet.hosts)))
    return linkFigures('one write a second', sent('dials'))
  },

  async writers() {
    const figures: Figure[] = []
    const writes = 100
    let settled = 0
    for (const count of [...[1, 8, 32, 128].filter((size) => size < plan.hosts), plan.hosts]) {
      const writers = fleet.hosts.slice(0, count)
      const added = writers.slice(settled)
      settled = count
      // The first three writes of a host are flooded, until its broadcast tree has formed.
      await repeat(3 * added.length, 20, (turn) => fleet.write(added[turn % added.length] as VirtualMember, 'writers'))
      await elapse(3000)
      const sent = meter(fleet.hosts)
      await repeat(writes, 20, () => fleet.write(pick(writers), 'writers'))
      figures.push(
        figure(`writers: sent by a host for a write, ${count} writing`, 'bytes', sent('payloadBytes') / writes),
      )
    }
    return figures
  },

  async loss() {
    const figures: Figure[] = []
    for (const [setting, name] of [
      ['packetLoss', 'packets'],
      ['messageLoss', 'messages'],
    ] as const) {
      const before = fleet.deaths.length
      fleet.lan[setting] = 0.05
      await elapse(2 * countingMs)
      fleet.lan[setting] = 0
      await elapse(15_000)
      const dead = new Set(fleet.deaths.slice(before).map(({ of }) => of))
      figures.push(figure(`loss: false deaths at 5 % of ${name}`, 'nodes', dead.size, 0))
    }
    return figures
  },

  async halves() {
    const writes = new RunningWrites(() => fleet.hosts)
    for (const [at, { port }] of fleet.hosts.entries()) port.side = at % 2
    await elapse(60_000)
    for (const { port } of fleet.hosts) port.side = 0
    return [
      figure('halves: converged after the heal', 's', await writes.converge(), 30),
      figure('halves: lost writes', 'entries', await writes.countLost(), 0),
      figure(
        'halves: all hosts count as alive, after another',
        's',
        (await elapseUntil(() => fleet.isWhole, 1000)) / 1000,
      ),
    ]
  },

  async death() {
    const seconds: number[] = []
    await repeat(3, 1000, async () => {
      const victim = pick(fleet.hosts.slice(1))
      fleet.cutPower(victim)
      seconds.push(...(await secondsToNotice([victim], performance.now())))
    })
    return [
      figure('death: noticed by a host, median', 's', percentile(seconds, 0.5), 15),
      figure('death: noticed by a host, worst', 's', percentile(seconds, 1), 60),
    ]
  },

  async third() {
    const writes = new RunningWrites(() => fleet.hosts)
    await elapse(2000)
    const stranded = fleet.hosts.at(-1) as VirtualMember
    const peers = new Set(Array.from(stranded.port.links, ({ peer }) => peer))
    const neighbours = fleet.hosts.filter(({ port }) => peers.has(port))
    const victims = [...new Set([...neighbours, ...fleet.hosts])].slice(0, Math.floor(fleet.hosts.length / 3))
    await repeat(8, 1, () => writes.add(pick(victims)))
    writes.lose(victims)
    writes.add(stranded)
    const lostMs = performance.now()
    return [
      figure('third: converged after the loss', 's', await writes.converge(), 30),
      figure('third: all deaths noticed by all hosts', 's', percentile(await secondsToNotice(victims, lostMs), 1), 60),
      figure('third: lost writes that had reached a survivor', 'entries', await writes.countLost(), 0),
    ]
  },

  async lag() {
    const { hosts, jobs } = fleet
    const sent = meter(fleet.members)
    const fromHosts = await lagsFrom(hosts)
    const fromJobs = await lagsFrom(jobs)
    const betweenHostsMs = hosts.length > 1 ? fromHosts(hosts) : 0
    const goalMs = betweenHostsMs + 2 * maxHopMs
    return [
      ...(hosts.length > 1 ? [figure('lag: p99 from host to host', 'ms', betweenHostsMs)] : []),
      figure('lag: p99 from host to job', 'ms', fromHosts(jobs), goalMs),
      figure('lag: p99 from job to host', 'ms', fromJobs(hosts), goalMs),
      figure('lag: p99 from job to job', 'ms', fromJobs(jobs), goalMs),
      figure('lag: sent by a node for a write', 'bytes', sent('payloadBytes') / 80),
      figure('lag: links of a job, highest', 'links', Math.max(...jobs.map(({ port }) => port.links.size))),
    ]
  },

  async turnover() {
    const count = 10
    const { hosts, jobs } = fleet
    const sentDuring = async (work: () => Promise<void>) => {
      const meters = { host: meter(hosts), job: meter(jobs) }
      const startMs = performance.now()
      await work()
      await elapse(Math.max(0, startMs + countingMs - performance.now()))
      return { host: meters.host('bytes'), job: meters.job('bytes'), seconds: (performance.now() - startMs) / 1000 }
    }
    await elapse(10_000)
    const idle = await sentDuring(async () => undefined)
    const visitors: VirtualMember[] = []
    const busy = await sentDuring(() =>
      repeat(count, 500, async () => {
        const job = await fleet.start('jobs')
        visitors.push(job)
        await elapse(1000)
        await fleet.endJob(job)
      }),
    )
    const fetched = visitors.reduce((sum, { port }) => sum + port.receivedBytes, 0)
    const extra = (kind: 'host' | 'job'): number => busy[kind] - (idle[kind] * busy.seconds) / idle.seconds
    return [
      figure('turnover: sent by an idle host in a second', 'bytes', idle.host / idle.seconds),
      figure('turnover: sent by an idle job in a second', 'bytes', idle.job / idle.seconds),
      figure('turnover: sent to a job that starts and ends', 'bytes', fetched / count),
      figure(
        'turnover: sent because of it to others, by a host',
        'bytes',
        (extra('host') - fetched / hosts.length) / count,
      ),
      figure('turnover: sent because of it by another job', 'bytes', extra('job') / count),
    ]
  },

  async failover() {
    if (plan.hosts === 1) return []
    const jobsOf = (host: VirtualMember): Members =>
      fleet.jobs.filter(({ port }) => [...port.links].some(({ peer }) => peer === host.port))
    const victim = fleet.hosts.reduce((best, host) => (jobsOf(host).length > jobsOf(best).length ? host : best))
    const orphans = jobsOf(victim)
    const writes = new RunningWrites(() => [pick(orphans), pick(fleet.members)])
    await elapse(1000)
    writes.lose([victim])
    for (const writer of [pick(orphans), pick(fleet.hosts)]) writes.add(writer)
    return [
      figure('failover: jobs of the failed host', 'nodes', orphans.length),
      figure('failover: converged after the failure', 's', await writes.converge(), 30),
      figure('failover: lost writes', 'entries', await writes.countLost(), 0),
    ]
  },
}

await repeat(plan.hosts, startIntervalMs, async () => fleet.write(await fleet.start('hosts')))
await elapse(settlingMs)
if (!fleet.isWhole) throw new Error(`the ${plan.hosts} hosts do not all know each other after ${settlingMs} ms`)
await repeat(plan.jobs, 0, () => fleet.start('jobs'))
if (plan.jobs > 0) await elapse(15_000)
for (const part of plan.parts) {
  const figures = await parts[part as FleetPart]()
  await new Promise((resolve) => process.send?.(figures, resolve))
}
process.exit(0)
