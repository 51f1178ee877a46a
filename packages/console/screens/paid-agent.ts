/**
 * The page of an agent that has a manifest: why it is not working, its latest log lines, recent changes, and the
 * operator's options.
 */
import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { randomId } from '../../../src/base/waiting/random-id.ts'
import { historyTexts } from '../../../src/crdt/handles/history-text.ts'
import type { AgentDetails } from '../../agents/agent-states.ts'
import type { AgentView } from '../../agents/agent-view.ts'
import { html } from '../html.ts'
import { queryNode, nodeNow, write } from '../live.ts'
import { useQuery } from '../loaded.ts'
import { isUserPermitted } from '../name.ts'
import { Heading, Time, spanText } from '../parts.ts'
import { Choices, type PossibleChange } from './choices.ts'
import { useHistory } from './data-history.ts'
import { InlineCode, useWorstProblem } from './now.ts'

const everyMs = 2_000
const logLines = 12
const logWaitMs = 20_000
const maxChanges = 5

const phases: Readonly<Record<NonNullable<AgentView['phase']>, string>> = {
  ready: 'works',
  starting: 'starts',
  degraded: 'does not work',
  needs_decision: 'waits for a decision',
  unpaid: 'is not paid for',
  stopped: 'is stopped',
  deleting: 'is being deleted',
}

const hostOf = (details: AgentDetails | undefined): unknown => (details?.record as { readonly host?: unknown })?.host

export function PaidAgent({ agent, children }: { readonly agent: AgentView; readonly children: unknown }): VNode {
  const { space, agent: name, tenant, phase, since } = agent
  const details = useQuery('agent', { space, name }, { everyMs }).value as AgentDetails | undefined
  const problem = useWorstProblem(['agent', name], space)
  const { Running, ModelReady, Reachable, Working } = details?.conditions ?? {}
  const isUnresponsive =
    problem?.kind === 'customer' ||
    [Running, ModelReady, Reachable, Working].some((condition) => condition?.is === 'no')
  const title = problem?.says ?? `${name} ${phases[phase ?? 'ready']}`
  const durationSuffix = since === undefined ? '' : ` for ${spanText(nodeNow() - since)}`
  return html`<${Heading}
      mark=${problem?.mends === false ? 'danger' : phase === 'ready' ? 'ok' : 'warn'}
      title=${title}
      says=${html`${isUnresponsive && html`<b class="ink">${tenant} has had no answer${durationSuffix}.</b> `}${details && html`<${InlineCode} text=${details.says} />`}`}
    />
    <${Log} agent=${agent} host=${hostOf(details)} />
    <div class="split wide act-first">
      <div>
        <${RecentChanges} agent=${agent} />
        ${children}
      </div>
      <aside>${details && html`<${PaidChoices} agent=${agent} details=${details} />`}</aside>
    </div>`
}

/**
 * The tail of the agent's log. Fetching it takes a task for the controller on the agent's host, so it is done only
 * once, when the page opens.
 */
function Log({ agent: { space, agent }, host }: { readonly agent: AgentView; readonly host: unknown }): VNode | null {
  const [text, setText] = useState<string>()
  useEffect(() => {
    if (typeof host !== 'string' || !isUserPermitted('admin')) return
    const request = randomId()
    const task = `skein:runtime-${host}:logs/${request}`
    const read = async (): Promise<void> => {
      await write('addTask', { space, task, input: { id: agent, lines: logLines, request }, attempts: 1 })
      const { result } = await queryNode('task', { space, task, waitMs: logWaitMs })
      if (typeof result === 'string') setText(result)
    }
    read().catch(() => undefined)
  }, [space, agent, host])
  if (text === undefined || text.trim() === '') return null
  return html`<h2>Its last lines</h2>
    <pre class="log">
${text
  .trimEnd()
  .split('\n')
  .map(
    (line) =>
      html`<span class=${/error|exception|fatal|panic/i.test(line) ? 'danger' : undefined}>${`${line}\n`}</span>`,
  )}</pre>`
}

/** Matches the bookkeeping fields that the controller writes next to those of the manifest. */
const isControllerField = (path: unknown): boolean => /^\[?"(?:rollout|earlier|host)"/.test(JSON.stringify(path) ?? '')

/** The latest changes to the agent's manifest and plan, newest first. */
function RecentChanges({ agent }: { readonly agent: AgentView }): VNode {
  const { space, agent: name, plan = '', since = 0 } = agent
  const histories = [`want/agent/${name}`, `want/plan/${plan}`].map(
    (key) => useHistory(space, key, String(since)).value ?? [],
  )
  const changes = histories
    .flatMap((items, sourceIndex) => {
      const texts = historyTexts(
        items.map((item) => ({ ...item, changes: item.changes.filter(({ path }) => !isControllerField(path)) })),
      )
      return items.map((item, index) => ({
        ...item,
        of: sourceIndex === 0 ? 'its file' : `the plan ${plan}`,
        did: texts[index],
      }))
    })
    .filter(({ agent: by, did }) => !by.startsWith('keeper@') && did)
    .toSorted((a, b) => b.at - a.at)
    .slice(0, maxChanges)
  return html`<div class="section"><h2>What changed before</h2></div>
    <ol class="next">
      ${changes.map(
        ({ at, agent: by, of, did, reason }) =>
          html`<li>
            <${Time} at=${at} /><span
              ><b>${by} changed ${of}</b>${since > at && `, ${spanText(since - at)} before`}<br /><code>${did}</code
              >${reason && ` “${reason}”`}</span
            >
          </li>`,
      )}
    </ol>
    ${changes.length === 0 && html`<p class="small soft">Nothing, as far as the log goes back.</p>`}`
}

function PaidChoices({ agent, details }: { readonly agent: AgentView; readonly details: AgentDetails }): VNode {
  const { space, agent: name, plan } = agent
  const { holds, conditions, rollout, revertsAt } = details
  const question = conditions.Ready?.question ?? ''
  const escalatedTask = useQuery(question === '' ? undefined : 'task', { space, task: question }).value
  const { value: presence } = useQuery('present', { space }, { everyMs: 10_000 })
  const hosts = (presence?.present ?? []).flatMap(({ agent: agentName }) =>
    agentName.startsWith('keeper@') ? [agentName.slice(7)] : [],
  )
  const hold = (kind: keyof AgentDetails['holds'], on: readonly string[], off: readonly string[]): PossibleChange => {
    const [says = '', more = ''] = holds[kind] === undefined ? on : off
    return {
      says,
      more,
      what: holds[kind] === undefined ? 'holdAgent' : 'releaseAgent',
      args: { space, name, hold: kind },
    }
  }
  const set = (says: string, more: string, key: string, fields: object): PossibleChange => {
    return { says, more, what: 'op', args: { space, key, operation: { type: 'record', op: 'set', fields } } }
  }
  const isRollingOut = rollout !== undefined && rollout.stopped === undefined
  const stopped = [{ ...rollout, stopped: `a person took it back at ${name}` }]
  const choices = [
    ...(escalatedTask?.question?.answers ?? []).map(({ answer, effect }): PossibleChange => {
      return { says: `Answer “${answer}”`, more: effect, what: 'answerTask', args: { space, task: question, answer } }
    }),
    ...(isRollingOut
      ? [
          set('Back to the plan before', 'Agents with the new plan get it within seconds.', `want/plan/${plan}`, {
            rollout: stopped,
          }),
        ]
      : []),
    hold(
      'stop',
      ['Stop it', 'Its customer gets no answers until somebody starts it.'],
      ['Start it', 'It may run again.'],
    ),
    hold(
      'pause',
      ['Pause repairs', 'Skein leaves it alone until then.'],
      ['Resume repairs', 'Skein looks after it again.'],
    ),
    ...hosts
      .filter((host) => host !== hostOf(details))
      .map((host) =>
        set(`Move it to ${host}`, 'It starts when its old copy has ended. A volume stays.', `want/agent/${name}`, {
          host,
        }),
      ),
  ]
  const stage = rollout?.stage === 'one' ? `one agent, ${rollout.first}` : 'a tenth of all agents'
  return html`<${Choices} of=${isUserPermitted('write') ? choices : []}>
    ${
      revertsAt !== undefined &&
      html`<p>
        <b>It gets the plan before at <${Time} at=${revertsAt} />.</b> You need not wait.
      </p>`
    }
    ${
      rollout !== undefined &&
      html`<p class="small soft">
        ${isRollingOut ? `The new plan is at ${stage}. The next agents get it if it works.` : `The new plan has stopped at ${rollout.first}, so nobody has it.`}
      </p>`
    }
  <//>`
}
