/** The long suites. `npm run test:suite` lists them, and `npm run test:suite -- NAME [options]` runs one. */
import { spawn } from 'node:child_process'
import { constants } from 'node:os'
import { join } from 'node:path'

export const root: string = join(import.meta.dirname, '../..')

export interface Suite {
  readonly purpose: string
  /** Approximate duration with the default options, on two cores. */
  readonly minutes: number
  /** The entry point, relative to the repository. */
  readonly file: string
  /** The options of one or more short runs from a given seed. Suites without them are not explored. */
  readonly explore?: (seed: number) => readonly string[]
}

export const suites: Readonly<Record<string, Suite>> = {
  properties: {
    purpose: 'the randomized unit tests at full size: CRDT laws, anti-entropy, conflict oracle',
    minutes: 45,
    file: 'scripts/test/properties.ts',
    explore: (seed) => [`--quick --seed ${seed}`],
  },
  simulation: {
    purpose: 'whole fleets in virtual time, under network, disk and clock faults',
    minutes: 30,
    file: 'test/simulation/run.ts',
    explore: (seed) =>
      [
        '--seeds 100 --mixed',
        '--seeds 40 --conflicts',
        '--seeds 40 --turns',
        '--seeds 40 --fleet',
        '--seeds 10 --fleet-turns',
        '--seeds 4 --aged',
        '--seeds 40 --corruption',
        '--seeds 40 --tasks',
        '--seeds 20 --exclusive',
        '--seeds 20 --tickets',
      ].map((options) => `${options} --from ${seed}`),
  },
  'model-check': {
    purpose: 'every interleaving of very small fleets',
    minutes: 10,
    file: 'test/model-check/run.ts',
  },
  fuzz: {
    purpose: 'coverage-guided mutation of the input of every decoder',
    minutes: 1,
    file: 'test/fuzz/run.ts',
    explore: (seed) => [`--inputs 3000 --seed ${seed}`],
  },
  cluster: {
    purpose: 'agents that never rest, on real processes under faults: every documented guarantee holds',
    minutes: 2,
    file: 'test/cluster/run.ts',
    explore: (seed) =>
      ['ws', 'libp2p', 'ws --aged'].map((rest) => `--only campaign --transport ${rest} --minutes 1 --seed ${seed}`),
  },
  bookings: {
    purpose:
      'agents book rooms through a partition: a policy repairs overlaps, a webhook learns of them, or one node rejects them',
    minutes: 3,
    file: 'test/e2e/bookings/run.ts',
    explore: (seed) => [`--seed ${seed}`],
  },
  models: {
    purpose: 'real local models on two nodes: search by meaning, a contradiction across a partition, stops under load',
    minutes: 2,
    file: 'test/e2e/models/run.ts',
  },
  crash: {
    purpose: 'SIGKILL, power loss, corrupt and full disks: no acknowledged write is lost',
    minutes: 40,
    file: 'test/fault/crash/run.ts',
    explore: (seed) => [`--points 20 --cuts 500 --flips 100 --rows 20 --full 0 --tasks 40 --refunds 0 --seed ${seed}`],
  },
  editors: {
    purpose: 'people and agents edit documents through partitions and kills: no saved insertion vanishes',
    minutes: 7,
    file: 'test/fault/editors/run.ts',
    explore: (seed) => [`--seeds 1 --seed ${seed}`],
  },
  undo: {
    purpose: 'a rogue agent is undone while others write: none of their writes is lost, and no damage stays unlisted',
    minutes: 5,
    file: 'test/fault/undo/run.ts',
    explore: (seed) => [`--seeds 16 --seed ${seed}`],
  },
  workflows: {
    purpose: "workflows that share effects are cancelled, undone and purged: the provider's ledger holds no surprise",
    minutes: 15,
    file: 'test/simulation/workflows/run.ts',
    explore: (seed) => [`--seeds 20 --seed ${seed}`],
  },
  abuse: {
    purpose: 'one token attacks a node while other agents use it',
    minutes: 3,
    file: 'test/fault/abuse/run.ts',
  },
  overload: {
    purpose: 'a fleet that was starved of processor time converges and becomes quiet again',
    minutes: 4,
    file: 'test/fault/overload/run.ts',
  },
  reconcilers: {
    purpose: 'roles in a real PostgreSQL through partitions, killed workers and wrong lists, then a provider that lies',
    minutes: 13,
    file: 'test/fault/reconcilers/run.ts',
    explore: (seed) => [`--only postgres --short --seed ${seed}`, `--only provider --minutes 1 --seed ${seed}`],
  },
  agents: {
    purpose: 'kills and false observations for the agent controller, with 100 manifests and 20 customers on two hosts',
    minutes: 10,
    file: 'test/fault/reconcilers/agents.ts',
  },
  upgrade: {
    purpose: 'a rolling upgrade and a rollback under load',
    minutes: 3,
    file: 'test/e2e/upgrade/run.ts',
  },
  kubernetes: {
    purpose:
      'the Helm chart on a real cluster: scaling, restarts, HTTPS, rotations, lost volumes and a restore under load',
    minutes: 15,
    file: 'test/e2e/kubernetes/run.ts',
  },
  compose: {
    purpose: 'compose.yaml on a real Docker engine: kills, a replaced volume, a rotation, down and up',
    minutes: 10,
    file: 'test/e2e/compose/run.ts',
  },
  health: {
    purpose: 'compound faults on five nodes, each of which the health report must name',
    minutes: 3,
    file: 'test/e2e/health/run.ts',
  },
  provisioning: {
    purpose: 'subscriptions become agents despite duplicate payments, crashes and lost webhooks',
    minutes: 5,
    file: 'test/e2e/provisioning/run.ts',
  },
  opentofu: {
    purpose: 'OpenTofu resources drift, and are repaired or replaced despite kills',
    minutes: 3,
    file: 'test/e2e/opentofu/run.ts',
  },
  'python-wheel': {
    purpose: 'the wheels with pip and uv, with the lowest and newest dependencies, and without Node.js',
    minutes: 4,
    file: 'test/e2e/python-wheel/run.ts',
  },
  conformance: {
    purpose: 'the test suites of MCP, OpenAPI tools and agent frameworks, and public agent programs',
    minutes: 25,
    file: 'test/conformance/upstream/run.ts',
  },
  mutation: {
    purpose: 'injects faults into the source, each of which a test must detect',
    minutes: 60,
    file: 'test/mutation/run.ts',
  },
  explore: {
    purpose: 'runs the seeded suites with new seeds for --minutes N, and lists those that fail',
    minutes: 10,
    file: 'scripts/test/explore.ts',
  },
}

export interface RunResult {
  readonly code: number
  /** Standard output, which has also been printed. */
  readonly output: string
}

/** Runs a suite to its end in a child process. */
export function runSuite(name: string, args: readonly string[]): Promise<RunResult> {
  const suite = suites[name]
  if (suite === undefined) throw new Error(`unknown suite ${JSON.stringify(name)}`)
  const child = spawn(process.execPath, [suite.file, ...args], { cwd: root, stdio: ['ignore', 'pipe', 'inherit'] })
  const stop = (): void => void child.kill()
  process.once('exit', stop)
  let output = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    output += text
    process.stdout.write(text)
  })
  return new Promise((resolve, reject) => {
    child.once('error', reject)
    child.once('close', (code, signal) => {
      process.off('exit', stop)
      resolve({ code: code ?? 128 + constants.signals[signal ?? 'SIGKILL'], output })
    })
  })
}
