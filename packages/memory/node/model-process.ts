/**
 * The child process of a `LocalModel`. It loads one model, and then answers each message with one. Its parent kills it
 * after a failed load, so it never retries.
 */
import fs, { globSync, rmSync, statSync } from 'node:fs'
import { createRequire } from 'node:module'
import { isAbsolute, join } from 'node:path'

export interface ModelTasks {
  /** Returns one normalized vector for each text. */
  readonly embed: (texts: readonly string[]) => Promise<readonly number[][]>
  /** Returns the probability that the second text contradicts the first. */
  readonly contradiction: (pair: readonly [string, string]) => Promise<number>
}

export interface ModelJob {
  readonly task: keyof ModelTasks
  /** A name on the hub, or the absolute path of a folder. */
  readonly source: string
  /** The main file of Transformers.js. */
  readonly library: string
  readonly cacheDir: string
  /** Reads the model's labels, but not its weights. */
  readonly isCheck?: boolean
}

export type ModelMessage =
  | { readonly kind: 'progress'; readonly download: { readonly loadedBytes: number; readonly totalBytes: number } }
  | { readonly kind: 'ready' }
  /** The model did not load. `isPermanent` means that the settings or the installation must be corrected. */
  | { readonly kind: 'failed'; readonly reason: string; readonly isPermanent: boolean }
  | { readonly kind: 'output'; readonly output: unknown }
  | { readonly kind: 'error'; readonly reason: string }

interface Pretrained<Loaded> {
  from_pretrained(source: string, options?: object): Promise<Loaded>
}

/** The part of Transformers.js that is used. Skein does not depend on the package, and so lacks its types. */
export interface TransformersLibrary {
  readonly env: { cacheDir: string }
  readonly pipeline: (
    task: 'feature-extraction',
    source: string,
    options: object,
  ) => Promise<(texts: readonly string[], options: object) => Promise<{ tolist(): number[][] }>>
  readonly AutoConfig: Pretrained<{ readonly id2label?: Readonly<Record<string, string>> }>
  readonly AutoTokenizer: Pretrained<(text: string, options: object) => object>
  readonly AutoModelForSequenceClassification: Pretrained<
    (tokens: object) => Promise<{ readonly logits: { readonly data: Float32Array } }>
  >
  readonly softmax: (logits: Float32Array) => ArrayLike<number>
}

interface FileProgress {
  readonly status: string
  readonly file?: string
  readonly loaded?: number
  readonly total?: number
}

const progressIntervalMs = 5_000
/** A partial download that has not grown for this long belongs to no running process. */
const abandonedAfterMs = 600_000
/** The longest input of BERT and its successors. Some tokenizers do not declare it. */
const maxTokens = 512

class UnusableModel extends Error {}

const job = JSON.parse(process.argv[2] ?? '') as ModelJob
/** With one thread, a model leaves the other cores to the node and its agents. */
const loadOptions = { session_options: { intraOpNumThreads: 1 }, progress_callback: reportProgress }
let reportedMs = -Infinity

function send(message: ModelMessage): void {
  process.send?.(message, () => undefined)
}

/** An ordinary exit would wait for the library's native code, or abort in it. */
function exitAtOnce(): void {
  process.kill(process.pid, 'SIGKILL')
}

/** Reports the download of the weights. The library also reports the other files, even if it reads them from disk. */
function reportProgress({ status, file = '', loaded = 0, total = 0 }: FileProgress): void {
  const isDownload = status === 'progress' && file.includes('.onnx') && loaded < total && !isAbsolute(job.source)
  if (!isDownload || performance.now() - reportedMs < progressIntervalMs) return
  reportedMs = performance.now()
  send({ kind: 'progress', download: { loadedBytes: loaded, totalBytes: total } })
}

/** The library does not resume a download, and leaves its file behind if the node stops meanwhile. */
function removeAbandonedDownloads(): void {
  if (isAbsolute(job.source)) return
  const folder = join(job.cacheDir, job.source, 'onnx')
  for (const name of globSync('*.tmp.*', { cwd: folder })) {
    const file = join(folder, name)
    const changedMs = statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? Infinity
    if (Date.now() - changedMs > abandonedAfterMs) rmSync(file, { force: true })
  }
}

/**
 * Closes the files that the library has opened as streams, when the result is disposed. Transformers.js 4.4 buffers every
 * file that it looks up, although the runtime reads the weights by their path. That doubled the memory of the process.
 */
function trackReadStreams(): DisposableStack {
  const streams = new DisposableStack()
  const { createReadStream } = fs
  fs.createReadStream = (...args) => streams.adopt(createReadStream(...args), (stream) => void stream.destroy())
  streams.defer(() => void (fs.createReadStream = createReadStream))
  return streams
}

function loadLibrary(): TransformersLibrary {
  try {
    const library = createRequire(import.meta.url)(job.library) as TransformersLibrary
    library.env.cacheDir = job.cacheDir
    return library
  } catch (error) {
    throw new UnusableModel(`${job.library} does not load: ${describeFailure(error)}`)
  }
}

async function loadEmbedder({ pipeline }: TransformersLibrary): Promise<ModelTasks['embed']> {
  const extract = await pipeline('feature-extraction', job.source, { ...loadOptions, dtype: 'q8' })
  return async (texts) => (await extract(texts, { pooling: 'mean', normalize: true })).tolist()
}

async function contradictionLabel({ AutoConfig }: TransformersLibrary): Promise<number> {
  const { id2label: labels = {} } = await AutoConfig.from_pretrained(job.source)
  const [id] = Object.entries(labels).find(([, label]) => label.toLowerCase() === 'contradiction') ?? []
  if (id !== undefined) return Number(id)
  const found = Object.values(labels).slice(0, 5).join(', ') || 'none'
  throw new UnusableModel(
    `it must be a model for natural language inference with the label "contradiction", but its labels are: ${found}`,
  )
}

async function loadClassifier(library: TransformersLibrary): Promise<ModelTasks['contradiction']> {
  const label = await contradictionLabel(library)
  const tokenize = await library.AutoTokenizer.from_pretrained(job.source)
  // The threshold was measured with full precision.
  const options = { ...loadOptions, dtype: 'fp32' }
  const classify = await library.AutoModelForSequenceClassification.from_pretrained(job.source, options)
  return async ([first, second]) => {
    const { logits } = await classify(tokenize(first, { text_pair: second, truncation: true, max_length: maxTokens }))
    return library.softmax(logits.data)[label] as number
  }
}

async function serve(): Promise<void> {
  using _streams = trackReadStreams()
  const library = loadLibrary()
  if (job.isCheck === true) {
    await contradictionLabel(library)
    return
  }
  removeAbandonedDownloads()
  const run = await { embed: loadEmbedder, contradiction: loadClassifier }[job.task](library)
  process.on('message', ({ input }: { readonly input: never }) => {
    run(input).then(
      (output) => send({ kind: 'output', output }),
      (error: unknown) => send({ kind: 'error', reason: describeFailure(error) }),
    )
  })
}

/** Adds the cause, because `fetch` says only that it failed. */
function describeFailure(error: unknown): string {
  if (!(error instanceof Error)) return String(error)
  const message = error.message.replace(/\.$/, '')
  return error.cause instanceof Error ? `${message}: ${error.cause.message}` : message
}

process.on('disconnect', exitAtOnce)
if (!process.connected) exitAtOnce()
// Ctrl-C reaches every process of the terminal. The node stops its models itself.
process.on('SIGINT', () => undefined)
try {
  await serve()
  send({ kind: 'ready' })
} catch (error) {
  const isPermanent = error instanceof UnusableModel || (error as Error).name === 'ModelFileNotFoundError'
  send({ kind: 'failed', reason: describeFailure(error), isPermanent })
}
