/**
 * Resource adapter for any infrastructure that OpenTofu can provision. A module declares an agent's infrastructure,
 * such as a machine with a name and a firewall. Each desired-state id has its own OpenTofu state. See
 * docs/agents/manifests.md.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, open, readFile, readdir, rm, writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { digestOf } from '@skein/core/codecs'
import type { Fields } from '@skein/core/base'
import { sleep } from '@skein/core/primitives'
import { RejectedError } from '@skein/worker/effect'
import type { ListOptions, RepairAttempt, ResourceAdapter } from '@skein/worker'
import { isEqual, type ObservedResource } from '@skein/worker/drift'
import { hostProcesses, type HostProcess } from './list-host-processes.ts'
import { observeEach } from './observe-each.ts'

/** The stored state of the infrastructure for one desired-state id. */
export interface InfrastructureState {
  /** The OpenTofu state file, which contains secrets. */
  readonly state: string
  readonly variables: Fields
  /**
   * Set while an `apply` has started but not finished. During that time, the cloud may hold resources that the OpenTofu
   * state does not list yet.
   */
  readonly begun?: 'create' | 'update' | null
  readonly planned?: PlanResult
}

export interface InfrastructureStore {
  ids(): Iterable<string>
  read(id: string): Promise<InfrastructureState | undefined>
  /** Writes the given fields, and preserves the others. */
  write(id: string, parts: Partial<InfrastructureState>): Promise<void>
  remove(id: string): Promise<void>
  /** Runs `work` unless another host is working on the resources of this id. */
  hold<T>(id: string, work: (signal: AbortSignal) => Promise<T>, signal: AbortSignal): Promise<T>
}

export interface OpenTofuOptions {
  /** The directory of the module, which must declare the variable `agent`. */
  readonly module: string
  /** A local directory for working files during a change, readable only by its owner. */
  readonly folder: string
  readonly states: InfrastructureStore
  /**
   * Returns the desired variables, or undefined if the id is no longer desired. Without this option, the variables with
   * which the infrastructure was created are used.
   */
  readonly desired?: (id: string) => Fields | undefined
  /** Settings and credentials of the providers. */
  readonly env?: Readonly<Record<string, string>>
}

/** The result of the last plan. */
interface PlanResult {
  /** A digest of the module, variables and state from which this plan was made. */
  readonly of: string
  /** The pending changes, such as `update of aws_instance.machine`. */
  readonly due: string | null
  /** Describes the data that applying the plan would destroy, if any. */
  readonly loss?: string
}

interface Change {
  readonly resource: { readonly addr: string }
  readonly action: string
  readonly importing?: { readonly id: string }
}

/** One line of `tofu -json` output. */
interface TofuMessage {
  readonly type?: string
  readonly diagnostic?: { readonly severity: string; readonly summary: string; readonly detail?: string }
  readonly change?: Change
}

/**
 * Time budget for running `tofu plan` in one observation, because each plan costs seconds of CPU time. Once the budget
 * is spent, the remaining resources reuse their last plan, and are planned first in the next observation. The budget
 * is a tenth of the sweep interval.
 */
const planBudgetMs = 30_000
const pollMs = 500
/** How long an interrupted `apply` may take to record what it has created. */
const applyGraceMs = 60_000

/**
 * Creates the OpenTofu adapter. A resource's fields are its module variables and `due`. `due` describes the changes
 * that a plan would make, and is null if the infrastructure matches the module.
 */
export function openTofu(options: OpenTofuOptions): ResourceAdapter {
  return new OpenTofu(options)
}

class OpenTofu implements ResourceAdapter {
  readonly visibilityDelayMs = 0
  readonly #options: OpenTofuOptions
  readonly #module: string
  readonly #folder: string
  readonly #env: NodeJS.ProcessEnv
  /** By module digest: resolves when `tofu init` has run for that module. */
  readonly #inits = new Map<string, Promise<unknown>>()
  #planning: Promise<unknown> = Promise.resolve()
  /**
   * When the last plan for each id started. The id that was planned longest ago goes first, so an id whose plan hangs
   * cannot starve the others.
   */
  readonly #planStartedMs = new Map<string, number>()

  constructor(options: OpenTofuOptions) {
    this.#options = options
    this.#module = resolve(options.module)
    this.#folder = resolve(options.folder)
    const data = join(this.#folder, '.data')
    this.#env = { ...process.env, TF_IN_AUTOMATION: '1', CHECKPOINT_DISABLE: '1', TF_DATA_DIR: data, ...options.env }
  }

  async *list(listOptions: ListOptions): AsyncGenerator<ObservedResource> {
    listOptions.signal.throwIfAborted()
    const { states, desired: wanted } = this.#options
    const stored: Record<string, InfrastructureState> = {}
    const ids = listOptions.only === undefined ? [...states.ids()] : [listOptions.only.desiredId]
    for (const id of ids.sort((a, b) => (this.#planStartedMs.get(a) ?? 0) - (this.#planStartedMs.get(b) ?? 0))) {
      const state = await states.read(id)
      // Omit a desired resource whose first `apply` never finished. The reconciler then sees the resource as missing,
      // and calls `create` again until an `apply` completes.
      if (state !== undefined && (state.begun !== 'create' || wanted?.(id) === undefined)) stored[id] = state
    }
    const untilMs = Date.now() + planBudgetMs
    yield* observeEach(stored, listOptions, async (id, { variables, ...record }) => {
      const desired = wanted === undefined ? {} : wanted(id)
      if (desired === undefined) {
        const loss = `This destroys ${managedResourceNames(record.state).join(' and ') || 'everything'} of ${id}. All data on it is lost`
        return { id, desiredId: id, fields: { ...variables, due: null }, loss }
      }
      const target = { ...record, variables: { ...variables, ...desired } }
      const { due, loss } = await this.#observe(id, target, untilMs, listOptions.signal)
      return { id, desiredId: id, fields: { ...variables, due }, ...(loss !== undefined && { loss }) }
    })
  }

  async create(desiredId: string, fields: Fields, { signal }: RepairAttempt): Promise<ObservedResource> {
    await this.#options.states.hold(desiredId, (lockSignal) => this.#change(desiredId, fields, lockSignal), signal)
    return { id: desiredId, desiredId, fields }
  }

  update({ id, loss }: ObservedResource, fields: Fields, { signal }: RepairAttempt): Promise<void> {
    return this.#options.states.hold(id, (lockSignal) => this.#change(id, fields, lockSignal, loss), signal)
  }

  remove({ id }: Pick<ObservedResource, 'id'>, { signal }: RepairAttempt): Promise<void> {
    return this.#options.states.hold(id, (lockSignal) => this.#destroy(id, lockSignal), signal)
  }

  async #destroy(id: string, signal: AbortSignal): Promise<void> {
    const { states } = this.#options
    const stored = await this.#recoverState(id, signal)
    if (stored === undefined) return
    // If an `apply` was interrupted, run it again before destroying. It may have created resources that the OpenTofu
    // state does not list, which `destroy` would miss. The new `apply` finds those resources by their tags and imports
    // them.
    if (stored.begun) {
      await this.#plan(this.#folderOf(id), id, stored, signal)
      await this.#apply(id, stored, signal)
    }
    const remaining = (await states.read(id)) ?? stored
    await this.#plan(this.#folderOf(id), id, remaining, signal, ['-destroy'])
    await this.#apply(id, remaining, signal)
    await states.remove(id)
  }

  /** Plans and applies a change. `approvedLoss` is the data loss that an operator has approved. */
  async #change(id: string, fields: Fields, signal: AbortSignal, approvedLoss?: string): Promise<void> {
    const { states } = this.#options
    const stored = await this.#recoverState(id, signal)
    // Pass all desired variables to OpenTofu, not only the changed `fields`. A newly added variable is never in
    // `fields`, because it has no observed value to differ from.
    const { due: _, ...variables } = { ...stored?.variables, ...this.#options.desired?.(id), ...fields }
    const begun = stored === undefined ? 'create' : (stored.begun ?? 'update')
    const next = { state: '', ...stored, variables, begun }
    const { loss } = await this.#plan(this.#folderOf(id), id, next, signal)
    if (loss !== undefined && loss !== approvedLoss) {
      // The plan would destroy data and no operator has approved that, so do not apply it. The reconciler will escalate
      // the loss, but only if `list` reports this resource. `list` skips resources with `begun: 'create'`, so clear
      // that marker.
      if (begun === 'create') await states.write(id, { ...next, begun: null })
      return
    }
    await states.write(id, begun === 'create' ? next : { begun })
    await this.#apply(id, next, signal)
  }

  /** Applies the last plan for this id. */
  async #apply(id: string, { variables }: InfrastructureState, signal: AbortSignal): Promise<void> {
    const folder = this.#folderOf(id)
    try {
      await this.#tofu(folder, ['apply', join(folder, 'plan')], signal)
    } finally {
      // Save the state even after an error, since it lists what was created up to then.
      await this.#recoverState(id, new AbortController().signal)
    }
    await this.#options.states.write(id, { variables, begun: null })
  }

  /**
   * Returns the stored OpenTofu state, updated with any newer state file that a local `tofu` process has left behind.
   * If that process is still running, waits for it first. A `tofu` process keeps running when Skein is killed.
   */
  async #recoverState(id: string, signal: AbortSignal): Promise<InfrastructureState | undefined> {
    const { states } = this.#options
    const folder = this.#folderOf(id)
    const usesState = ({ commandLine }: HostProcess): boolean => commandLine.includes(`-state=${folder}/`)
    while ([...(await hostProcesses(signal)).values()].some(usesState)) await sleep(pollMs, signal)
    const stored = await states.read(id)
    const state = await readFile(join(folder, 'state'), 'utf8').catch(() => '')
    if (stored !== undefined && serialOf(state) > serialOf(stored.state)) await states.write(id, { state })
    await rm(folder, { recursive: true, force: true })
    return stored && { ...stored, ...(await states.read(id)) }
  }

  async #observe(id: string, target: InfrastructureState, untilMs: number, signal: AbortSignal): Promise<PlanResult> {
    const folder = join(this.#folder, '.look')
    // Join the queue before awaiting anything, so that plans run in the order that `list` chose.
    const planning = this.#planning.then(async (): Promise<PlanResult> => {
      signal.throwIfAborted()
      const digest = digestOf([await this.#initModule(signal), target.variables, target.state])
      if (Date.now() > untilMs) {
        if (target.planned?.of === digest) return target.planned
        throw new Error('the time budget for planning is exhausted; other resources were planned first')
      }
      this.#planStartedMs.set(id, Date.now())
      try {
        return { of: digest, ...(await this.#plan(folder, id, target, signal, ['-lock=false'])) }
      } finally {
        // Always delete the working directory, because it contains secrets.
        await rm(folder, { recursive: true, force: true })
      }
    })
    this.#planning = planning.catch(() => undefined)
    const planned = await planning
    if (!isEqual({ ...planned }, target.planned && { ...target.planned }))
      await this.#options.states.write(id, { planned })
    return planned
  }

  async #plan(
    folder: string,
    id: string,
    { state, variables }: InfrastructureState,
    signal: AbortSignal,
    extraArgs: readonly string[] = [],
  ): Promise<Pick<PlanResult, 'due' | 'loss'>> {
    await this.#initModule(signal)
    await rm(folder, { recursive: true, force: true })
    await mkdir(folder, { recursive: true, mode: 0o700 })
    if (state !== '') await writeFile(join(folder, 'state'), state)
    const definedVariables = Object.entries(variables).filter(([, value]) => value !== null)
    const file = join(folder, 'variables.tfvars.json')
    await writeFile(file, JSON.stringify({ ...Object.fromEntries(definedVariables), agent: id }))
    const lines = await this.#tofu(
      folder,
      ['plan', `-var-file=${file}`, `-out=${join(folder, 'plan')}`, ...extraArgs],
      signal,
    )
    // Count only `planned_change` messages. `resource_drift` messages are ignored, because they also appear when a
    // provider merely describes an unchanged resource differently.
    const changes = lines.flatMap(({ type, change }) =>
      type === 'planned_change' && change !== undefined ? [change] : [],
    )
    const texts = changes.map(({ action, resource }) => `${action} of ${resource.addr}`).sort()
    const loss = lossOf(id, changes)
    return { due: texts.join(', ') || null, ...(loss !== undefined && { loss }) }
  }

  /** Initializes the module if necessary, and returns its digest. */
  async #initModule(signal: AbortSignal): Promise<string> {
    const entries = await readdir(this.#module, { recursive: true, withFileTypes: true })
    const files = entries.filter((entry) => entry.isFile() && !entry.name.startsWith('.'))
    const paths = files.map(({ parentPath, name }) => join(parentPath, name)).sort()
    const digest = digestOf(await Promise.all(paths.map((path) => readFile(path, 'utf8'))))
    let init = this.#inits.get(digest)
    if (init === undefined) {
      const folder = join(this.#folder, '.init')
      init = mkdir(folder, { recursive: true, mode: 0o700 }).then(() => this.#tofu(folder, ['init'], signal))
      this.#inits.set(digest, init)
      init.catch(() => this.#inits.delete(digest))
    }
    await init
    return digest
  }

  /** Runs `tofu` and returns its parsed output. */
  async #tofu(
    folder: string,
    [subcommand = '', ...args]: readonly string[],
    signal: AbortSignal,
  ): Promise<readonly TofuMessage[]> {
    signal.throwIfAborted()
    const state = subcommand === 'init' ? [] : [`-state=${join(folder, 'state')}`]
    const argv = [`-chdir=${this.#module}`, subcommand, '-json', '-input=false', ...state, ...args]
    // Send the output of `tofu` to a file instead of a pipe. If Skein died, a broken pipe would kill `tofu` before it
    // had written its state file.
    const log = await open(join(folder, 'log'), 'w')
    try {
      const child = spawn('tofu', argv, { env: this.#env, detached: true, stdio: ['ignore', log.fd, log.fd] })
      let killing: NodeJS.Timeout | undefined
      const stop = (): void => {
        const { pid } = child
        if (pid === undefined) return
        child.kill('SIGINT')
        // If `tofu` does not exit after SIGINT, kill its process group. `tofu` waits for its providers before it exits,
        // and a provider may hang.
        killing = setTimeout(() => process.kill(-pid, 'SIGKILL'), subcommand === 'apply' ? applyGraceMs : pollMs)
      }
      signal.addEventListener('abort', stop, { once: true })
      const [code] = (await once(child, 'close').catch((error: unknown) => {
        throw new RejectedError('cannot start OpenTofu: `tofu` must be installed on this host', { cause: error })
      })) as [number | null]
      signal.removeEventListener('abort', stop)
      clearTimeout(killing)
      signal.throwIfAborted()
      const text = await readFile(join(folder, 'log'), 'utf8')
      const lines = text.split('\n').flatMap((line) => (line.startsWith('{') ? [JSON.parse(line) as TofuMessage] : []))
      if (code === 0) return lines
      const errors = lines.flatMap(({ diagnostic }) =>
        diagnostic?.severity === 'error' ? [`${diagnostic.summary}: ${diagnostic.detail ?? ''}`] : [],
      )
      throw new Error(errors.join('; ').replaceAll(/\s+/g, ' ') || text.slice(-500))
    } finally {
      await log.close()
    }
  }

  #folderOf(id: string): string {
    if (!/^[\w-]+$/.test(id))
      throw new RejectedError(`invalid id ${id}: must contain only letters, digits, hyphens and underscores`)
    return join(this.#folder, id)
  }
}

/** Returns the names of the managed resources in a state. */
function managedResourceNames(state: string): readonly string[] {
  const { resources = [] } = JSON.parse(state || '{}') as {
    readonly resources?: readonly { readonly mode: string; readonly name: string }[]
  }
  return resources.flatMap(({ mode, name }) => (mode === 'managed' ? [`the ${name}`] : []))
}

function serialOf(state: string): number {
  try {
    return (JSON.parse(state) as { readonly serial: number }).serial
  } catch {
    // The state file is not valid JSON, for example because a killed `tofu` left it empty. Rank it below every valid
    // state.
    return -1
  }
}

/**
 * Describes the data that the changes would destroy, or returns undefined if they destroy none. Do not reword the text:
 * it becomes the `reason` of a difference, and an operator's approval applies only while that `reason` is unchanged.
 */
function lossOf(id: string, changes: readonly Change[]): string | undefined {
  const verbs = { replace: 'replaces', delete: 'destroys' } as const
  const parts = Object.entries(verbs).flatMap(([action, verb]) => {
    const matching = changes.filter((change) => change.action === action)
    const names = matching.map(({ resource, importing }) => {
      const name = resource.addr.split('.').at(-1) ?? ''
      return `the ${name}${importing === undefined ? '' : ` ${importing.id}, which was there before,`}`
    })
    return names.length === 0 ? [] : [`${verb} ${names.join(' and ')}`]
  })
  return parts.length === 0 ? undefined : `This ${parts.join(' and ')} of ${id}. All data on it is lost`
}
