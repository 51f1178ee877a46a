/**
 * The screen of one agent: why it is stuck, and what happens next without intervention. An agent with a manifest has
 * its own page, `managed-agent.ts`.
 */
import type { VNode } from 'preact'
import { sentence } from '@skein/core/base'
import { taskPrefix } from '@skein/core/primitives'
import type { AgentView } from '@skein/agents'
import type { AgentPage } from '@skein/health/activity'
import type { ResponseOf } from '@skein/core/plugin'
import { taskRow } from '@skein/core/tasks'
import { agentStateMarks } from '../agent-state-icons.ts'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { useAgentListing, useQuery } from '../use-query.ts'
import { isUserPermitted } from '../user-name.ts'
import { QueryResult, TerminalCommand, Empty, Heading, StateLabel } from '../components.ts'
import { go, route, to } from '../route.ts'
import { useRowKeys } from '../pagination.ts'
import { FactTable } from '../render-result-page.ts'
import { ActionPanel, pauseAction } from './action-panel.ts'
import { ManagedAgentPage } from './managed-agent.ts'
import { ResourceScreen } from './drift-resource.ts'

const everyMs = 2_000
const maxTasks = 20

export function AgentScreen(): VNode {
  const name = route.value.path.join('/')
  const rows = useQuery(useAgentListing(), { name }, { everyMs })
  useRowKeys()
  useKeys({ Escape: { label: 'back to all agents', press: () => go(to(['agents'])) } })
  return html`<nav class="crumb" aria-label="Path">
      <a href=${to(['agents'])}>Agents</a> <span class="faint">/</span> ${name}
    </nav>
    <${QueryResult} from=${rows}>
      ${({ agents }: AgentPage<AgentView>) => {
        const { space } = route.value.query
        const agent = agents.find((view) => view.space === space) ?? agents[0]
        if (agent === undefined) return html`<${Unknown} name=${name} />`
        return html`<${AgentInSpace}
          key=${agent.space}
          data=${agent}
          others=${agents.filter((view) => view !== agent)}
        />`
      }}
    <//>`
}

function Unknown({ name }: { readonly name: string }): VNode {
  return html`<${Heading} title=${`${name} was not found`} />
    <${Empty} title="This agent is not in any space">
      <p>An agent is listed while it reports presence, works on a task, or is in a reconciler's desired state.</p>
      <${TerminalCommand} argv=${['skein', 'activity']} />
    <//>`
}

function AgentInSpace({
  data: agent,
  others,
}: {
  readonly data: AgentView
  readonly others: readonly AgentView[]
}): VNode {
  const { space, agent: name, cause, task } = agent
  const drift = useQuery('drift', { space, resource: name }, { everyMs }).value
  const resource = drift?.resources.find((candidate) => candidate.id === name && candidate.kind.startsWith('agent'))
  const { shape, label } = agentStateMarks.find(({ state }) => state === agent.state) ?? agentStateMarks[3]
  const taskName = task?.id.replace(/\/.*/s, '')
  const key = `pause/${taskName}`
  const flags = useQuery(
    taskName === undefined ? undefined : 'list',
    { space, prefix: key },
    { after: [{ do: 'watch', space, prefix: key }] },
  ).value
  const isPaused = flags?.entries.some((flag) => flag.key === key && flag.value === true) === true
  const sections = html`<${TasksOf}
      space=${space}
      name=${name}
    />${resource && html`<${ResourceScreen} space=${space} resource=${resource} />`} <${Others} data=${others} />`
  if (agent.phase !== undefined) return html`<${ManagedAgentPage} agent=${agent}>${sections}<//>`
  return html`<${Heading}
      mark=${shape}
      title=${agent.state === 'working' ? `${name} is working on ${task?.id}` : `${name} is ${label.toLowerCase()}`}
      subtitle=${cause && sentence(cause)}
    />
    <div class="split wide">
      <div>${sections}</div>
      <aside>
        ${flags && isUserPermitted('admin') && html`<${ActionPanel} data=${[pauseAction(space, key, isPaused, `${taskName} tasks`)]} />`}
        <p class="actions"><${TerminalCommand} argv=${['skein', 'drift', 'show', space, name]} /></p>
      </aside>
    </div>`
}

function TasksOf({ space, name }: { readonly space: string; readonly name: string }): VNode {
  const tasks = useQuery(
    'listTasks',
    { space, by: name, limit: maxTasks },
    { after: [{ do: 'watch', space, prefix: taskPrefix }] },
  )
  return html`<div class="section"><h2>Tasks</h2></div>
    <${QueryResult} from=${tasks}>
      ${({ tasks: all, cursor }: ResponseOf<'listTasks'>) =>
        html`${all.length > 0 && html`<${FactTable} data=${{ rows: all.map((task) => taskRow(space, task)) }} hasHead=${false} />`}
        ${all.length === 0 && html`<p class="soft small">It has started no tasks in ${space}.</p>`}
        ${cursor && html`<p class="more"><${TerminalCommand} argv=${['skein', 'tasks', space, '--by', name]} /></p>`}`}
    <//>`
}

function Others({ data: others }: { readonly data: readonly AgentView[] }): VNode | null {
  if (others.length === 0) return null
  return html`<div class="rail below">
    <section>
      <h2>In other spaces</h2>
      <ul>
        ${others.map(({ agent, space, state }) => {
          const { shape, label } = agentStateMarks.find((mark) => mark.state === state) ?? agentStateMarks[3]
          return html`<li class="line" key=${space}>
            <a class="strong" href=${to(['agent', agent], { space })}>${space}</a
            ><${StateLabel} is=${shape}>${label}<//>
          </li>`
        })}
      </ul>
    </section>
  </div>`
}
