/** Builds the container image of this checkout on a private host, which reaches package mirrors but no image registry. */
import { existsSync } from 'node:fs'
import { rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { manifest } from '../../../scripts/release/npm.ts'
import { buildNodeImage, mmdebstrapArguments } from './node-image.ts'
import { replaceDirectory, run, startDaemon, until } from './private-host.ts'

export const image = `skein:${manifest.version}`
export const imagePrograms = ['dockerd', 'docker', 'mmdebstrap', 'npm']

interface ImageOptions {
  readonly image?: string
  readonly base?: string
}

/** Parses the options of a suite, or prints its help and exits. */
export function parseImageOptions(suite: string, description: string): ImageOptions {
  const { values } = parseArgs({
    options: { image: { type: 'string' }, base: { type: 'string' }, help: { type: 'boolean' } },
  })
  if (values.help !== true) return values
  console.log(`npm run test:suite -- ${suite} [options]

${description}

  --image FILE  reuse the image in this archive. If the file does not exist, the image is built and saved there
  --base FILE   the same for the Debian system on which the image is built
  --help

Requires root, and the programs of install_tools and install_nightly_tools in .ci/tools.sh. Skipped without them.`)
  process.exit(0)
}

/** Starts a Docker engine that has `image`, built from deploy/source.Dockerfile. */
export async function prepareImage(work: string, { image: archive, base }: ImageOptions): Promise<void> {
  if (existsSync('/etc/docker')) await replaceDirectory(work, '/etc/docker')
  Object.assign(process.env, { DOCKER_HOST: 'unix:///run/docker.sock', DOCKER_BUILDKIT: '0' })
  startDaemon(work, 'dockerd', [`--data-root=${join(work, 'docker')}`])
  await until('Docker runs', () => run('docker', ['version']))
  if (archive !== undefined && existsSync(archive)) {
    await run('docker', ['load', `--input=${archive}`])
    return
  }
  await writeFile(join(work, 'online'), '')
  const system = base ?? join(work, 'debian.tar')
  if (!existsSync(system)) await run('online', ['mmdebstrap', ...mmdebstrapArguments(system)])
  await buildNodeImage((...args) => run('docker', args), work, system)
  await run('docker', ['build', '--network=host', '--file=deploy/source.Dockerfile', `--tag=${image}`, '.'])
  await rm(join(work, 'online'))
  if (archive !== undefined) await run('docker', ['save', `--output=${archive}`, image])
}
