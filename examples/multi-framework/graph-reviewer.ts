/** A graph of LangGraph.js that reviews the notes. Its state is kept by the fleet, so any host can continue it. */
import { Annotation, END, START, StateGraph } from '@langchain/langgraph'
import { connect, SkeinError } from 'skein/client'
import { SkeinSaver } from 'skein/langgraph'
import { createWorker } from 'skein/worker'
import { ask } from './chat.ts'

const client = await connect({ agent: 'graph-reviewer' })
const space = client.space('fleet')

const State = Annotation.Root({
  text: Annotation<string>,
  version: Annotation<string>,
  verdict: Annotation<string>,
  title: Annotation<string>,
})
const graph = new StateGraph(State)
  .addNode('read', async () => {
    const { value, version } = await space.text('notes').get()
    return { text: value, version }
  })
  .addNode('judge', async ({ text }) => {
    const verdict = await ask(`Is anything wrong in these release notes? Answer in five words.\n${text}`)
    console.log(`has read the notes: ${verdict}`)
    return { verdict }
  })
  .addNode('name', async ({ text }) => ({ title: await ask(`Reply with a title of three words for:\n${text}`) }))
  .addEdge(START, 'read')
  .addEdge('read', 'judge')
  .addEdge('judge', 'name')
  .addEdge('name', END)
  .compile({ checkpointer: new SkeinSaver(client.space('graphs')) })

const world = createWorker(space)
world.task('review', {
  key: (key: string) => key,
  run: async (id, attempt) => {
    const thread = { configurable: { thread_id: id }, durability: 'sync', signal: attempt.signal } as const
    const { next } = await graph.getState(thread)
    if (next.length > 0) console.log(`continues the graph at "${next.join()}"`)
    // Null continues a graph that another process has begun.
    let state = await graph.invoke(next.length > 0 ? null : {}, thread)
    await space.budget('lines').spend(1, { waitMs: 10_000 })
    for (;;) {
      const { version, verdict, title } = state
      try {
        // The approval applies only to the version of the notes that was reviewed.
        await attempt.write(
          (tx) => {
            tx.text('notes').insert(0, `# ${title}\n`)
            tx.record('review/notes').set({ verdict })
          },
          { basedOn: { notes: version } },
        )
        console.log(`approves the notes, and calls them "${title}"`)
        return verdict
      } catch (error) {
        if (!(error instanceof SkeinError && error.code === 'version_mismatch')) throw error
        console.log(`is rejected, and reviews again: ${error.message}`)
        state = await graph.invoke({}, thread)
      }
    }
  },
})
await world.work()
