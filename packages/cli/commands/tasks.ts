/** Task commands, for operators and for agents that work from a shell. */
import type { TaskView } from '../../../src/tasks/view.ts'
import { attemptRow, taskPage, taskRow, type PartialTask } from '../../../src/service/words/tasks.ts'
import { countText, oneLine, valueText } from '../../../src/base/readable.ts'
import { responseTimeoutMs, type Client } from '../client.ts'
import { CommandRejectedError, UsageError, integerOption, reasonOption, parseValue } from '../command.ts'
import type { CommandResult, Call, Command } from '../command.ts'
import { factLines, renderResultPage } from '../told.ts'
import { parseDurationArgument } from './entries.ts'

const space = { name: 'SPACE' } as const
const id = { name: 'ID' } as const
const attempt = { name: 'ATTEMPT' } as const

/** Housekeeping tasks that reconcilers add by the thousand; hidden by default. */
const housekeepingTaskIds = /^[^/]*:(?:look|sweep|logs)\//

/** Maximum wait of a single long-poll request. */
const maxWaitMs = 20_000

export const taskCommands: readonly Command[] = [
  {
    name: 'tasks',
    says: 'list tasks and their states',
    args: [space, { name: 'NAME', optional: true }],
    options: {
      state: { takes: 'STATE', help: 'Only tasks in this state.' },
      kind: { takes: 'KIND', help: 'Only effects, or only workflows.' },
      by: { takes: 'AGENT', help: 'Only tasks at which this agent made an attempt.' },
      limit: { takes: 'COUNT', help: 'How many to list (100).' },
      all: { help: 'Also the looks and sweeps of reconcilers.' },
    },
    examples: ['skein tasks fleet', 'skein tasks fleet review --state asking'],
    async run(call) {
      const [inSpace = '', name] = call.args
      const [state, kind, by] = ['state', 'kind', 'by'].map((option) => call.text(option))
      const query = { space: inSpace, name, state, kind, by, limit: integerOption(call, 'limit') }
      const response = await call.client().call('listTasks', query)
      const notes = [
        ...(response.breakers ?? []).map(({ name: taskName, agent: by, state: breakerState, leftMs = 0 }) => {
          const until =
            breakerState === 'open'
              ? `gets no ${taskName} for ${Math.ceil(leftMs / 1_000)} s`
              : `is tried again with ${taskName}`
          return oneLine(`${by} ${until}: its last ones failed`)
        }),
        ...(response.cursor === undefined ? [] : ['there are more: --limit']),
      ]
      const showAll = call.has('all') || name !== undefined || state !== undefined
      const visible = response.tasks.filter(
        (task) => showAll || task.state === 'asking' || !housekeepingTaskIds.test(task.id),
      )
      const hidden = response.tasks.length - visible.length
      if (hidden > 0) notes.push(`${countText(hidden, 'look')} at things outside: --all`)
      const page = { title: [], lists: [{ rows: visible.map((task) => taskRow(inSpace, task)) }] }
      return { ...renderResultPage(call, response, page), note: notes.join('\n') }
    },
  },
  {
    name: 'tasks show',
    says: 'show why a task is in its state, and what its attempts did',
    more: 'Of an effect it prints the promise: what holds after a crash and while the network is cut, and why. Of a question it prints what is there now, and the commands that answer it, the recommended one first.',
    args: [space, id],
    examples: ['skein tasks show fleet review/43'],
    async run(call) {
      const [inSpace = '', task = ''] = call.args
      const client = call.client()
      const record = await client.call('task', { space: inSpace, task })
      const view =
        record.question === undefined ? record : { ...record, ...(await fetchEscalation(client, inSpace, task)) }
      const dependencies = await Promise.all(
        (view.after ?? []).map((dependency) => fetchDependency(client, inSpace, dependency)),
      )
      return renderResultPage(call, view, taskPage(inSpace, view, dependencies))
    },
  },
  {
    name: 'tasks add',
    says: 'add a task',
    more: 'ID is the name of the task and a key, such as review/40. INPUT is read as JSON if possible, otherwise as text. Adding a task again with the same input changes nothing.',
    args: [space, id, { name: 'INPUT', optional: true }],
    options: {
      priority: { takes: 'NUMBER', help: '0 comes first, 4 last (2).' },
      in: { takes: 'TIME', help: 'Not before this time has passed.' },
      after: { takes: 'ID', many: true, help: 'Only after this task is done.' },
      attempts: { takes: 'COUNT', help: 'Ask somebody after so many failed attempts (5).' },
      lease: { takes: 'TIME', help: 'An attempt is lost after this time without a sign of life (30s).' },
      effect: { help: 'It changes something outside, so a lost attempt is not repeated blindly.' },
      'key-for': {
        takes: 'TIME',
        help: 'An effect whose provider recognises a repeated call by its idempotency key, for this time.',
      },
      'find-after': {
        takes: 'TIME',
        help: 'An effect whose provider can be asked for what was made, which shows after this time at the latest.',
      },
      exclusive: { help: 'One node at a time works on it, also while the network is cut. The fleet needs an arbiter.' },
      approve: { help: 'Somebody must agree before the first attempt.' },
      spend: { takes: 'BUDGET=AMOUNT', help: 'Reserved when it begins, and spent when it is done.' },
      ask: { takes: 'QUESTION', help: 'Nobody works on it: its result is the answer to this question.' },
      option: { takes: 'ANSWER', many: true, help: 'A possible answer. Without any, every text is one.' },
      undo: { help: 'The result can be taken back, by the task NAME:undo.' },
      every: { takes: 'CRON', help: 'Repeat it: each run is a task of its own, ID/TIME. `tasks drop` ends that.' },
      zone: { takes: 'NAME', help: 'The time zone of --every, such as Europe/Berlin (UTC).' },
      missed: { takes: 'WHICH', help: 'Which missed runs of --every are made up for: last, all or none (last).' },
      wait: { takes: 'TIME', help: 'Wait for the result, and print it.' },
    },
    examples: [
      'skein tasks add fleet report/daily --every "0 9 * * 1-5" --zone Europe/Berlin',
      'skein tasks add fleet review/40 \'{"pr": 40}\'',
      'skein tasks add fleet report/7 --in 2h --after review/40',
      'skein tasks add shop refund/o-9 \'{"amount": 40}\' --key-for 24h --approve --spend refunds=40',
      'skein tasks add shop close/7 --ask "Close the account of acme?" --option yes --option no',
    ],
    async run(call) {
      const [inSpace = '', task = '', input = 'null'] = call.args
      const [delay, after] = [call.text('in'), call.texts('after')]
      const client = call.client()
      const response = await client.call('addTask', {
        space: inSpace,
        task,
        input: parseValue(input),
        priority: integerOption(call, 'priority'),
        ...(delay !== undefined && { notBefore: Date.now() + parseDurationArgument(delay, 's') }),
        ...(after.length > 0 && { after }),
        ...parseTaskSettings(call),
      })
      const wait = call.text('wait')
      if (wait !== undefined) return awaitTaskResult(client, inSpace, task, parseDurationArgument(wait, 's'))
      return { data: response, text: response.added ? 'added' : 'it existed already, with the same input' }
    },
  },
  {
    name: 'tasks next',
    says: 'take the next task',
    more: 'Prints the task and its attempt. Call `tasks keep` before the lease is over, and end with `tasks finish`. Exits with 1 if there is no task. Of an effect it prints the idempotency key for the provider, and whether an earlier attempt may have acted. Then look at the provider first, or end with `--unknown`.',
    args: [space, { name: 'NAME', many: true }],
    options: {
      wait: { takes: 'TIME', help: 'Wait for a task (0s).' },
      lease: { takes: 'TIME', help: 'The next worker gets the task after this time without a sign of life (30s).' },
    },
    examples: ['skein tasks next fleet review --wait 20s --lease 10m --json'],
    async run(call) {
      const [inSpace = '', ...names] = call.args
      const waitMs = parseDurationArgument(call.text('wait') ?? '0s', 's')
      const lease = call.text('lease')
      const leaseMs = lease === undefined ? undefined : parseDurationArgument(lease, 's')
      const requestOptions = { timeoutMs: responseTimeoutMs + waitMs, signal: call.stop }
      const { task } = await call.client().call('nextTask', { space: inSpace, names, waitMs, leaseMs }, requestOptions)
      if (task === undefined) return { data: null, text: 'no task can be taken now', yes: false }
      const lines = [
        `${task.id}  ${task.attempt}`,
        valueText(task.input),
        ...(task.isDoubtful === undefined ? [] : [`idempotency key  ${task.idempotencyKey}`]),
        ...(task.isDoubtful === true ? ['An earlier attempt may have acted: look at the provider first.'] : []),
        ...(task.isAccepted === true ? ['The provider has accepted an earlier call: only look for the result.'] : []),
        ...factLines(task.before.map(attemptRow)),
      ]
      return { data: task, text: lines.map(oneLine).join('\n') }
    },
  },
  {
    name: 'tasks keep',
    says: 'show that an attempt is alive',
    args: [space, id, attempt],
    options: { note: { takes: 'VALUE', help: 'For the next attempt, should this one fail.' } },
    examples: ['skein tasks keep fleet review/40 1-3f2a0c0 --note "read 3 files"'],
    run: async (call) => {
      const note = call.text('note')
      const heartbeat = { ...attemptArgs(call), ...(note !== undefined && { note: parseValue(note) }) }
      return { data: await call.client().call('keepTask', heartbeat), text: 'kept' }
    },
  },
  {
    name: 'tasks finish',
    says: 'end an attempt with a result or an error',
    more: 'An error of an effect proves nothing: the provider may have acted. Say --not-done if it certainly has not.',
    args: [space, id, attempt, { name: 'RESULT', optional: true }],
    options: {
      receipt: { takes: 'TEXT', help: "The provider's name for what the effect made." },
      error: { takes: 'TEXT', help: 'The attempt failed.' },
      'not-done': { help: 'With --error: the effect has certainly not happened.' },
      'for-good': { help: 'With --error: it was refused, and would be again. The task is dropped.' },
      unknown: { help: 'Nothing can tell whether the effect happened, so somebody has to decide.' },
      later: { takes: 'TIME', help: 'Nothing was done: the task can be taken again after this time.' },
    },
    examples: [
      'skein tasks finish fleet review/40 1-3f2a0c0 merge',
      'skein tasks finish shop refund/o-9 1-3f2a0c0 --receipt re_51',
      'skein tasks finish shop refund/o-9 1-3f2a0c0 --error "no such order" --not-done',
    ],
    run: async (call) => {
      const outcome = { ...attemptArgs(call), ...parseOutcome(call) }
      return { data: await call.client().call('finishTask', outcome), text: 'finished' }
    },
  },
  {
    name: 'tasks answer',
    says: 'decide about a task that asks',
    more: '`tasks show` prints the question and the possible answers.',
    args: [space, id, { name: 'ANSWER', many: true }],
    options: reasonOption,
    examples: ['skein tasks answer fleet review/43 retry', 'skein tasks answer shop refund/o-9 done re_51'],
    run: (call) => decideEscalation(call, call.args.slice(2).join(' ')),
  },
  {
    name: 'tasks retry',
    says: 'let a task be tried again',
    args: [space, id],
    options: reasonOption,
    examples: ['skein tasks retry fleet review/43 --reason "the token is renewed"'],
    run: (call) => decideEscalation(call, 'retry'),
  },
  {
    name: 'tasks drop',
    says: 'decide that a task is not to be done',
    args: [space, id],
    options: reasonOption,
    examples: ['skein tasks drop fleet review/43 --reason "the pull request was closed"'],
    run: (call) => decideEscalation(call, 'drop'),
  },
  {
    name: 'tasks undo',
    says: 'have a finished task taken back',
    more: 'Only of tasks that were added with an undo, and of workflows, whose steps are taken back in reverse.',
    args: [space, id],
    options: reasonOption,
    examples: ['skein tasks undo shop refund/o-9 --reason "the wrong customer"'],
    run: (call) => decideEscalation(call, 'undo'),
  },
  {
    name: 'tasks release',
    says: 'take a task from the only node that may do it, if its disk is lost',
    more: 'Without --yes it only says what may happen. A node that is away for a while needs no release: others get its tasks after a minute.',
    args: [space, id],
    options: {
      from: { takes: 'NODE', help: 'The node that has the task, as `tasks show` names it.' },
      yes: { help: 'Release it.' },
      ...reasonOption,
    },
    examples: ['skein tasks release shop refund/9 --from 6dedb4efc6684685 --yes'],
    run: async (call) => {
      const [[inSpace = '', task = ''], from] = [call.args, call.text('from')]
      if (from === undefined) throw new UsageError('--from NODE is missing')
      if (!call.has('yes')) {
        const text = `--yes would let other nodes go on with ${task}. If node ${from} is still at work, it may then happen twice.`
        return { data: { released: false }, text }
      }
      const request = { space: inSpace, task, from, reason: call.text('reason') }
      return { data: await call.client().call('releaseTask', request), text: 'released' }
    },
  },
]

/** Parses the settings of a new task from the options. */
function parseTaskSettings(call: Call) {
  const time = (option: string): number | undefined => {
    const text = call.text(option)
    return text === undefined ? undefined : parseDurationArgument(text, 's')
  }
  const [keyForMs, findAfterMs] = [time('key-for'), time('find-after')]
  const isEffect = call.has('effect') || (keyForMs ?? findAfterMs) !== undefined
  const [, budget, amount] = /^(.+)=(\d+)$/.exec(call.text('spend') ?? '') ?? []
  if (call.has('spend') && budget === undefined) throw new UsageError('--spend is BUDGET=AMOUNT, such as refunds=40')
  const [question, options] = [call.text('ask'), call.texts('option')]
  const [cron, timeZone, missed] = [call.text('every'), call.text('zone'), call.text('missed')]
  if (cron === undefined && (timeZone ?? missed) !== undefined) throw new UsageError('--zone and --missed need --every')
  if (question === undefined && options.length > 0) throw new UsageError('--option needs --ask')
  return {
    attempts: integerOption(call, 'attempts'),
    leaseMs: time('lease'),
    ...(isEffect && { effect: { keyForMs, findAfterMs } }),
    ...(call.has('exclusive') && { exclusive: true }),
    ...(call.has('approve') && { approve: true }),
    ...(budget !== undefined && { spend: { budget, amount: Number(amount) } }),
    ...(question !== undefined && { ask: { question, ...(options.length > 0 && { options }) } }),
    ...(call.has('undo') && { undo: true }),
    ...(cron !== undefined && { every: { cron, timeZone, missed } }),
  }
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
    if (task.state === 'done') return { data: task, text: valueText(task.result) }
    const isBlocked = task.state === 'asking' || task.state === 'dropped'
    if (isBlocked || leftMs === 0) return { data: task, text: oneLine(`${id} is not done: ${task.says}`), yes: false }
  }
}

/** Parses the outcome of an attempt from RESULT and the options. */
function parseOutcome(call: Call) {
  const [error, later, receipt, result] = [call.text('error'), call.text('later'), call.text('receipt'), call.args[3]]
  const [isUnknown, isForGood] = [call.has('unknown'), call.has('for-good')]
  const isNotDone = isForGood || call.has('not-done')
  const isDone = result !== undefined || receipt !== undefined
  if ([isDone, error !== undefined && !isUnknown, isUnknown, later !== undefined].filter(Boolean).length > 1) {
    throw new UsageError('give one of RESULT (perhaps with --receipt), --error, --unknown and --later')
  }
  const rejectionFlag = isForGood ? '--for-good' : '--not-done'
  if (isNotDone && error === undefined) throw new UsageError(`${rejectionFlag} needs --error TEXT: say why`)
  if (isNotDone && isUnknown) throw new UsageError(`give one of ${rejectionFlag} and --unknown`)
  if (isUnknown) return { isUnknown, error }
  if (error !== undefined) return { error, ...(isNotDone && { isNotDone }), ...(isForGood && { isForGood }) }
  if (later !== undefined) return { laterMs: parseDurationArgument(later, 's') }
  return { result: parseValue(result ?? 'null'), receipt }
}

/** Fetches the task's escalation with a fresh observation. Returns no fields if the token may not decide it. */
async function fetchEscalation(client: Client, space: string, task: string): Promise<Pick<TaskView, 'question'>> {
  try {
    const { question } = await client.call('lookAtTask', { space, task })
    return question === undefined ? {} : { question }
  } catch (error) {
    if (error instanceof CommandRejectedError) return {}
    throw error
  }
}

/** Fetches a dependency of a task, or a placeholder if the token may not read it. */
async function fetchDependency(client: Client, space: string, task: string): Promise<PartialTask> {
  try {
    return await client.call('task', { space, task })
  } catch (error) {
    if (error instanceof CommandRejectedError) return { id: task, says: error.message }
    throw error
  }
}

/** Returns the attempt named on the command line. */
function attemptArgs({ args: [inSpace = '', task = '', attemptId = ''] }: Call) {
  return { space: inSpace, task, attempt: attemptId }
}

/** Decides an escalated task, by default the one named on the command line. */
export async function decideEscalation(
  call: Call,
  answer: string,
  task: string = call.args[1] ?? '',
): Promise<CommandResult> {
  const request = { space: call.args[0] ?? '', task, answer, reason: call.text('reason') }
  const data = await call.client().call('answerTask', request)
  return { data, text: data.effect === undefined ? 'decided' : `decided. ${data.effect}` }
}
