/**
 * Runs a small embedding model on this host with `@huggingface/transformers`. The user installs that package, which
 * downloads the model once. The model runs in a worker thread, because it would otherwise block the node for a second.
 */
import { createRequire } from 'node:module'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { Worker } from 'node:worker_threads'

const transformers = '@huggingface/transformers'

/**
 * Texts per batch. Batches are small, so that a query does not wait long behind a batch in progress. A batch takes
 * about 50 ms.
 */
const batchSize = 8

const workerSource = `
const { parentPort, workerData } = require('node:worker_threads')
const { env, pipeline } = require(workerData.from)
env.cacheDir = workerData.cacheDir
const loading = pipeline('feature-extraction', workerData.model, { dtype: 'q8' })
loading.catch(() => undefined)
parentPort.on('message', async ({ id, texts }) => {
  try {
    const extract = await loading
    const vectors = (await extract(texts, { pooling: 'mean', normalize: true })).tolist()
    parentPort.postMessage({ id, vectors })
  } catch (error) {
    parentPort.postMessage({ id, reason: String(error?.message ?? error) })
  }
})
`

interface WorkerResponse {
  readonly id: number
  readonly vectors?: readonly number[][]
  readonly reason?: string
}

export class LocalModel {
  readonly #model: string
  readonly #from: readonly string[]
  readonly #pending = new Map<number, PromiseWithResolvers<readonly number[][]>>()
  #worker: Worker | undefined
  #nextId = 0

  /**
   * `from` lists the files from which the `@huggingface/transformers` package is looked up. By default, it is looked up
   * next to Skein itself, and then in the working directory.
   */
  constructor(model: string, from: readonly string[] = [import.meta.url, join(process.cwd(), 'package.json')]) {
    this.#model = model
    this.#from = from
  }

  async embed(texts: readonly string[]): Promise<readonly number[][]> {
    const vectors: number[][] = []
    for (let from = 0; from < texts.length; from += batchSize) {
      vectors.push(...(await this.#request(texts.slice(from, from + batchSize))))
    }
    return vectors
  }

  #request(texts: readonly string[]): Promise<readonly number[][]> {
    this.#worker ??= this.#start()
    const response = Promise.withResolvers<readonly number[][]>()
    const id = this.#nextId++
    this.#pending.set(id, response)
    this.#worker.postMessage({ id, texts })
    return response.promise
  }

  #start(): Worker {
    const cacheDir = join(homedir(), '.cache', 'skein', 'models')
    const worker = new Worker(workerSource, {
      eval: true,
      workerData: { model: this.#model, from: resolveTransformers(this.#from), cacheDir },
    })
    worker.unref()
    worker.on('message', ({ id, vectors, reason }: WorkerResponse) => {
      const response = this.#pending.get(id)
      this.#pending.delete(id)
      if (vectors === undefined) response?.reject(new Error(`${this.#model}: ${reason ?? ''}`))
      else response?.resolve(vectors)
    })
    const failAll = (error: Error): void => {
      if (this.#worker === worker) this.#worker = undefined
      for (const response of this.#pending.values()) response.reject(error)
      this.#pending.clear()
    }
    worker.on('error', failAll)
    worker.on('exit', () => failAll(new Error('the worker thread of the model exited')))
    return worker
  }

  close(): void {
    void this.#worker?.terminate()
  }
}

function resolveTransformers(from: readonly string[]): string {
  for (const file of from) {
    try {
      return createRequire(file).resolve(transformers)
    } catch {
      continue
    }
  }
  throw new Error(
    `a local model requires the package ${transformers}: install it next to Skein, or configure an endpoint`,
  )
}
