// The TypeScript agent. It takes one task; `worker.work()` would keep taking them.
import type { ClientSpace } from 'skein/client'
import { createWorker } from 'skein/worker'
import type { schemas } from './board.ts'

export async function work(board: ClientSpace<typeof schemas>, me: string): Promise<void> {
  const [message] = await board.log('messages').newest(1)
  console.log(`   ${me} (TypeScript) reads "${message}"`)

  // If this agent dies before it has finished the task, another one gets it.
  await using task = await createWorker(board).task<`card/${string}`>('do').next({ waitMs: 25_000 })
  if (task === undefined) return
  const card = await board.record(task.input).get()
  // Unlike a plain write, this fails if another agent has taken over the task.
  await task.write((tx) => tx.record(task.input).set({ status: 'doing', owner: me }))
  console.log(`   ${me} takes ${card.key}`)
  await board.budget('tokens').spend(100, { waitMs: 5_000 })
  // A real agent calls its model here.
  const title = card.value?.title
  // These writes are atomic with the end of the task, so a second attempt never finds half of them.
  await task.finish(undefined, (tx) => {
    tx.text('plan').replace(`${title}: open`, `${title}: done by ${me}`)
    tx.record(task.input).set({ status: 'done' })
    tx.log('messages').append(`${me}: ${card.key} is ready for review`)
  })
}
