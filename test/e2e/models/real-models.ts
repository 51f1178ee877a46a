/** Provides the library and the two models of docs/guide/memory.md, for the suite `models` and the benchmark `meaning`. */
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { modelsDir, transformers } from '../../../packages/memory/node/local-model.ts'
import { cache, NotInstalled, once, run, timeout } from '../../conformance/upstream/installed.ts'

export const embeddingsModel = 'Xenova/all-MiniLM-L6-v2'
const publishedExport = 'Xenova/DeBERTa-v3-base-mnli-fever-anli'
const publishedWeights = 'MoritzLaurer/DeBERTa-v3-base-mnli-fever-anli'
/** PyTorch has no build for Python 3.15 yet. */
const exportPackages = ['python=3.14', 'pytorch-cpu', 'transformers', 'onnx']

/** Installs the library as the guide does. Throws `NotInstalled` if it, or the embedding model, is out of reach. */
export async function prepareEmbeddings(): Promise<void> {
  if (!existsSync(join(modelsDir(), 'node_modules', transformers))) {
    const install = ['install', '--prefix', modelsDir(), '--ignore-scripts', transformers]
    await run('npm', install, { timeout }).catch((error: Error) => {
      throw new NotInstalled(error.message)
    })
  }
  if (!(await isAvailable(embeddingsModel))) throw new NotInstalled(`${embeddingsModel} cannot be downloaded`)
}

/**
 * Returns the guide's model for contradictions. If that cannot be downloaded, returns a folder that is exported once from
 * the same weights. Throws `NotInstalled` if that fails too.
 */
export async function prepareConflictModel(): Promise<string> {
  if (await isAvailable(publishedExport)) return publishedExport
  return once(join(cache, 'onnx', publishedWeights), async (folder) => {
    process.stderr.write(`${publishedExport} cannot be downloaded: exporting ${publishedWeights} with PyTorch\n`)
    const conda = ['micromamba', 'conda'].find((program) => spawnSync(program, ['--version']).status === 0)
    if (conda === undefined) throw new Error('the export needs micromamba or conda')
    const environment = join(folder, 'conda')
    await run(conda, [
      'create',
      '-q',
      '-y',
      '--override-channels',
      '-c',
      'conda-forge',
      '-p',
      environment,
      ...exportPackages,
    ])
    await run(join(environment, 'bin/python'), [join(import.meta.dirname, 'export.py'), publishedWeights, folder])
    await rm(environment, { recursive: true })
  })
}

async function isAvailable(model: string): Promise<boolean> {
  if (existsSync(join(modelsDir(), model, 'onnx'))) return true
  const request = { method: 'HEAD', signal: AbortSignal.timeout(timeout) }
  const response = await fetch(`https://huggingface.co/${model}/resolve/main/config.json`, request).catch(
    () => undefined,
  )
  return response?.ok === true
}
