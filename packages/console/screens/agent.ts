/**
 * The screen of one agent: why it is stuck, and what happens next without intervention. An agent with a manifest has
 * its own page, `paid-agent.ts`.
 */
import type { VNode } from 'preact'
import { sentence } from '../../../src/base/readable.ts'
import type { AgentPage, AgentView } from '../../agents/agent-view.ts'
import type { ResponseOf } from '../../../src/service/calls.ts'
import { taskRow } from '../../../src/service/words/tasks.ts'
import { agentStateMarks } from '../agents.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { useQuery } from '../loaded.ts'
import { isUserPermitted } from '../name.ts'
import { QueryResult, TerminalCommand, Empty, Heading, StateLabel } from '../parts.ts'
import { go, route, to } from '../route.ts'
import { useRowKeys } from '../rows.ts'
import { FactTable } from '../told.ts'
import { Choices, pauseChange } from './choices.ts'
import { PaidAgent } from './paid-agent.ts'
import { ResourceScreen } from './world-thing.ts'

const everyMs = 2_000
const maxTasks = 20

export function AgentScreen(): VNode {
  const name = route.value.path.join('/')
  const rows = useQuery('agents', { name }, { everyMs })
  useRowKeys()
  useKeys({ Escape: { says: 'back to all agents', press: () => go(to(['fleet'])) } })
  return html`<nav class="crumb" aria-label="Path">
      <a href=${to(['fleet'])}>Fleet</a> <span class="faint">/</span> ${name}
    </nav>
    <${QueryResult} from=${rows}>
      ${({ agents }: AgentPage) => {
        const { space } = route.value.query
        const agent = agents.find((view) => view.space === space) ?? agents[0]
        if (agent === undefined) return html`<${Unknown} name=${name} />`
        return html`<${AgentInSpace}
          key=${agent.space}
          of=${agent}
          others=${agents.filter((view) => view !== agent)}
        />`
      }}
    <//>`
}

function Unknown({ name }: { readonly name: string }): VNode {
  return html`<${Heading} title=${`${name} is not known`} />
    <${Empty} title="No space knows this agent now">
      <p>An agent is known while it is present, works on a task, or is wanted by a reconciler.</p>
      <${TerminalCommand} words=${['skein', 'agents']} />
    <//>`
}

function AgentInSpace({ of: agent, others }: { readonly of: AgentView; readonly others: readonly AgentView[] }): VNode {
  const { space, agent: name, cause, task } = agent
  const drift = useQuery('drift', { space, thing: name }, { everyMs }).value
  const resource = drift?.things.find((candidate) => candidate.id === name && candidate.kind.startsWith('agent'))
  const { shape, says } = agentStateMarks.find(({ state }) => state === agent.state) ?? agentStateMarks[3]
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
    />${resource && html`<${ResourceScreen} space=${space} thing=${resource} />`} <${Others} of=${others} />`
  if (agent.phase !== undefined) return html`<${PaidAgent} agent=${agent}>${sections}<//>`
  return html`<${Heading}
      mark=${shape}
      title=${agent.state === 'working' ? `${name} works on ${task?.id}` : `${name} is ${says.toLowerCase()}`}
      says=${cause && sentence(cause)}
    />
    <div class="split wide">
      <div>${sections}</div>
      <aside>
        ${flags && isUserPermitted('write') && html`<${Choices} of=${[pauseChange(space, key, isPaused, `${taskName} tasks`)]} />`}
        <p class="acts"><${TerminalCommand} words=${['skein', 'drift', 'show', space, name]} /></p>
      </aside>
    </div>`
}

function TasksOf({ space, name }: { readonly space: string; readonly name: string }): VNode {
  const tasks = useQuery(
    'listTasks',
    { space, by: name, limit: maxTasks },
    { after: [{ do: 'watch', space, prefix: 'task/' }] },
  )
  return html`<div class="section"><h2>Its tasks</h2></div>
    <${QueryResult} from=${tasks}>
      ${({ tasks: all, cursor }: ResponseOf<'listTasks'>) =>
        html`${all.length > 0 && html`<${FactTable} of=${{ rows: all.map((task) => taskRow(space, task)) }} hasHead=${false} />`}
        ${all.length === 0 && html`<p class="soft small">It has begun no task in ${space}.</p>`}
        ${cursor && html`<p class="more"><${TerminalCommand} words=${['skein', 'tasks', space, '--by', name]} /></p>`}`}
    <//>`
}

function Others({ of: others }: { readonly of: readonly AgentView[] }): VNode | null {
  if (others.length === 0) return null
  return html`<div class="rail below">
    <section>
      <h2>In other spaces</h2>
      <ul>
        ${others.map(({ agent, space, state }) => {
          const { shape, says } = agentStateMarks.find((mark) => mark.state === state) ?? agentStateMarks[3]
          return html`<li class="line" key=${space}>
            <a class="strong" href=${to(['agent', agent], { space })}>${space}</a><${StateLabel} is=${shape}>${says}<//>
          </li>`
        })}
      </ul>
    </section>
  </div>`
}
