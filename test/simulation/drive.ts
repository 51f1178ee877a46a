/** Executes an operation in virtual time. */
import { SkeinError } from '../../src/base/errors.ts'
import { noResponse } from '../../src/tasks/exclusive/arbiter-identity.ts'

/** Responds to an output of an operation later, or fails it. */
export type Carry<Output> = (output: Output, reply: (input?: unknown) => void, fail: (error: unknown) => void) => void

export function drive<Output, T>(
  operation: Generator<Output, T, unknown>,
  carryOut: Carry<Output>,
  then: (result: T) => void = () => undefined,
  failed: (error: SkeinError) => void = () => undefined,
): void {
  const go = (next: () => IteratorResult<Output, T>): void => {
    let step: IteratorResult<Output, T>
    try {
      step = next()
    } catch (error) {
      if (error !== noResponse && !(error instanceof SkeinError)) throw error
      return failed(error as SkeinError)
    }
    if (step.done === true) return then(step.value)
    const reply = (input?: unknown): void => go(() => operation.next(input))
    carryOut(step.value, reply, (error) => go(() => operation.throw(error)))
  }
  go(() => operation.next())
}
