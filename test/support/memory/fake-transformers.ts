/**
 * Stands in for Transformers.js in the process of a model. It keeps a journal in the home directory, and obeys the
 * switches that `local-models.test-kit.ts` creates there. The last part of a model's name selects its labels.
 */
import fs from 'node:fs'
import { homedir } from 'node:os'
import { basename, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { TransformersLibrary } from '../../../packages/memory/node/model-process.ts'

export interface FakeWork {
  readonly pid: number
  readonly load?: string
  readonly embed?: readonly string[]
  readonly hasOpenStream?: boolean
  readonly score?: readonly string[]
}

/** While `downloading` or `busy` is on, a load or an embedding does not finish. */
export type FakeSwitch = 'offline' | 'downloading' | 'busy'

const labels: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  nli: { 0: 'ENTAILMENT', 1: 'CONTRADICTION' },
  sentiment: { 0: 'NEGATIVE', 1: 'POSITIVE' },
}
/** Each is one dimension. The subject makes texts alike, as it does in a real model. */
const topics = [/letters|mail/, /lives/, /cycling/, /reading/, /bob/i]

const isOn = (name: FakeSwitch): boolean => fs.existsSync(join(homedir(), name))

function note(work: Omit<FakeWork, 'pid'>): void {
  fs.appendFileSync(join(homedir(), 'journal'), `${JSON.stringify({ pid: process.pid, ...work })}\n`)
}

async function waitWhile(name: FakeSwitch): Promise<void> {
  while (isOn(name)) await sleep(10)
}

function requireNetwork(): void {
  if (isOn('offline')) throw new TypeError('fetch failed', { cause: new Error('no route to the hub') })
}

async function download(source: string, options: object | undefined): Promise<void> {
  note({ load: source })
  requireNetwork()
  if (!isOn('downloading')) return
  const { progress_callback: report } = options as { readonly progress_callback: (progress: object) => void }
  report({ status: 'progress', file: 'onnx/model.onnx', loaded: 1_000_000, total: 4_000_000 })
  await waitWhile('downloading')
}

export const fakeTransformers: TransformersLibrary = {
  env: { cacheDir: '' },
  async pipeline(_task, source, options) {
    await download(source, options)
    const unread = fs.createReadStream(import.meta.filename)
    return async (texts) => {
      note({ embed: texts, hasOpenStream: !unread.destroyed })
      await waitWhile('busy')
      return { tolist: () => texts.map((text) => [0.01, ...topics.map((topic) => Number(topic.test(text)))]) }
    }
  },
  AutoConfig: {
    async from_pretrained(source) {
      requireNetwork()
      const id2label = labels[basename(source)]
      if (id2label !== undefined) return { id2label }
      const error = new Error(`Could not locate file: "${source}/config.json".`)
      throw Object.assign(error, { name: 'ModelFileNotFoundError' })
    },
  },
  AutoTokenizer: {
    from_pretrained: async () => (first, options) => [first, (options as { readonly text_pair: string }).text_pair],
  },
  // Like a real model, it takes any two facts for rivals. A text that says "perhaps" contradicts no other.
  AutoModelForSequenceClassification: {
    async from_pretrained(source, options) {
      await download(source, options)
      return async (tokens) => {
        const pair = tokens as readonly [string, string]
        note({ score: pair })
        return { logits: { data: Float32Array.from(pair[1].includes('perhaps') ? [1, 0] : [0, 1]) } }
      }
    },
  },
  softmax: (logits) => logits,
}
