/** The `skein drift` commands, with which operators inspect external resources that differ from their desired state. */
import type { TaskView } from '../../src/tasks/view.ts'
import { pagesOf, type Client } from '../cli/client.ts'
import { CommandRejectedError, reasonOption, type Call, type Command } from '../cli/command.ts'
import { causeLines, isClean, kindLines, nextActionText, type DriftSummary } from './drift-text.ts'
import type { KindReport } from './report.ts'
import { programName } from '../cli/program.ts'
import { agoText } from '../cli/screen.ts'
import { applyEntryOperation } from '../cli/commands/entries.ts'
import { decideEscalation, awaitTaskResult } from '../cli/commands/tasks.ts'

const space = { name: 'SPACE' } as const
/** How long `--now` waits for an observation. After that, most likely no worker runs the reconciler. */
const observeTimeoutMs = 120_000

export const driftCommands: readonly Command[] = [
  {
    name: 'drift',
    says: 'list things outside that differ from what is wanted',
    more: 'Exits with 1 while there is drift, or while something could not be looked at.',
    args: [space, { name: 'KIND', optional: true }],
    options: {
      now: { help: 'Look at everything first. Nothing is changed.' },
      repair: { help: 'Look at everything first, and begin the repairs that are due.' },
    },
    examples: ['skein drift cloud', 'skein drift cloud machine --now'],
    async run(call) {
      const [spaceName = '', kind] = call.args
      const client = call.client()
      if (call.has('now') || call.has('repair')) {
        const isLookOnly = !call.has('repair')
        await observe(call, await fetchKinds(client, spaceName, kind), { isLookOnly })
      }
      const report = await fetchReport(client, spaceName, kind)
      const nowMs = Date.now()
      const rows = report.things.flatMap((resource) =>
        resource.differences.map((difference) => [
          resource.kind,
          resource.id,
          { text: difference.class, tone: difference.triage === 'lag' ? ('dim' as const) : ('bad' as const) },
          agoText(nowMs - difference.since),
          difference.why,
          nextActionText(
            spaceName,
            resource,
            difference,
            report.kinds.find((kindReport) => kindReport.kind === resource.kind),
          ),
        ]),
      )
      const notes = report.kinds.flatMap((kindReport) => kindLines(spaceName, kindReport, nowMs))
      return {
        data: report,
        text: { columns: ['kind', 'id', 'class', 'since', 'why', 'what happens'], rows, none: 'no drift' },
        note: notes.length === 0 ? 'no reconciler has looked at anything here' : notes.join('\n'),
        yes: isClean(report),
      }
    },
  },
  {
    name: 'drift show',
    says: 'show why a thing is as it is, in all kinds, with its causes',
    args: [space, { name: 'ID' }],
    examples: ['skein drift show cloud agent-7'],
    async run(call) {
      const [spaceName = '', id = ''] = call.args
      const report = await call.client().call('drift', { space: spaceName, thing: id })
      const isReady = report.things.every(({ state }) => state === 'ready')
      return { data: report, text: causeLines(spaceName, id, report, Date.now()).join('\n'), yes: isReady }
    },
  },
  {
    name: 'drift doubt',
    says: 'say that a thing looks wrong',
    more: 'All systems are asked about it, and a person is asked what is wrong with it. Nothing is repaired.',
    args: [space, { name: 'ID' }],
    options: reasonOption,
    examples: ['skein drift doubt cloud agent-7 --reason "it answers in the wrong language"'],
    async run(call) {
      const [spaceName = '', id = ''] = call.args
      const client = call.client()
      const { things } = await client.call('drift', { space: spaceName, thing: id })
      const matches = things.filter((resource) => resource.id === id)
      await observe(call, matches, { id, isLookOnly: true })
      const report = await client.call('drift', { space: spaceName, thing: id })
      const reason = call.text('reason')
      const question = `${id} looks wrong${reason === undefined ? '' : `: ${reason}`}. Look at it with \`${programName} drift show ${spaceName} ${id}\`, then say what was wrong`
      const task = `doubt/${id}/${crypto.randomUUID().slice(0, 8)}`
      const data = await client.call('addTask', {
        space: spaceName,
        task,
        input: { id, kinds: matches.map(({ kind }) => kind) },
        ask: { question },
      })
      const text = [...causeLines(spaceName, id, report, Date.now()), `A person is asked: ${task}`]
      return { data, text: text.join('\n') }
    },
  },
  {
    name: 'drift mend',
    says: 'have one thing repaired that is left alone',
    more: 'The reconciler looks at it again, and repairs it only if it is still as it is on record. It refuses a repair that could do harm. Needs the right to decide.',
    args: [space, { name: 'KIND' }, { name: 'ID' }],
    options: reasonOption,
    examples: ['skein drift mend cloud machine agent-7 --reason "the customer waits"'],
    async run(call) {
      const [spaceName = '', kind = '', id = ''] = call.args
      const client = call.client()
      const { things } = await client.call('drift', { space: spaceName, thing: id })
      const [target] = things.filter((resource) => resource.kind === kind && resource.id === id)
      const due = (target?.differences ?? []).filter(
        ({ would, question, triage }) => would !== undefined && question === undefined && triage === 'drift',
      )
      for (const { class: name, system, since, why: reason } of due) {
        const request = crypto.randomUUID()
        const task = `${kind}:mend/${request}`
        const ask = { question: `May ${kind} ${id} be repaired? ${reason}`, options: ['repair', 'leave'] }
        await client.call('addTask', { space: spaceName, task, input: { id, class: name, system, since }, ask })
        await decideEscalation(call, 'repair', task)
        const input = { request, id, approved: task }
        await client.call('addTask', { space: spaceName, task: `${target?.tasks}:look/${request}`, input })
      }
      const text =
        due.length === 0
          ? `${id} has no difference that may be repaired`
          : `${id} is looked at again, and repaired if it is still so`
      return { data: due, text, yes: due.length > 0 }
    },
  },
  {
    name: 'drift pause',
    says: 'stop everything that changes something outside',
    more: 'SCOPE is a kind, the name of a task, or all. Looks and reports go on. So do requests that a provider already has.',
    args: [space, { name: 'SCOPE' }],
    options: reasonOption,
    examples: ['skein drift pause cloud machine --reason "incident 12"', 'skein drift pause cloud all'],
    run: (call) => setPause(call, 'enable', 'stopped'),
  },
  {
    name: 'drift resume',
    says: 'end a pause',
    args: [space, { name: 'SCOPE' }],
    options: reasonOption,
    examples: ['skein drift resume cloud machine'],
    run: (call) => setPause(call, 'disable', 'goes on'),
  },
]

async function setPause(call: Call, op: 'enable' | 'disable', text: string) {
  const [spaceName = '', scope = ''] = call.args
  return { data: await applyEntryOperation(call, { type: 'flag', op }, [spaceName, `pause/${scope}`]), text }
}

async function fetchReport(client: Client, spaceName: string, kind: string | undefined): Promise<DriftSummary> {
  let report: DriftSummary = { things: [], kinds: [] }
  for await (const { things, kinds } of pagesOf(client, 'drift', { space: spaceName, kind })) {
    report = { things: [...report.things, ...things], kinds }
  }
  return report
}

async function fetchKinds(client: Client, spaceName: string, kind?: string): Promise<readonly KindReport[]> {
  const { kinds } = await client.call('drift', { space: spaceName, limit: 1, ...(kind !== undefined && { kind }) })
  return kinds
}

async function observe(
  call: Call,
  kinds: readonly { readonly kind: string; readonly tasks?: string }[],
  options: { readonly id?: string; readonly isLookOnly: boolean },
): Promise<void> {
  const [spaceName = ''] = call.args
  const client = call.client()
  await Promise.all(
    // Nodes of version 0.2 do not report `tasks`.
    kinds.map(async ({ kind, tasks = kind }) => {
      const request = crypto.randomUUID()
      const task = `${tasks}:look/${request}`
      await client.call('addTask', { space: spaceName, task, input: { request, ...options } })
      const { data, yes } = await awaitTaskResult(client, spaceName, task, observeTimeoutMs)
      if (yes !== false) return
      const hint = `Start a program that defines the reconciler ${kind} and calls world.work().`
      throw new CommandRejectedError('not_looked', `nothing has looked at ${kind}: ${(data as TaskView).says}`, hint)
    }),
  )
}
