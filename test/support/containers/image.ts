/** Builds the container image of this checkout on a private host, which reaches package mirrors but no image registry. */
import { existsSync } from 'node:fs'
import { cp, mkdir, realpath, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { manifest } from '../../../scripts/release/npm.ts'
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
  await buildBaseImages(work, base ?? join(work, 'debian.tar'))
  await run('docker', ['build', '--network=host', '--file=deploy/source.Dockerfile', `--tag=${image}`, '.'])
  await rm(join(work, 'online'))
  if (archive !== undefined) await run('docker', ['save', `--output=${archive}`, image])
}

/** Builds substitutes for the two official images, from Debian's packages and this host's Node.js and npm. */
async function buildBaseImages(work: string, base: string): Promise<void> {
  if (!existsSync(base)) {
    const without = ['doc', 'locale', 'man'].map((name) => `--dpkgopt=path-exclude=/usr/share/${name}/*`)
    await run('online', ['mmdebstrap', '--variant=minbase', '--format=tar', ...without, 'bookworm', base])
  }
  await run('docker', ['import', base, 'debian:bookworm-slim'])

  const context = join(work, 'node-image')
  await mkdir(join(context, 'local/bin'), { recursive: true })
  await cp(process.execPath, join(context, 'local/bin/node'))
  const npm = await realpath(await run('sh', ['-c', 'command -v npm']))
  await cp(join(npm, '../..'), join(context, 'local/lib/node_modules/npm'), { recursive: true, dereference: true })
  await run('ln', ['--symbolic', '../lib/node_modules/npm/bin/npm-cli.js', join(context, 'local/bin/npm')])
  await cp('/etc/ssl/certs/ca-certificates.crt', join(context, 'local/ca.pem'), { dereference: true })
  const registry = await run('npm', ['config', 'get', 'registry'])
  const dockerfile = [
    'FROM debian:bookworm-slim',
    'RUN apt-get update && apt-get install --yes --no-install-recommends libatomic1',
    'COPY local /usr/local',
    `ENV NODE_EXTRA_CA_CERTS=/usr/local/ca.pem NPM_CONFIG_REGISTRY=${registry}`,
  ]
  await writeFile(join(context, 'Dockerfile'), dockerfile.join('\n'))
  await run('docker', ['build', '--network=host', '--tag=node:26-bookworm-slim', context])
}
