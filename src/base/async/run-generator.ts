/** Runs a generator-based operation: executes each output that it yields, and passes the result or error back in. */
export async function runOperation<Output, T>(
  operation: Generator<Output, T, unknown>,
  execute: (output: Output) => Promise<unknown>,
): Promise<T> {
  let step = operation.next()
  while (step.done !== true) {
    let input: unknown
    try {
      input = await execute(step.value)
    } catch (error) {
      step = operation.throw(error)
      continue
    }
    step = operation.next(input)
  }
  return step.value
}
