/** The time and disk space of LangGraph's turns on `SkeinSaver` and on `PostgresSaver`. */
import { globSync, readFileSync, statSync } from 'node:fs'
import { loadavg } from 'node:os'
import { join } from 'node:path'
import { Daemon } from '../../test/cluster/daemon.ts'
import { Agent, languages, pinnedPackages } from '../../test/conformance/upstream/threads/agent.ts'
import type { AgentKind, Language } from '../../test/conformance/upstream/threads/agent.ts'
import { postgres } from '../../test/support/postgres.ts'
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario, Suite } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'

/** The time is reported for this many turns at the start of the thread, and at its end. */
const windowTurns = 10

function scenarioOf(kind: AgentKind, language: Language, fullTurns: number): Scenario {
  return {
    name: `${kind} in ${language}`,
    measures: `One thread of ${fullTurns} turns. A turn calls a model that answers at once, a tool and the model, and adds 4 kB. One node and one PostgreSQL server take turns, with their default settings, so both have synced a turn when it returns.`,
    async run(plan) {
      const leftOut = postgres.missing()
      if (leftOut !== undefined) return { figures: [], leftOut }
      const turns = plan.quick ? 3 : fullTurns
      return inFolder((home) => inFolder((postgresDir) => compare({ kind, language, turns, home, postgresDir }, plan)))
    },
  }
}

interface Setup {
  readonly kind: AgentKind
  readonly language: Language
  readonly turns: number
  readonly home: string
  readonly postgresDir: string
}

async function compare({ kind, language, turns, home, postgresDir }: Setup, plan: Plan): Promise<Outcome> {
  await using daemon = await new Daemon(home, { args: ['--http-auth', 'none'] }).started()
  await using server = await postgres.start(postgresDir)
  const sizes = (): number[] => [daemon.dataDir, join(postgresDir, 'base')].map(kilobytesOf)
  const emptySizes = sizes()
  await using onSkein = await Agent.start(language, kind, daemon.url ?? '')
  await using onPostgres = await Agent.start(language, kind, server.url)
  const [ours = [], theirs = []] = await takeTurns([onSkein, onPostgres], turns, plan)
  // Until then, the newest writes are only in the redo log, whose size does not show them.
  await daemon.stop()
  const [ourDisk = [], theirDisk = []] = sizes().map((size, at) => [size - (emptySizes[at] ?? 0)])
  const length = Math.min(windowTurns, turns)
  const times = [...new Set([length, turns])].flatMap((end) =>
    figuresOf(
      `turns ${end - length + 1} to ${end}`,
      'ms',
      ours.slice(end - length, end),
      theirs.slice(end - length, end),
    ),
  )
  const version = readFileSync(join(postgresDir, 'PG_VERSION'), 'utf8').trim()
  return {
    figures: [...times, ...figuresOf(`disk after ${turns} turns`, 'kB', ourDisk, theirDisk)],
    notes: [
      `PostgreSQL ${version}, ${pinnedPackages[language].join(', ')}. Both servers are reached by TCP on loopback.`,
      `Each agent has first taken ${length} turns in another thread, which the disk includes. A round is one turn.`,
      "The disk is the growth of the node's data directory until it has stopped, and of PostgreSQL's tables and indexes without its write-ahead log.",
      `The load average was ${loadavg()[0]?.toFixed(1)} at the end.`,
    ],
  }
}

/** Returns the milliseconds of each agent's turns. The agents alternate, and so does their order. */
async function takeTurns(agents: readonly Agent[], turns: number, { progress }: Plan): Promise<number[][]> {
  for (let turn = 0; turn < Math.min(windowTurns, turns); turn++)
    await Promise.all(agents.map((agent) => agent.turn('warm-up')))
  const runs = agents.map((agent) => ({ agent, turnsMs: [] as number[] }))
  for (let turn = 1; turn <= turns; turn++) {
    progress(`turn ${turn} of ${turns}`)
    for (const { agent, turnsMs } of turn % 2 === 0 ? runs : runs.toReversed())
      turnsMs.push(await agent.turn('measured'))
  }
  return runs.map(({ turnsMs }) => turnsMs)
}

function figuresOf(name: string, unit: Figure['unit'], ours: readonly number[], theirs: readonly number[]): Figure[] {
  const ratios = ours.map((value, at) => value / (theirs[at] ?? NaN))
  return [
    { name: `${name}, Skein`, unit, value: spread(ours) },
    { name: `${name}, PostgreSQL`, unit, value: spread(theirs) },
    { name: `${name}, Skein / PostgreSQL`, unit: 'x', value: spread(ratios) },
  ]
}

/** A server may delete a file while its folder is measured. */
function kilobytesOf(dir: string): number {
  const sizes = globSync('**', { cwd: dir }).map(
    (path) => statSync(join(dir, path), { throwIfNoEntry: false })?.size ?? 0,
  )
  return sizes.reduce((sum, size) => sum + size, 0) / 1e3
}

export const langgraph: Suite = {
  name: 'langgraph',
  description: 'the turns of an agent on SkeinSaver, beside PostgresSaver (needs PostgreSQL, and installs LangChain)',
  scenarios: languages.flatMap((language) => [
    scenarioOf('langchain', language, 100),
    scenarioOf('deepagents', language, 30),
  ]),
}
