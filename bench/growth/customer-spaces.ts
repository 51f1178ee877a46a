/** Spaces as an application has them that gives one to each customer. */
import { pump, type ProbedDaemon } from './daemons.ts'

/** The number of spaces that "What fits" publishes. */
export const publishedSpaces = 1_000

/** Creates the spaces from `s${from}` to before `s${to}`, each with three records and a task that waits. */
export async function createCustomerSpaces(daemon: ProbedDaemon, from: number, to: number): Promise<void> {
  await using client = await daemon.connect()
  await pump(to - from, 100, async (index) => {
    const space = client.space(`s${from + index}`)
    await space.transact((tx) => {
      for (const key of ['profile', 'mail/1', 'work/1'])
        tx.record(key).set({ name: `Customer ${index}`, status: 'active', updatedAt: Date.now() })
    })
    await space.tasks.add('welcome/1', { input: { customer: index } })
  })
}
