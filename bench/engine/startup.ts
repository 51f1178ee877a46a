/** Measures the processor time of short programs that use the installed package, from process start to exit. */
import { execFile } from 'node:child_process'
import { rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { projectWithSkein } from '../../scripts/release/npm.ts'
import { daemonMemory } from './daemon-memory.ts'
import { daemonStart } from './daemon-start.ts'
import { spread } from '../harness/measure.ts'
import type { Figure, Goal, Outcome, Plan, Suite } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'

const programs = {
  'an empty module': '',
  "import 'yjs'": "import 'yjs'",
  "import 'skein'": "import 'skein'",
  "import 'skein/client'": "import 'skein/client'",
  'import, openNode in memory, one write': `
    import { openNode } from 'skein'
    const node = await openNode({ memory: true })
    await node.space('tasks').counter('runs').incr().durable
    await node.close()`,
  'import, openNode on disk, one durable write': `
    import { openNode } from 'skein'
    const node = await openNode({ dir: './data' })
    await node.space('tasks').counter('runs').incr().durable
    await node.close()`,
} as const

type Program = keyof typeof programs

/** Where Yjs takes 0.13 s, Skein may take 0.25 s. */
const importGoal: Goal = { atMost: 1.9 }

/** Prints the user and system time of all threads, in microseconds. */
const printUsage = `
  process.on('exit', () => {
    const { user, system } = process.cpuUsage()
    console.log(user + system)
  })`

async function processorMs(project: string, program: Program): Promise<number> {
  await rm(join(project, 'data'), { recursive: true, force: true })
  await writeFile(join(project, 'program.js'), `${programs[program]}\n${printUsage}`)
  // Applications have no compile cache unless they enable it.
  const env = { ...process.env, NODE_DISABLE_COMPILE_CACHE: '1' }
  const { stdout } = await promisify(execFile)(process.execPath, ['program.js'], { cwd: project, env })
  return Number(stdout) / 1_000
}

async function measure(dir: string, { quick, progress }: Plan): Promise<Outcome> {
  progress('building and installing the package')
  const project = await projectWithSkein(dir)
  const names = Object.keys(programs) as Program[]
  const rounds: Record<Program, number>[] = []
  const count = quick ? 5 : 21
  while (rounds.length < count) {
    progress(`round ${rounds.length + 1} of ${count}`)
    const round = {} as Record<Program, number>
    for (const name of names) round[name] = await processorMs(project, name)
    rounds.push(round)
  }
  const ratios = rounds.map((round) => round["import 'skein'"] / round["import 'yjs'"])
  const times = names.map((name): Figure => ({ name, unit: 'ms', value: spread(rounds.map((round) => round[name])) }))
  return { figures: [{ name: 'skein / yjs', unit: 'x', value: spread(ratios), goal: importGoal }, ...times] }
}

export const startup: Suite = {
  name: 'startup',
  description:
    'the processor time to import the installed package, open a node and write; the start and memory of `skein up`',
  scenarios: [
    {
      name: 'import and first write',
      measures: 'User and system time of a whole process, compared with one that imports Yjs and with an empty one.',
      run: (plan) => inFolder((dir) => measure(dir, plan)),
    },
    daemonStart,
    daemonMemory,
  ],
}
