/** What the memory plugin contributes to the health report. */
import { countText, listText, sizeText } from '@skein/core/base'
import { hasPermission, type Caller, type HealthChecks, type PluginProblem, type Service } from '@skein/core/plugin'
import { filePrefix, memoryPrefix } from './storage-layout.ts'
import type { LocalModel } from './node/local-model.ts'
import type { ModelTasks } from './node/model-process.ts'
import { Memories } from './node/node-indexes.ts'

export const memoryHealth: HealthChecks = {
  screens: { memory: [memoryPrefix, filePrefix] },
  inspect: (service, caller, { spaces }) =>
    Promise.resolve({
      problems: [
        ...(memoriesIn(service)?.localModels ?? []).flatMap((model) => modelProblems(service, caller, model)),
        ...spaces.flatMap((space) => [
          ...mismatchProblems(service, caller, space),
          ...indexProblems(service, caller, space),
        ]),
      ],
    }),
}

function memoriesIn({ node }: Service): Memories | undefined {
  return node.hooks.find((hooks) => hooks instanceof Memories)
}

const modelOutages: Readonly<Record<keyof ModelTasks, { readonly name: string; readonly impact: string }>> = {
  embed: {
    name: 'embedding model',
    impact: 'Search falls back to keyword matching, and a local conflict model compares no memories.',
  },
  contradiction: { name: 'conflict model', impact: 'New writes wait to be checked for contradictions.' },
}

function modelProblems(
  service: Service,
  caller: Caller,
  { task, status, failure }: LocalModel<keyof ModelTasks>,
): readonly PluginProblem[] {
  const { id } = service.node
  const { name, impact } = modelOutages[task]
  const common = { kind: 'maintenance', page: ['node', id], count: 1 } as const
  if (failure !== undefined) {
    // The reason may name files of this host.
    const cause = hasPermission(caller, 'admin', '*') ? ` ${status.model}: ${failure}.` : ''
    const summary = `The ${name} of ${service.nameOf(id)} is not running`
    const remedy = "Check the model's name, and the node's connection to huggingface.co. The node keeps trying."
    return [{ ...common, summary, detail: impact + cause, remedy, selfHealing: false }]
  }
  if (status.state !== 'loading' || status.download === undefined) return []
  const { loadedBytes, totalBytes } = status.download
  const summary = `${service.nameOf(id)} is downloading its ${name}: ${sizeText(loadedBytes)} of ${sizeText(totalBytes)}`
  return [{ ...common, summary, detail: impact, remedy: 'Wait.', selfHealing: true }]
}

function mismatchProblems(service: Service, caller: Caller, space: string): readonly PluginProblem[] {
  const replicated = service.node.replica.find(space)
  const mismatch = replicated && memoriesIn(service)?.modelMismatch(replicated)
  if (mismatch === undefined || !hasPermission(caller, 'read', space, memoryPrefix, true)) return []
  const { own, ofSpace } = mismatch
  const summary = `${service.nameOf(service.node.id)} has the embedding model ${own}, but ${space} is embedded with ${ofSpace}`
  const detail = 'This node searches it by keyword only, and computes no embeddings for it.'
  const remedy = `Give the node the model ${ofSpace}, or switch the space with \`skein memory embed --space ${space}\` on this node.`
  return [{ kind: 'maintenance', page: ['memory'], space, summary, detail, remedy, selfHealing: false, count: 1 }]
}

function indexProblems(service: Service, caller: Caller, space: string): readonly PluginProblem[] {
  const memory = memoriesIn(service)?.ifIndexed(service.node.replica.find(space))
  if (memory === undefined || !hasPermission(caller, 'read', space, memoryPrefix, true)) return []
  const { pendingEmbeddings, failure, exhaustedWriters } = memory.backlog
  const common = { kind: 'maintenance', page: ['memory'], space } as const
  const cause = failure === undefined ? '' : ` ${failure.charAt(0).toUpperCase()}${failure.slice(1)}.`
  const notEmbedded: PluginProblem = {
    ...common,
    summary: `${countText(pendingEmbeddings, 'memory', 'memories')} in ${space} ${pendingEmbeddings === 1 ? 'has' : 'have'} no embedding yet`,
    detail: `Search falls back to keyword matching for them.${cause}`,
    remedy: failure === undefined ? 'Wait.' : 'Check the embedding model.',
    selfHealing: failure === undefined,
    count: pendingEmbeddings,
  }
  const notIndexed: PluginProblem = {
    ...common,
    summary: `Search in ${space} omits further memories of ${listText(exhaustedWriters)}`,
    detail: 'The search index of this node is full.',
    remedy: 'Remove old memories, or give the node a larger heap.',
    selfHealing: false,
    count: 1,
  }
  return [...(pendingEmbeddings === 0 ? [] : [notEmbedded]), ...(exhaustedWriters.length === 0 ? [] : [notIndexed])]
}
