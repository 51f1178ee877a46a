/**
 * Stands in for Transformers.js in the process of a model. It journals its work, and obeys the switches that
 * `local-models.test-kit.ts` creates beside it. The last part of a model's name selects its labels.
 */
const fs = require('node:fs')
const { basename, join } = require('node:path')
const { setTimeout: sleep } = require('node:timers/promises')

const labels = { nli: { 0: 'ENTAILMENT', 1: 'CONTRADICTION' }, sentiment: { 0: 'NEGATIVE', 1: 'POSITIVE' } }
/** Each is one dimension. The subject makes texts alike, as it does in a real model. */
const topics = [/letters|mail/, /lives/, /cycling/, /reading/, /bob/i]

const isOn = (name) => fs.existsSync(join(__dirname, name))

function note(event) {
  fs.appendFileSync(join(__dirname, 'journal'), `${JSON.stringify({ pid: process.pid, ...event })}\n`)
}

async function waitWhile(name) {
  while (isOn(name)) await sleep(10)
}

function requireNetwork() {
  if (isOn('offline')) throw new TypeError('fetch failed', { cause: new Error('no route to the hub') })
}

async function download(source, { progress_callback: report }) {
  note({ load: source })
  requireNetwork()
  if (!isOn('downloading')) return
  report({ status: 'progress', file: 'onnx/model.onnx', loaded: 1_000_000, total: 4_000_000 })
  await waitWhile('downloading')
}

exports.env = {}

exports.pipeline = async (_task, source, options) => {
  await download(source, options)
  const unread = fs.createReadStream(__filename)
  return async (texts) => {
    note({ embed: texts, hasOpenStream: !unread.destroyed })
    await waitWhile('busy')
    return { tolist: () => texts.map((text) => [0.01, ...topics.map((topic) => Number(topic.test(text)))]) }
  }
}

exports.AutoConfig = {
  async from_pretrained(source) {
    requireNetwork()
    const id2label = labels[basename(source)]
    if (id2label !== undefined) return { id2label }
    throw Object.assign(new Error(`Could not locate file: "${source}/config.json".`), {
      name: 'ModelFileNotFoundError',
    })
  },
}

exports.AutoTokenizer = {
  from_pretrained: async () => (first, options) => [first, options.text_pair],
}

/** Like a real model, it takes any two facts for rivals. A text that says "perhaps" contradicts no other. */
exports.AutoModelForSequenceClassification = {
  async from_pretrained(source, options) {
    await download(source, options)
    return async (pair) => {
      note({ score: pair })
      return { logits: { data: pair[1].includes('perhaps') ? [1, 0] : [0, 1] } }
    }
  },
}

exports.softmax = (logits) => logits
