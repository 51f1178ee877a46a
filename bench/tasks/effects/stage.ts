/** Everything that one engine needs, in one process: its server, the payment provider and the workers. */
import { fileURLToPath } from 'node:url'
import { freePort } from '../../../test/cluster/ports.ts'
import { ChildRpc } from './calls.ts'
import type { Engine } from './engines.ts'
import { Provider, type Delays } from './payments.ts'
import type { WorkerCalls } from './worker.ts'

const workerProgram = fileURLToPath(new URL('worker.ts', import.meta.url))

export interface Stage extends AsyncDisposable {
  readonly provider: Provider
  /** Starts a process that loads the engine. `open` begins its work. */
  load(): ChildRpc<WorkerCalls>
  open(worker: ChildRpc<WorkerCalls>, concurrency: number): Promise<void>
}

/** `dir` is an empty folder. */
export async function openStage(engine: Engine, dir: string, delays: Delays): Promise<Stage> {
  const [provider, port] = [new Provider(delays), await freePort()]
  await provider.listen(port)
  const server = await engine.server?.start(dir)
  const command = [process.execPath, '--disable-warning=DeprecationWarning', workerProgram, engine.name, String(port)]
  return {
    provider,
    load: () => new ChildRpc<WorkerCalls>(command),
    open: (worker, concurrency) => worker.call('open', { store: server?.url ?? dir, concurrency }),
    [Symbol.asyncDispose]: async () => server?.[Symbol.asyncDispose](),
  }
}
