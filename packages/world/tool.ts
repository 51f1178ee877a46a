/** Makes an agent's tool take effect only once, whichever framework calls it. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { SkeinError } from '../../src/base/errors.ts'
import type { EffectOptions, TaskWriter } from './task.ts'
import { openWorld, type WorldSpace } from './world.ts'

/** Frameworks pass a tool additional, framework-specific arguments, which are forwarded to the function. */
type Run<Input, Context extends unknown[], Result> = (input: Input, ...context: Context) => Result | Promise<Result>

const keys = new AsyncLocalStorage<string>()

/** Returns the idempotency key of the current effect, to pass to its provider. Throws outside an effect. */
export function idempotencyKey(): string {
  const key = keys.getStore()
  if (key !== undefined) return key
  throw new SkeinError('invalid_argument', 'idempotencyKey() is for the function of an effect')
}

/**
 * Wraps a tool function so that it takes effect once per `key` of its arguments. If the agent dies and another calls
 * the tool again, that agent receives the stored result. The arguments of the first call apply.
 */
export function effect<Input, Result, Context extends unknown[], Tx extends TaskWriter>(
  space: WorldSpace<Tx>,
  name: string,
  options: Omit<EffectOptions<Input, Result, Tx>, 'run'>,
  run: Run<Input, Context, Result>,
): (input: Input, ...context: Context) => Promise<Result | string> {
  const contexts = new AsyncLocalStorage<Context>()
  const task = openWorld(space).task<Input, Result>(name, {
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
      if (!isError(error, 'task_asks')) throw error
      return `It is not known yet whether ${id} was done. A person was asked. Do not try again.`
    }
  }
}

function isError(error: unknown, code: SkeinError['code']): boolean {
  return error instanceof SkeinError && error.code === code
}
