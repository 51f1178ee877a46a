/** Finds out what a transaction would do, without committing it. */
const rollback = new Error('the dry run is rolled back')

/** Runs `work` in a transaction that is always rolled back. Returns its result, or throws its error. */
export function dryRun<Tx, Result>(
  space: { atomically(work: (tx: Tx) => void): unknown },
  work: (tx: Tx) => Result,
): Result {
  let result: Result | undefined
  try {
    space.atomically((tx) => {
      result = work(tx)
      throw rollback
    })
  } catch (error) {
    if (error !== rollback) throw error
  }
  return result as Result
}
