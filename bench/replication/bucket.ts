/**
 * Benchmarks members that replicate only through a bucket: propagation lag, request cost, and the duration of a short
 * job.
 */
import { execFile } from 'node:child_process'
import { copyFile, mkdir } from 'node:fs/promises'
import { setPriority } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { projectWithSkein } from '../../scripts/release/npm.ts'
import { openNode } from '../../src/index.ts'
import { set } from '../../test/support/machine/machine.test-kit.ts'
import { newFleetKey } from '../../src/node/security/fleet-key.ts'
import { BucketFleet } from '../../test/support/bucket-fleet.test-kit.ts'
import { bucketKeys, versity } from '../tasks/effects/servers.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { exactly, spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario, Suite } from '../harness/scenario.ts'

/** Members and server share the cores, so raise their scheduling priority where that is permitted. */
function goFirst(): void {
  try {
    setPriority(-20)
  } catch {
    // Only root may do this.
  }
}

/** Runs the callback with an S3 server, whose address is passed to nodes and jobs in the environment. */
async function withBucket(work: (fleetKey: string, dir: string) => Promise<Outcome>): Promise<Outcome> {
  goFirst()
  const missing = versity.missing()
  if (missing !== undefined) return { figures: [], notes: [`Left out: ${missing}.`] }
  return inFolder(async (dir) => {
    const objects = join(dir, 'objects')
    await mkdir(objects)
    await using server = await versity.start(objects)
    process.env['AWS_ACCESS_KEY_ID'] = bucketKeys.id
    process.env['AWS_SECRET_ACCESS_KEY'] = bucketKeys.secret
    process.env['AWS_ENDPOINT_URL'] = new URL(server.url).origin
    return await work(newFleetKey(), dir)
  })
}

/** Installs the package in a project in `dir`, and returns the path of the job there. The job has no type annotations. */
async function installJob(dir: string): Promise<string> {
  const program = join(await projectWithSkein(dir), 'job.js')
  await copyFile(new URL('bucket-job.ts', import.meta.url), program)
  return program
}

/** The mean interval between the writes of each member. */
const everyMs = 10_000

const lag: Scenario = {
  name: 'lag',
  measures:
    'Members in one process write every 10 s. How long until each of the others has a write, through a real S3 server?',
  run: ({ quick, progress }: Plan) =>
    withBucket(async (fleetKey) => {
      const figures: Figure[] = []
      for (const members of quick ? [10] : [2, 10, 40]) {
        progress(`${members} members`)
        const lagsMs: number[] = []
        const nodes = await Promise.all(
          Array.from({ length: members }, async (_, at) => {
            await sleep(50 * at)
            return openNode({ bucket: `s3://skein/lag-${members}`, fleetKey, joinTimeoutMs: 60_000 })
          }),
        )
        for (const node of nodes) {
          const space = node.space('work')
          void (async () => {
            for await (const event of space.watch()) {
              if (!('key' in event)) continue
              const { atMs, by } = space.record(event.key).get().value as { atMs: number; by: string }
              if (by !== node.id) lagsMs.push(Date.now() - atMs)
            }
          })()
        }
        await sleep(2_000)
        let writes = 0
        const endMs = Date.now() + (quick ? 15_000 : 40_000)
        await Promise.all(
          nodes.map(async (node) => {
            await sleep(everyMs * Math.random())
            for (; Date.now() < endMs; await sleep(everyMs * (0.5 + Math.random()))) {
              node.space('work').record(node.id).set({ atMs: Date.now(), by: node.id })
              writes++
            }
          }),
        )
        await sleep(9_000)
        await Promise.all(nodes.map((node) => node.close()))
        lagsMs.sort((a, b) => a - b)
        const within = (part: number) => exactly((lagsMs[Math.ceil(lagsMs.length * part) - 1] ?? Infinity) / 1_000)
        const of = `${members} members`
        figures.push(
          { name: `${of}: half of the writes arrive within`, unit: 's', value: within(0.5), goal: { atMost: 1.2 } },
          { name: `${of}: all arrive within`, unit: 's', value: within(1), goal: { atMost: 5 } },
          {
            name: `${of}: lost`,
            unit: 'entries',
            value: exactly(writes * (members - 1) - lagsMs.length),
            goal: { atMost: 0 },
          },
        )
      }
      return { figures }
    }),
}

/** The design's budget for one hour: the numbers of object writes and reads. */
const expected = [
  { members: 1, writes: 0, creates: 0, reads: 120 },
  { members: 10, writes: 60, creates: 660, reads: 23_400 },
  { members: 40, writes: 60, creates: 2_640, reads: 237_600 },
] as const

const requests: Scenario = {
  name: 'requests',
  measures:
    'The requests of an hour, in virtual time. Each member writes once a minute. Prices are for requests, so goals are counts.',
  run: async ({ quick, progress }: Plan) => {
    const figures: Figure[] = []
    for (const { members, writes, creates, reads } of quick ? expected.slice(0, 2) : expected) {
      progress(`${members} members`)
      const fleet = new BucketFleet(members)
      const all = Array.from({ length: members }, () => fleet.join(false))
      const counts = { get: 0, create: 0, list: 0, delete: 0, bytes: 0 }
      const { bucket } = fleet
      const answer = bucket.answer.bind(bucket)
      bucket.answer = (request, nowMs) => {
        counts[request.method]++
        const answered = answer(request, nowMs)
        if (request.method === 'create') counts.bytes += request.bytes.length
        if (answered.kind === 'found') counts.bytes += answered.bytes.length
        return answered
      }
      // A fleet that has just started polls more often.
      fleet.cluster.advanceMs(400_000)
      Object.assign(counts, { get: 0, create: 0, list: 0, delete: 0, bytes: 0 })
      const minutes = 10
      const steps = minutes * members
      for (let at = 0; at < steps; at++) {
        if (writes > 0) set(fleet.cluster, all[(at * 7) % members] as number, `k-${at % members}`, at)
        fleet.cluster.advanceMs(60_000 / members)
      }
      const hourly = 60 / minutes
      const of = `${members} member${members === 1 ? '' : 's'}`
      figures.push(
        {
          name: `${of}: objects created`,
          unit: 'requests',
          value: exactly(counts.create * hourly),
          goal: { atMost: 1.2 * creates },
        },
        {
          name: `${of}: objects read`,
          unit: 'requests',
          value: exactly(counts.get * hourly),
          goal: { atMost: 1.2 * reads },
        },
        { name: `${of}: listings`, unit: 'requests', value: exactly(counts.list * hourly) },
        { name: `${of}: moved`, unit: 'kB', value: exactly((counts.bytes * hourly) / 1_000) },
      )
    }
    return { figures }
  },
}

const job: Scenario = {
  name: 'a job',
  measures:
    'A job starts, reads a space of 10,000 entries, writes, waits until the bucket has the write, and exits. Measured from the start of its process.',
  run: ({ quick }: Plan) =>
    withBucket(async (fleetKey, dir) => {
      const bucket = 's3://skein/job'
      const count = 10_000
      const host = await openNode({ bucket, fleetKey })
      for (let from = 0; from < count; from += 1_000) {
        host.space('jobs').transact((tx) => {
          for (let at = from; at < from + 1_000; at++)
            tx.record(`entry-${at}`).set({ state: 'open', owner: `agent-${at % 50}` })
        })
      }
      await host.synced()
      await host.close()
      const seconds: number[] = []
      const program = await installJob(dir)
      for (let round = 0; round < (quick ? 3 : 15); round++) {
        const startMs = performance.now()
        const { stdout } = await promisify(execFile)(process.execPath, [program, bucket, fleetKey])
        seconds.push((performance.now() - startMs) / 1_000)
        if (Number(stdout) < count) throw new Error(`the job found ${stdout} entries`)
      }
      return { figures: [{ name: 'in all', unit: 's', value: spread(seconds), goal: { atMost: 1 } }] }
    }),
}

export const bucket: Suite = {
  name: 'bucket',
  description: 'members that have only an S3 bucket: lag, requests and bytes, and a short job',
  scenarios: [lag, requests, job],
}
