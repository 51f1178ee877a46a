/** The limit on writes: every host applies every write, so a step costs processor time on all of them. */
import { setTimeout as sleep } from 'node:timers/promises'
import { newJoinToken } from '../../src/node/security/join-token.ts'
import { whileBuilt } from '../convergence/run.ts'
import { usageOf } from '../convergence/usage.ts'
import { hostsFrom } from '../coordination/deployment.ts'
import { startSkein } from '../coordination/skein.ts'
import { spread } from '../harness/measure.ts'
import type { Figure, Plan, Scenario } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { takeStep, type StepAgent } from '../step/agent-step.ts'
import { connectStepAgents } from '../step/skein.ts'

const agentsPerHost = 4
/** Long enough for the peers to apply the last writes, and for a checkpoint. */
const settleMs = 1200

async function measure(dir: string, hostCount: number, { quick, progress }: Plan): Promise<Figure[]> {
  await using stack = new AsyncDisposableStack()
  const deployment = stack.use(await startSkein(dir, { joinToken: newJoinToken(), hostCount }))
  const { servers } = deployment
  const { home, agents } = await connectStepAgents(stack, deployment)
  const cpuMs = (): number[] =>
    hostsFrom(home, servers.hosts).map((host) => 1000 * usageOf([servers.pidOf(host) ?? NaN]).cpuSeconds)

  /** Lets these agents take steps concurrently. Returns each host's milliseconds per step, beginning with the home. */
  async function costOf(active: readonly StepAgent[], steps: number): Promise<number[]> {
    const stepsEach = quick ? 2 : Math.ceil(steps / active.length)
    const before = cpuMs()
    await Promise.all(
      active.map(async (agent) => {
        for (let taken = 0; taken < stepsEach; taken++) await takeStep(agent, false)
      }),
    )
    await sleep(settleMs)
    return cpuMs().map((ms, host) => (ms - (before[host] ?? NaN)) / (stepsEach * active.length))
  }

  const lone = agents.slice(-1)
  const crowd = agents.flatMap((agent) => Array.from({ length: agentsPerHost }, () => agent))
  progress(`${hostCount} hosts: warming up`)
  await costOf(crowd, 1500)
  await costOf(lone, 300)
  const rounds = []
  for (let round = 0; round < (quick ? 1 : 3); round++) {
    progress(`${hostCount} hosts: round ${round + 1}`)
    const others = await costOf(lone, 150)
    const ownMs = others.pop() ?? NaN
    const peerMs = others.reduce((sum, ms) => sum + ms) / others.length
    rounds.push({ ownMs, peerMs, busiestMs: Math.max(...(await costOf(crowd, 400))) })
  }
  const figure = (name: string, unit: Figure['unit'], values: number[]): Figure => ({
    name: `${hostCount} hosts: ${name}`,
    unit,
    value: spread(values),
  })
  return [
    figure(
      'own step',
      'ms',
      rounds.map(({ ownMs }) => ownMs),
    ),
    figure(
      "a peer's step",
      'ms',
      rounds.map(({ peerMs }) => peerMs),
    ),
    figure(
      'any step, on the busiest host under load',
      'ms',
      rounds.map(({ busiestMs }) => busiestMs),
    ),
    figure(
      'computed limit, one by one',
      'ops/s',
      rounds.map(({ ownMs, peerMs }) => (1000 * hostCount) / (ownMs + (hostCount - 1) * peerMs)),
    ),
    figure(
      'computed limit, under load',
      'ops/s',
      rounds.map(({ busiestMs }) => 1000 / busiestMs),
    ),
  ]
}

export const fleetSteps: Scenario = {
  name: 'the steps that a fleet carries',
  measures: `The processor time of daemons, without their clients, for the step of the suite \`step\`. First one agent takes steps one by one, which gives the cost for its own node and the mean cost for a peer. Then ${agentsPerHost} agents on each host take steps as fast as they can, so that writes share packets and syncs. The limits are the steps per second at which these costs fill one core: of the mean host, and of the busiest. They are computed, because all hosts share this machine.`,
  run: (plan) =>
    whileBuilt(!plan.quick, async () => {
      const figures: Figure[] = []
      for (const hostCount of plan.quick ? [3] : [3, 16])
        figures.push(...(await inFolder((dir) => measure(dir, hostCount, plan))))
      return { figures }
    }),
}
