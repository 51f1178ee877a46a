/** A node process with `step-meter.ts` preloaded. */
import { Daemon } from '../../cluster/daemon.ts'

export class MeteredNode extends Daemon {
  /** `args` are further arguments of `skein up`. */
  constructor(home: string, args: readonly string[] = []) {
    super(home, { probe: new URL('step-meter.ts', import.meta.url), args: ['--log', 'error', ...args] })
  }

  /** Throws if the node has crashed. */
  override get url(): string {
    if (super.url === undefined) throw this.failure ?? new Error('the node is not running')
    return super.url
  }

  /** Measures the speed of the host. Must be called before the first `end`. */
  async calibrate(): Promise<void> {
    await this.ask('calibrate')
  }

  async begin(): Promise<void> {
    await this.ask('begin')
  }

  /** Returns the processor time of the longest step since `begin`, in milliseconds of the reference machine. */
  async end(): Promise<number> {
    return ((await this.ask('end')) as { readonly longestMs: number }).longestMs
  }
}
