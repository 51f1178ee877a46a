/** Runs a turn of a LangGraph graph so that it survives the loss of the host on which it began. */
import { Command } from '@langchain/langgraph'
import { SkeinSaver } from './langgraph-checkpointer.ts'
import type { Turn, TurnOptions } from './turn.ts'

interface Graph {
  readonly checkpointer?: unknown
  getState(config: object): Promise<{
    readonly values: unknown
    readonly next: readonly string[]
    readonly metadata?: object | undefined
    readonly tasks: readonly { readonly interrupts: readonly { readonly id?: string; readonly value?: unknown }[] }[]
  }>
  invoke(input: never, config: object): Promise<unknown>
  stream(input: never, config: object): Promise<AsyncIterable<unknown>>
}

/**
 * Runs a graph, resuming where an earlier worker left off, and returns its state. Call it in the `run` of a task. An
 * interrupt becomes a question in the console. Other options are passed to `graph.stream`, such as `recursionLimit`,
 * `context` and `callbacks`.
 */
export async function takeTurn<Given extends Graph>(
  graph: Given,
  turn: Turn,
  thread: string,
  input: Exclude<Parameters<Given['invoke']>[0], null>,
  { ifBusy, onEvent, ...options }: TurnOptions & NonNullable<Parameters<Given['stream']>[1]> = {},
): Promise<Awaited<ReturnType<Given['getState']>>['values']> {
  if (graph.checkpointer instanceof SkeinSaver) await graph.checkpointer.beginTurn(thread, turn, ifBusy)
  const names = { ...(options as { configurable?: object }).configurable, thread_id: thread, turn: turn.id }
  const config = { durability: 'sync', ...options, configurable: names, signal: turn.signal }
  const run = async (graphInput: unknown): Promise<void> => {
    for await (const event of await graph.stream(graphInput as never, config)) await onEvent?.(event)
  }
  for (;;) {
    const { values, next, metadata, tasks } = await graph.getState({ configurable: { thread_id: thread } })
    const interrupts = tasks.flatMap(({ interrupts }) => interrupts)
    // Read which turn wrote the last checkpoint. `SkeinSaver` stores the turn's id in each checkpoint's metadata.
    const { turn: last } = (metadata ?? {}) as { readonly turn?: unknown }
    if (last !== turn.id) await run(input)
    else if (interrupts.length > 0) {
      const resume: Record<string, string> = {}
      for (const { id = '', value } of interrupts) resume[id] = await turn.ask(id, textOf(value))
      await run(new Command({ resume }))
    } else if (next.length > 0) await run(null)
    else return values
  }
}

function textOf(value: unknown): string {
  return typeof value === 'string' ? value : JSON.stringify(value)
}
