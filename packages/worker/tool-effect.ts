/** Makes an agent's tool take effect only once, whichever framework calls it. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { SkeinError } from '@skein/core/base'
import type { EffectOptions, TaskWriter } from './task-definition.ts'
import { createWorker, isPurgedResult, type WorkerSpace } from './worker.ts'

/** Frameworks pass a tool additional, framework-specific arguments, which are forwarded to the function. */
type Run<Input, Context extends unknown[], Result> = (input: Input, ...context: Context) => Result | Promise<Result>

const keys = new AsyncLocalStorage<string>()

/** Returns the idempotency key of the current effect, to pass to its provider. Throws outside an effect. */
export function idempotencyKey(): string {
  const key = keys.getStore()
  if (key !== undefined) return key
  throw new SkeinError('invalid_argument', 'idempotencyKey() must be called within an effect')
}

/**
 * Wraps a tool function so that it takes effect only once for each value of `options.key(input)`. If the agent dies and
 * another agent calls the tool again, the second agent receives the stored result. If two calls with the same key have
 * different inputs, the first input is used.
 */
export function effect<Input, Result, Context extends unknown[], Tx extends TaskWriter>(
  space: WorkerSpace<Tx>,
  name: string,
  options: Omit<EffectOptions<Input, Result, Tx>, 'run'>,
  run: Run<Input, Context, Result>,
): (input: Input, ...context: Context) => Promise<Result | string> {
  const contexts = new AsyncLocalStorage<Context>()
  const task = createWorker(space).task<Input, Result>(name, {
    ...options,
    run: (input, attempt) =>
      keys.run(attempt.idempotencyKey, () => run(input, ...(contexts.getStore() ?? ([] as unknown as Context)))),
  })
  return async (input, ...context) => {
    const id = `${name}/${options.key(input)}`
    try {
      const { result, receipt } = await contexts.run(context, async () => {
        try {
          return await task(input)
        } catch (error) {
          const first = isError(error, 'idempotency_conflict') ? await space.tasks.get(id) : undefined
          if (first === undefined) throw error
          return task(first.input as Input)
        }
      })
      return result ?? receipt ?? `${id} was done.`
    } catch (error) {
      if (isPurgedResult(error)) return `${error.message}. Do not try again.`
      if (!isError(error, 'task_escalated')) throw error
      return `The outcome of ${id} is not known yet. It was escalated to an operator. Do not try again.`
    }
  }
}

function isError(error: unknown, code: SkeinError['code']): boolean {
  return error instanceof SkeinError && error.code === code
}
