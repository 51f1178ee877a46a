/** A substitute for the official image of Node.js, for Docker engines that cannot reach a registry. */
import { cp, mkdir, realpath, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { run } from './private-host.ts'

const debianRelease = 'trixie'
/** The base of both Dockerfiles in `deploy`. */
export const nodeImage = `node:26-${debianRelease}-slim`

/** Returns the arguments with which mmdebstrap writes a minimal Debian system that can run Node.js. */
export function mmdebstrapArguments(archive: string): string[] {
  const without = ['doc', 'locale', 'man'].map((name) => `--dpkgopt=path-exclude=/usr/share/${name}/*`)
  return ['--variant=minbase', '--format=tar', '--include=libatomic1', ...without, debianRelease, archive]
}

/** Builds `nodeImage` from the archive of that system, and this host's Node.js, npm and certificates. */
export async function buildNodeImage(
  docker: (...args: readonly string[]) => Promise<string>,
  work: string,
  archive: string,
): Promise<void> {
  const context = join(work, 'node-image')
  await mkdir(join(context, 'local/bin'), { recursive: true })
  await cp(process.execPath, join(context, 'local/bin/node'))
  const npm = await realpath(await run('sh', ['-c', 'command -v npm']))
  await cp(join(npm, '../..'), join(context, 'local/lib/node_modules/npm'), { recursive: true, dereference: true })
  await symlink('../lib/node_modules/npm/bin/npm-cli.js', join(context, 'local/bin/npm'))
  await cp('/etc/ssl/certs/ca-certificates.crt', join(context, 'local/ca.pem'), { dereference: true })
  const registry = await run('npm', ['config', 'get', 'registry'])
  const system = `debian:${debianRelease}-slim`
  const dockerfile = [
    `FROM ${system}`,
    'COPY local /usr/local',
    `ENV NODE_EXTRA_CA_CERTS=/usr/local/ca.pem NPM_CONFIG_REGISTRY=${registry}`,
  ]
  await writeFile(join(context, 'Dockerfile'), dockerfile.join('\n'))
  await docker('import', archive, system)
  await docker('build', '--network=host', `--tag=${nodeImage}`, context)
}
