/** Task commands, for operators and for agents that work from a shell. */
import type { TaskView } from '@skein/core'
import { attemptRow, taskPage, taskRow, type PartialTask } from '@skein/core/tasks'
import { countText, oneLine, valueText, type Value } from '@skein/core/base'
import { responseTimeoutMs, type Client } from '../http-client.ts'
import { CommandRejectedError, UsageError, fieldsOf, integerOption, reasonOption, parseValue } from '../command.ts'
import type { CommandResult, Call, Command } from '../command.ts'
import { factLines, renderResultPage } from '../render-result-page.ts'
import { parseDurationArgument } from './entries.ts'

const space = { name: 'SPACE' } as const
const id = { name: 'ID' } as const
const attempt = { name: 'ATTEMPT' } as const

/**
 * Matches the ids of the housekeeping tasks that reconcilers add by the thousand. `skein tasks` hides these tasks by
 * default.
 */
const housekeepingTaskIds = /^[^/]*:(?:look|sweep|logs)\//

/** Maximum wait of a single long-poll request. */
const maxWaitMs = 20_000

export const taskCommands: readonly Command[] = [
  {
    name: 'tasks',
    acceptsListVerb: true,
    summary: 'list tasks and their states',
    args: [space, { name: 'NAME', optional: true }],
    options: {
      state: { placeholder: 'STATE', help: 'Only tasks in this state.' },
      kind: { placeholder: 'KIND', help: 'Only effects, or only workflows.' },
      by: { placeholder: 'AGENT', help: 'Only tasks that this agent has attempted.' },
      limit: { placeholder: 'COUNT', help: 'Maximum number of tasks to list (100).' },
      all: { help: 'Include the checks and sweeps of reconcilers.' },
    },
    examples: ['skein tasks fleet', 'skein tasks fleet review --state escalated'],
    async run(call) {
      const [inSpace = '', name] = call.args
      const [state, kind, by] = ['state', 'kind', 'by'].map((option) => call.text(option))
      const query = { space: inSpace, name, state, kind, by, limit: integerOption(call, 'limit') }
      const response = await call.client().call('listTasks', query)
      const notes = [
        ...(response.breakers ?? []).map(({ name: taskName, agent: by, state: breakerState, leftMs = 0 }) => {
          const until =
            breakerState === 'open'
              ? `is paused for ${taskName} for another ${Math.ceil(leftMs / 1_000)} s`
              : `is on trial for ${taskName}`
          return oneLine(`${by} ${until}: its recent attempts failed`)
        }),
        ...(response.cursor === undefined ? [] : ['more tasks exist: raise --limit']),
      ]
      const showAll = call.has('all') || name !== undefined || state !== undefined
      const visible = response.tasks.filter(
        (task) => showAll || task.state === 'escalated' || !housekeepingTaskIds.test(task.id),
      )
      const hidden = response.tasks.length - visible.length
      if (hidden > 0) notes.push(`${countText(hidden, 'reconciler check')} hidden: use --all`)
      const page = { title: [], lists: [{ rows: visible.map((task) => taskRow(inSpace, task)) }] }
      return { ...renderResultPage(call, response, page), note: notes.join('\n') }
    },
  },
  {
    name: 'tasks show',
    summary: 'show why a task is in its state, and its attempts',
    description:
      'For an effect, prints the guarantee that holds after a crash and during a partition. For an escalated task, prints the current state at the provider and the commands that decide it, the recommended one first.',
    args: [space, id],
    examples: ['skein tasks show fleet review/43'],
    async run(call) {
      const [inSpace = '', task = ''] = call.args
      const client = call.client()
      const record = await client.call('task', { space: inSpace, task })
      const view =
        record.escalation === undefined ? record : { ...record, ...(await fetchEscalation(client, inSpace, task)) }
      const dependencies = await Promise.all(
        (view.after ?? []).map((dependency) => fetchDependency(client, inSpace, dependency)),
      )
      return renderResultPage(call, view, taskPage(inSpace, view, dependencies))
    },
  },
  {
    name: 'tasks add',
    summary: 'add a task',
    description:
      'ID is the task name and a key, such as review/40. INPUT is FIELD=VALUE pairs, as for `set`, or one value, which is parsed as JSON if possible, otherwise as text. Adding a task again with the same input has no effect, except that --exclusive and --approve apply to it.',
    args: [space, id, { name: 'INPUT', repeatable: true, optional: true }],
    options: {
      priority: { placeholder: 'NUMBER', help: 'From 0 (first) to 4 (last) (2).' },
      in: { placeholder: 'TIME', help: 'Delay the start by this time.' },
      after: { placeholder: 'ID', repeatable: true, help: 'Start only after this task is done.' },
      attempts: { placeholder: 'COUNT', help: 'Escalate after this many failed attempts (5).' },
      lease: { placeholder: 'TIME', help: 'An attempt is lost after this long without a heartbeat (30s).' },
      effect: { help: 'The task is an external effect, so a lost attempt is not retried blindly.' },
      'idempotency-window': {
        placeholder: 'TIME',
        help: 'The task is an effect, and its provider deduplicates calls by idempotency key for this long.',
      },
      'visibility-delay': {
        placeholder: 'TIME',
        help: 'The task is an effect, and its provider can be queried for a new resource after at most this delay.',
      },
      exclusive: { help: 'Only one node at a time works on the task, even during a partition. Requires an arbiter.' },
      approve: { help: 'Require approval before the first attempt.' },
      spend: { placeholder: 'BUDGET=AMOUNT', help: 'Reserved when the task starts, and spent when it is done.' },
      ask: {
        placeholder: 'QUESTION',
        help: 'Make the task a question. No worker runs it, and its result is the answer.',
      },
      option: {
        placeholder: 'ANSWER',
        repeatable: true,
        help: 'A valid answer. Without options, any text is accepted.',
      },
      undo: { help: 'The result can be compensated by the task NAME:undo.' },
      every: {
        placeholder: 'CRON',
        help: 'Run on a schedule. Each run is a separate task, ID/TIME. `tasks cancel` stops the schedule.',
      },
      zone: { placeholder: 'NAME', help: 'The time zone of --every, such as Europe/Berlin (UTC).' },
      missed: { placeholder: 'WHICH', help: 'Which missed runs of --every to make up for: last, all or none (last).' },
      wait: { placeholder: 'TIME', help: 'Wait for the result, and print it.' },
    },
    examples: [
      'skein tasks add fleet report/daily --every "0 9 * * 1-5" --zone Europe/Berlin',
      'skein tasks add fleet review/40 pr=40',
      'skein tasks add fleet report/7 --in 2h --after review/40',
      'skein tasks add shop refund/o-9 \'{"amount": 40}\' --idempotency-window 24h --approve --spend refunds=40',
      'skein tasks add shop close/7 --ask "Close the account of acme?" --option yes --option no',
    ],
    async run(call) {
      const [inSpace = '', task = '', ...input] = call.args
      const [delay, after] = [call.text('in'), call.texts('after')]
      const client = call.client()
      const response = await client.call('addTask', {
        space: inSpace,
        task,
        input: parseFieldsOrValue(input),
        priority: integerOption(call, 'priority'),
        ...(delay !== undefined && { notBefore: Date.now() + parseDurationArgument(delay, 's') }),
        ...(after.length > 0 && { after }),
        ...parseTaskSettings(call),
      })
      if (!response.added && call.has('approve') && !call.has('every')) await checkApproval(client, inSpace, task)
      const wait = call.text('wait')
      if (wait !== undefined) return awaitTaskResult(client, inSpace, task, parseDurationArgument(wait, 's'))
      return { data: response, text: response.added ? 'added' : 'already exists with the same input' }
    },
  },
  {
    name: 'tasks next',
    summary: 'take the next task',
    description:
      'Prints the task and its attempt id. Run `tasks heartbeat` before the lease expires, and end with `tasks finish`. Exits with 1 if there is no task. For an effect, also prints the idempotency key and whether an earlier attempt may have taken effect. In that case, check the provider first, or finish with `--unknown`.',
    args: [space, { name: 'NAME', repeatable: true }],
    options: {
      wait: { placeholder: 'TIME', help: 'Wait for a task (0s).' },
      lease: { placeholder: 'TIME', help: 'The task is reassigned after this long without a heartbeat (30s).' },
    },
    examples: ['skein tasks next fleet review --wait 20s --lease 10m --json'],
    async run(call) {
      const [inSpace = '', ...names] = call.args
      const waitMs = parseDurationArgument(call.text('wait') ?? '0s', 's')
      const lease = call.text('lease')
      const leaseMs = lease === undefined ? undefined : parseDurationArgument(lease, 's')
      const requestOptions = { timeoutMs: responseTimeoutMs + waitMs, signal: call.stop }
      const { task } = await call.client().call('nextTask', { space: inSpace, names, waitMs, leaseMs }, requestOptions)
      if (task === undefined) return { data: null, text: 'no task is ready', ok: false }
      const lines = [
        `${task.id}  ${task.attempt}`,
        valueText(task.input),
        ...(task.isDoubtful === undefined ? [] : [`idempotency key  ${task.idempotencyKey}`]),
        ...(task.isDoubtful === true ? ['An earlier attempt may have taken effect: check the provider first.'] : []),
        ...(task.isAccepted === true
          ? ['The provider has accepted an earlier call: check for its result, and do not call again.']
          : []),
        ...factLines(task.previousAttempts.map(attemptRow)),
      ]
      return { data: task, text: lines.map(oneLine).join('\n') }
    },
  },
  {
    name: 'tasks heartbeat',
    summary: 'renew the lease of an attempt',
    args: [space, id, attempt],
    options: { note: { placeholder: 'VALUE', help: 'A note for the next attempt, should this one fail.' } },
    examples: ['skein tasks heartbeat fleet review/40 1-3f2a0c0 --note "read 3 files"'],
    run: async (call) => {
      const note = call.text('note')
      const heartbeat = { ...attemptArgs(call), ...(note !== undefined && { note: parseFieldsOrValue([note]) }) }
      return { data: await call.client().call('heartbeatTask', heartbeat), text: 'lease renewed' }
    },
  },
  {
    name: 'tasks finish',
    summary: 'end an attempt with a result or an error',
    description:
      'RESULT is written like the INPUT of `tasks add`. For an effect, an error does not prove that the provider did nothing. Pass --rejected if it certainly did nothing.',
    args: [space, id, attempt, { name: 'RESULT', repeatable: true, optional: true }],
    options: {
      receipt: { placeholder: 'TEXT', help: "The provider's id for the resource that the effect created." },
      error: { placeholder: 'TEXT', help: 'The attempt failed.' },
      rejected: { help: 'With --error: the effect certainly did not happen.' },
      'non-retryable': { help: 'With --error: the call was rejected, and a retry would be too. Cancels the task.' },
      unknown: { help: 'The outcome of the effect cannot be determined. Escalates the task.' },
      later: { placeholder: 'TIME', help: 'Nothing was done. Postpones the task by this time.' },
    },
    examples: [
      'skein tasks finish fleet review/40 1-3f2a0c0 merge',
      'skein tasks finish shop refund/o-9 1-3f2a0c0 --receipt re_51',
      'skein tasks finish shop refund/o-9 1-3f2a0c0 --error "no such order" --rejected',
    ],
    run: async (call) => {
      const outcome = { ...attemptArgs(call), ...parseOutcome(call) }
      return { data: await call.client().call('finishTask', outcome), text: 'finished' }
    },
  },
  {
    name: 'tasks decide',
    summary: 'decide an escalated task',
    description:
      '`tasks show` prints the reason for the escalation and the available choices. For a task that is done, the choice `reopen` rejects its result or answer, so that it is run or asked again. An effect that has an undo cannot be reopened.',
    args: [space, id, { name: 'CHOICE', repeatable: true }],
    options: reasonOption,
    examples: ['skein tasks decide fleet review/43 retry', 'skein tasks decide shop refund/o-9 done re_51'],
    run: (call) => decideEscalation(call, call.args.slice(2).join(' ')),
  },
  {
    name: 'tasks retry',
    summary: 'retry a task',
    args: [space, id],
    options: reasonOption,
    examples: ['skein tasks retry fleet review/43 --reason "the token is renewed"'],
    run: (call) => decideEscalation(call, 'retry', { summary: `retrying ${call.args[1]}` }),
  },
  {
    name: 'tasks cancel',
    summary: 'cancel a task, by deciding `drop`',
    description:
      'An effect that may have happened is escalated if it has a cost or an undo, and its amount stays reserved. Check the provider, and answer with `tasks decide`.',
    args: [space, id],
    options: reasonOption,
    examples: ['skein tasks cancel fleet review/43 --reason "the pull request was closed"'],
    run: async (call) => {
      const [inSpace = '', task = ''] = call.args
      const { escalation, spend } = await call.client().call('task', { space: inSpace, task })
      if (escalation?.reason !== 'unknown') return decideEscalation(call, 'drop', { summary: `cancelled ${task}` })
      const consequence = spend === undefined ? 'it stays escalated' : 'its amount stays reserved'
      const text = `${task} may have happened, so ${consequence}. If the provider does not have it, run: skein tasks decide ${inSpace} ${task} drop --reason "the provider does not have it"`
      return { data: { decided: false }, text, ok: false }
    },
  },
  {
    name: 'tasks undo',
    summary: 'compensate a completed task',
    description:
      'Applies only to tasks that were added with an undo, and to workflows, whose steps are compensated in reverse order. It is refused for a step of a workflow that has not finished, which would run it again, and for a step of a nested workflow.',
    args: [space, id],
    options: reasonOption,
    examples: ['skein tasks undo shop refund/o-9 --reason "the wrong customer"'],
    run: (call) => decideEscalation(call, 'undo', { summary: `undoing ${call.args[1]}` }),
  },
  {
    name: 'tasks release',
    summary: 'force-release an exclusive task from a node whose disk is lost',
    description:
      'Without --yes, only prints the risk. A node that is temporarily unreachable needs no release: other nodes take over its tasks after a minute.',
    args: [space, id],
    options: {
      from: { placeholder: 'NODE', help: 'The node that holds the task, as printed by `tasks show`.' },
      yes: { help: 'Release the task.' },
      ...reasonOption,
    },
    examples: ['skein tasks release shop refund/9 --from 6dedb4efc6684685 --yes'],
    run: async (call) => {
      const [[inSpace = '', task = ''], from] = [call.args, call.text('from')]
      if (from === undefined) throw new UsageError('--from NODE is required')
      if (!call.has('yes')) {
        const text = `--yes would let other nodes continue ${task}. If node ${from} is still running it, it may happen twice.`
        return { data: { released: false }, text, ok: false }
      }
      const request = { space: inSpace, task, from, reason: call.text('reason') }
      return { data: await call.client().call('releaseTask', request), text: 'released' }
    },
  },
]

/** Parses FIELD=VALUE pairs, or one value. A sentence, a URL or JSON that contains `=` is a value. */
function parseFieldsOrValue(words: readonly string[]): Value {
  if (words.length === 0) return null
  if (words.every((word) => /^(?:[\p{L}\p{N}_.-]|\\\.)+=/u.test(word))) return fieldsOf(words) as Value
  if (words.length > 1) throw new UsageError(`pass FIELD=VALUE pairs or one quoted value, not ${words.join(' ')}`)
  return parseValue(words[0] as string)
}

/** Parses the settings of a new task from the options. */
function parseTaskSettings(call: Call) {
  const time = (option: string): number | undefined => {
    const text = call.text(option)
    return text === undefined ? undefined : parseDurationArgument(text, 's')
  }
  const [idempotencyWindowMs, visibilityDelayMs] = [time('idempotency-window'), time('visibility-delay')]
  const isEffect = call.has('effect') || (idempotencyWindowMs ?? visibilityDelayMs) !== undefined
  const [, budget, amount] = /^(.+)=(\d+)$/.exec(call.text('spend') ?? '') ?? []
  if (call.has('spend') && budget === undefined)
    throw new UsageError('--spend must be BUDGET=AMOUNT, such as refunds=40')
  const [question, options] = [call.text('ask'), call.texts('option')]
  const [cron, timeZone, missed] = [call.text('every'), call.text('zone'), call.text('missed')]
  if (cron === undefined && (timeZone ?? missed) !== undefined)
    throw new UsageError('--zone and --missed require --every')
  if (question === undefined && options.length > 0) throw new UsageError('--option requires --ask')
  return {
    attempts: integerOption(call, 'attempts'),
    leaseMs: time('lease'),
    ...(isEffect && { effect: { idempotencyWindowMs, visibilityDelayMs } }),
    ...(call.has('exclusive') && { exclusive: true }),
    ...(call.has('approve') && { approve: true }),
    ...(budget !== undefined && { spend: { budget, amount: Number(amount) } }),
    ...(question !== undefined && { ask: { question, ...(options.length > 0 && { options }) } }),
    ...(call.has('undo') && { undo: true }),
    ...(cron !== undefined && { every: { cron, timeZone, missed } }),
  }
}

/** Throws unless an existing task awaits an approval, or has got its answer. */
async function checkApproval(client: Client, inSpace: string, task: string): Promise<void> {
  const { escalation, decision, state } = await client.call('task', { space: inSpace, task })
  if (escalation?.reason === 'approve' || decision?.choice === 'yes' || decision?.choice === 'no') return
  throw new CommandRejectedError(
    'idempotency_conflict',
    `${task} already exists and is ${state}, so it does not await an approval`,
    'To require an approval, add the task under another key.',
  )
}

/** Waits up to `waitMs` for a task's result. Returns early if the task is escalated or cancelled. */
export async function awaitTaskResult(
  client: Client,
  space: string,
  id: string,
  waitMs: number,
): Promise<CommandResult> {
  for (const untilMs = Date.now() + waitMs; ;) {
    const leftMs = Math.min(maxWaitMs, Math.max(0, untilMs - Date.now()))
    const task = await client.call(
      'task',
      { space, task: id, waitMs: leftMs },
      { timeoutMs: responseTimeoutMs + leftMs },
    )
    if (task.isResultPurged === true)
      return { data: task, text: `${id} was done, but its result was purged`, ok: false }
    if (task.state === 'done') return { data: task, text: valueText(task.result) }
    const isBlocked = task.state === 'escalated' || task.state === 'cancelled'
    if (isBlocked || leftMs === 0) return { data: task, text: oneLine(`${id} is not done: ${task.summary}`), ok: false }
  }
}

/** Parses the outcome of an attempt from RESULT and the options. */
function parseOutcome(call: Call) {
  const [error, later, receipt, result] = [
    call.text('error'),
    call.text('later'),
    call.text('receipt'),
    call.args.slice(3),
  ]
  const [isUnknown, isNonRetryable] = [call.has('unknown'), call.has('non-retryable')]
  const isRejected = isNonRetryable || call.has('rejected')
  const isDone = result.length > 0 || receipt !== undefined
  if ([isDone, error !== undefined && !isUnknown, isUnknown, later !== undefined].filter(Boolean).length > 1) {
    throw new UsageError('pass only one of RESULT (optionally with --receipt), --error, --unknown and --later')
  }
  const rejectionFlag = isNonRetryable ? '--non-retryable' : '--rejected'
  if (isRejected && error === undefined) throw new UsageError(`${rejectionFlag} requires --error TEXT`)
  if (isRejected && isUnknown) throw new UsageError(`pass only one of ${rejectionFlag} and --unknown`)
  if (isUnknown) return { isUnknown, error }
  if (error !== undefined)
    return { error, ...(isRejected && { isRejected }), ...(isNonRetryable && { isNonRetryable }) }
  if (later !== undefined) return { laterMs: parseDurationArgument(later, 's') }
  return { result: parseFieldsOrValue(result), receipt }
}

/**
 * Asks the node to verify an escalated task, and returns the escalation with the fresh observation. Returns an empty
 * object if the node rejects the request, as it does if the caller's token may not decide the task.
 */
async function fetchEscalation(client: Client, space: string, task: string): Promise<Pick<TaskView, 'escalation'>> {
  try {
    const { escalation } = await client.call('verifyTask', { space, task })
    return escalation === undefined ? {} : { escalation }
  } catch (error) {
    if (error instanceof CommandRejectedError) return {}
    throw error
  }
}

/**
 * Fetches a task that another task depends on. If the node rejects the request, for example because the token may not
 * read the task, returns only the task's id and the error message.
 */
async function fetchDependency(client: Client, space: string, task: string): Promise<PartialTask> {
  try {
    return await client.call('task', { space, task })
  } catch (error) {
    if (error instanceof CommandRejectedError) return { id: task, summary: error.message }
    throw error
  }
}

/** Returns the attempt named on the command line. */
function attemptArgs({ args: [inSpace = '', task = '', attemptId = ''] }: Call) {
  return { space: inSpace, task, attempt: attemptId }
}

/** Decides an escalated task, by default the one named on the command line. The output begins with `summary`. */
export async function decideEscalation(
  call: Call,
  choice: string,
  { task = call.args[1] ?? '', summary = 'decided' }: { readonly task?: string; readonly summary?: string } = {},
): Promise<CommandResult> {
  const request = { space: call.args[0] ?? '', task, choice, reason: call.text('reason') }
  const data = await call.client().call('decideTask', request)
  return { data, text: data.effect === undefined ? summary : `${summary}. ${data.effect}` }
}
