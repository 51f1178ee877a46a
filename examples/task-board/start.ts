// Three agents share a board on three nodes, through a partition: npm run example:board
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { cluster } from 'skein/testing'
import { createWorker } from 'skein/worker'
import { work } from './agent.ts'
import { addCard, definition } from './board.ts'

console.log('1. Three nodes start. A planner adds a budget and a message.')
await using fleet = await cluster(3, { processes: true })
const planner = fleet.nodes[1]
const board = planner.space('board', definition).as({ agent: 'planner' })
await board.budget('tokens').grantOnce(10_000)
await board.log('messages').append('planner: take one card each')
await fleet.converged()

const ada = () => work(fleet.nodes[0].space('board', definition).as({ agent: 'ada' }), 'ada')
const bob = () => run('python3', 'agent.py', fleet.url(1))
const cyd = () => run(process.execPath, 'mcp-agent.ts', fleet.url(2))
const hasPython = spawnSync('python3', ['-c', 'import skein_client']).status === 0
if (!hasPython) console.log('   bob stays away until python3 has the client: pip install ./clients/python')

const queue = createWorker(board).task<string>('do')
const titles = ['Design', 'Build', 'Test', 'Release']
let cards = 0
async function addNextCard(): Promise<void> {
  const title = titles[cards++] as string
  console.log(`   planner adds card/${cards}`)
  await addCard(board, cards, title)
  await queue.add(`card/${cards}`, { after: cards === 1 ? [] : [`do/card/${cards - 1}`] })
  await fleet.converged()
}

console.log(
  '\n2. Each card comes with a task, which waits for the one before. An agent on each node takes one from the queue.',
)
for (const agent of hasPython ? [ada, bob, cyd] : [ada, cyd]) {
  await addNextCard()
  await agent()
  await fleet.converged()
}

console.log("\n3. A partition cuts off ada's node. The nodes cannot talk, so ada and cyd both take the next task.")
await addNextCard()
await fleet.partition([0], [1, 2])
await ada()
await cyd()
await fleet.converged({ nodes: [1, 2] })

console.log('\n4. The partition heals. The planner decides the conflicts for ada.')
await fleet.heal()
await fleet.converged()
for await (const { keys, severity, sides } of planner.conflicts.list({ space: 'board', sort: 'due' })) {
  const agents = sides.map(({ name }) => name).sort()
  console.log(`   conflict in ${keys[0]}, severity ${severity}: ${agents.join(' against ')}`)
}
const choice = { kind: 'pick', side: 'ada' } as const
await planner.conflicts.resolveAll({ space: 'board', choice, agent: 'planner', reason: 'ada was first' })
await fleet.converged()

console.log('\n5. All three replicas are equal.')
const { spent, granted } = (await board.budget('tokens').get()).value
console.log(`   plan: ${(await board.text('plan').get()).value.trim().replaceAll('\n', '. ')}`)
console.log(`   tokens: ${spent} of ${granted} spent`)

/** Runs an agent as a process of its own, which knows only the address of its node. */
async function run(program: string, file: string, node: string): Promise<void> {
  const env = { ...process.env, SKEIN_NODE: node }
  const agent = spawn(program, [join(import.meta.dirname, file)], { env, stdio: ['ignore', 'pipe', 'inherit'] })
  agent.stdout.pipe(process.stdout)
  await once(agent, 'close')
  if (agent.exitCode !== 0) throw new Error(`${file} failed`)
}
