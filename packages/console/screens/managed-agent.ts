/**
 * The page of an agent that has a manifest: why it is not working, its latest log lines, recent changes, and the
 * operator's options.
 */
import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { randomId } from '@skein/core/primitives'
import { historyTexts } from '@skein/core/views'
import type { AgentDetails, AgentView } from '@skein/agents'
import { html } from '../html.ts'
import { queryNode, nodeNow, write } from '../connection.ts'
import { useQuery } from '../use-query.ts'
import { isUserPermitted } from '../user-name.ts'
import { Heading, Time, spanText } from '../components.ts'
import { ActionPanel, type OperatorAction } from './action-panel.ts'
import { useHistory } from './data-history.ts'
import { InlineCode, useWorstProblem } from './problems.ts'

const everyMs = 2_000
const logLines = 12
const logWaitMs = 20_000
const maxChanges = 5

const phases: Readonly<Record<NonNullable<AgentView['phase']>, string>> = {
  ready: 'is working',
  starting: 'is starting',
  degraded: 'is degraded',
  needs_decision: 'awaits a decision',
  unpaid: 'is unpaid',
  stopping: 'has yet to stop',
  stopped: 'is stopped',
  unknown: 'is in an unknown state',
  deleting: 'is being deleted',
}

const hostOf = (details: AgentDetails | undefined): unknown => (details?.record as { readonly host?: unknown })?.host

export function ManagedAgentPage({
  agent,
  children,
}: {
  readonly agent: AgentView
  readonly children: unknown
}): VNode {
  const { space, agent: name, tenant, phase, since } = agent
  const details = useQuery('agent', { space, name }, { everyMs }).value as AgentDetails | undefined
  const problem = useWorstProblem(['agent', name], space)
  const { Running, ModelReady, Reachable, Working } = details?.conditions ?? {}
  const isUnresponsive =
    problem?.kind === 'customer' ||
    [Running, ModelReady, Reachable, Working].some((condition) => condition?.is === 'no')
  const title = problem?.summary ?? `${name} ${phases[phase ?? 'ready']}`
  const durationSuffix = since === undefined ? '' : ` for ${spanText(nodeNow() - since)}`
  return html`<${Heading}
      mark=${problem?.selfHealing === false ? 'danger' : phase === 'ready' ? 'ok' : 'warn'}
      title=${title}
      subtitle=${html`${isUnresponsive && html`<b class="ink">${tenant} has had no replies${durationSuffix}.</b> `}${details && html`<${InlineCode} text=${details.summary} />`}`}
    />
    <${Log} agent=${agent} host=${hostOf(details)} />
    <div class="split wide actions-first">
      <div>
        <${RecentChanges} agent=${agent} />
        ${children}
      </div>
      <aside>${details && html`<${ManagedAgentActions} agent=${agent} details=${details} />`}</aside>
    </div>`
}

/**
 * The tail of the agent's log. Each fetch adds a task for the controller on the agent's host, so the log is fetched
 * only once, when the page opens.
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
  return html`<h2>Recent log output</h2>
    <pre class="log">
${text
  .trimEnd()
  .split('\n')
  .map(
    (line) =>
      html`<span class=${/error|exception|fatal|panic/i.test(line) ? 'danger' : undefined}>${`${line}\n`}</span>`,
  )}</pre>`
}

/**
 * Reports whether a path in an agent or plan record is a bookkeeping field that the controller writes, rather than a
 * field from the manifest.
 */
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
        subject: sourceIndex === 0 ? 'its manifest' : `the plan ${plan}`,
        changeText: texts[index],
      }))
    })
    .filter(({ agent: by, changeText }) => !by.startsWith('controller@') && changeText)
    .toSorted((a, b) => b.at - a.at)
    .slice(0, maxChanges)
  return html`<div class="section"><h2>Recent changes</h2></div>
    <ol class="recent-changes">
      ${changes.map(
        ({ at, agent: by, subject, changeText, reason }) =>
          html`<li>
            <${Time} at=${at} /><span
              ><b>${by} changed ${subject}</b>${since > at && `, ${spanText(since - at)} before`}<br /><code
                >${changeText}</code
              >${reason && ` “${reason}”`}</span
            >
          </li>`,
      )}
    </ol>
    ${changes.length === 0 && html`<p class="small soft">None in the retained log.</p>`}`
}

function ManagedAgentActions({ agent, details }: { readonly agent: AgentView; readonly details: AgentDetails }): VNode {
  const { space, agent: name, plan } = agent
  const { holds, conditions, rollout, revertsAt } = details
  const question = conditions.Ready?.question ?? ''
  const escalatedTask = useQuery(question === '' ? undefined : 'task', { space, task: question }).value
  const { value: presence } = useQuery('listPresence', { space }, { everyMs: 10_000 })
  const hosts = (presence?.present ?? []).flatMap(({ agent: agentName }) =>
    agentName.startsWith('controller@') ? [agentName.slice('controller@'.length)] : [],
  )
  const hold = (kind: keyof AgentDetails['holds'], on: readonly string[], off: readonly string[]): OperatorAction => {
    const [label = '', description = ''] = holds[kind] === undefined ? on : off
    return {
      label,
      description,
      operation: holds[kind] === undefined ? 'holdAgent' : 'releaseAgent',
      args: { space, name, hold: kind },
    }
  }
  const set = (label: string, description: string, key: string, fields: object): OperatorAction => {
    return {
      label,
      description,
      operation: 'op',
      args: { space, key, operation: { type: 'record', op: 'set', fields } },
    }
  }
  const isRollingOut = rollout !== undefined && rollout.stopped === undefined
  const stopped = [{ ...rollout, stopped: `an operator rolled it back at ${name}` }]
  const choices = [
    ...(escalatedTask?.escalation?.choices ?? []).map(({ choice, effect }): OperatorAction => {
      return {
        label: `Decide “${choice}”`,
        description: effect,
        operation: 'decideTask',
        args: { space, task: question, choice },
      }
    }),
    ...(isRollingOut
      ? [
          set('Roll back the plan', 'Agents on the new plan revert within seconds.', `want/plan/${plan}`, {
            rollout: stopped,
          }),
        ]
      : []),
    hold(
      'stop',
      ['Stop it', 'Its customer gets no replies until an operator starts it.'],
      ['Start it', 'It may run again.'],
    ),
    hold(
      'pause',
      ['Pause repairs', 'The controller makes no changes to it until repairs resume.'],
      ['Resume repairs', 'The controller reconciles it again.'],
    ),
    ...hosts
      .filter((host) => host !== hostOf(details))
      .map((host) =>
        set(
          `Move it to ${host}`,
          'It starts once the old instance has stopped. Volumes are not moved.',
          `want/agent/${name}`,
          {
            host,
          },
        ),
      ),
  ]
  const stage = rollout?.stage === 'one' ? `one agent, ${rollout.first}` : 'a tenth of all agents'
  return html`<${ActionPanel} data=${isUserPermitted('write') ? choices : []}>
    ${
      revertsAt !== undefined &&
      html`<p>
        <b>It reverts to the previous plan at <${Time} at=${revertsAt} />.</b> You can also roll back now.
      </p>`
    }
    ${
      rollout !== undefined &&
      html`<p class="small soft">
        ${isRollingOut ? `The rollout has reached ${stage}, and continues if that succeeds.` : `The rollout stopped at ${rollout.first} and was rolled back.`}
      </p>`
    }
  <//>`
}
