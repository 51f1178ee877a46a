/** Faults in taking effects back. Each has a direct test, but the provider's ledger alone must find it. */
import type { Fault } from '../fault.ts'

const tests = ['test/simulation/workflows/workflows.slow.test.ts']

export const compensationFaults: readonly Fault[] = [
  {
    name: 'compensation: a refusal cancels it in silence',
    file: 'src/tasks/worker-requests.ts',
    find: 'if (isCompensation) entry.set(',
    replace: 'if (false) entry.set(',
    tests,
  },
  {
    name: 'compensation: a second undo reuses the cancelled one',
    file: 'src/tasks/compensation.ts',
    find: 'if (existing === undefined) return { name',
    replace: 'if (true) return { name',
    tests,
  },
  {
    name: 'compensation: its effect is done again while it may have acted',
    file: 'src/tasks/decisions.ts',
    find: 'undo || compensatedId(key, task) !== undefined)',
    replace: 'undo)',
    tests,
  },
  {
    name: 'compensation: its success after a cancellation is ignored',
    file: 'src/tasks/compensation.ts',
    find: 'return mark(creators, {',
    replace: 'return mark(creators.filter(({ isUndone }) => isUndone), {',
    tests,
  },
  {
    name: 'compensation: a lost call whose resource is gone counts as a duplicate',
    file: 'src/tasks/task-state.ts',
    find: ' && !wasUndoneBefore(a, b) && !wasUndoneBefore(b, a)',
    replace: '',
    tests,
  },
  {
    name: 'compensation: a resource that is gone counts if the other side reported it too',
    file: 'src/tasks/task-record.ts',
    find: 'if (isNamed(settings) || !attempts.some(',
    replace: 'if (true || !attempts.some(',
    tests,
  },
  {
    name: 'compensation: a later direct caller is not recorded',
    file: 'src/tasks/requests.ts',
    find: "if (phase.kind !== 'cancelled') addRequest(entry, added)",
    replace: '',
    tests,
  },
  {
    name: 'compensation: a direct caller of a nested workflow is not recorded',
    file: 'src/tasks/requests.ts',
    find: '  const phase = phaseOf(added)\n',
    replace: '  if (added.steps.length > 0) return isNew\n  const phase = phaseOf(added)\n',
    tests,
  },
  {
    name: 'compensation: a direct caller that added the step concurrently is not recorded',
    file: 'src/tasks/task-record.ts',
    find: 'input[1] === true)).size > 1',
    replace: 'input[1] === true)).size > 2',
    tests,
  },
  {
    name: "compensation: an operator's retry keeps a step for good",
    file: 'src/tasks/decisions.ts',
    find: 'task.for.length > 0) addWish(entry, task)',
    replace: 'task.for.length > 0) addRequest(entry, task)',
    tests,
  },
  {
    name: 'compensation: a caller beyond a partition is overlooked',
    file: 'src/tasks/task-state.ts',
    find: '!request.isReleased && request.reversals < reversals',
    replace: 'false',
    tests,
  },
  {
    name: 'compensation: a workflow that ended beyond a partition is overlooked after a retry',
    file: 'src/tasks/task-state.ts',
    find: ' || reversals < task.reversals',
    replace: '',
    tests,
  },
  {
    name: 'compensation: a step of an unfinished workflow can be undone',
    file: 'src/tasks/decisions.ts',
    find: "if (phase.kind === 'done') rejectUndoOfReplayedStep(entry, task)",
    replace: '',
    tests,
  },
  {
    name: 'compensation: a workflow gets the result of a nested one whose step was undone',
    file: 'src/tasks/requests.ts',
    find: '  rejectOutdatedResult(step, added)\n',
    replace: '',
    tests,
  },
  {
    name: 'compensation: a worker of an earlier version takes it',
    file: 'src/tasks/compensation.ts',
    find: ', version: taskVersion(task) || undefined',
    replace: '',
    tests,
  },
  {
    name: 'compensation: cancelling an effect in doubt frees its amount',
    file: 'src/tasks/decisions.ts',
    find: '(spend !== undefined || undo ||',
    replace: '(undo ||',
    tests,
  },
]
