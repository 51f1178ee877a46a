/**
 * With `--newest`, checks that the version ranges which we publish admit the newest release of each package. The other
 * suites stay within those ranges, so they would not notice a release that our users cannot install.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { isNewest, newestOf, newestPackage, run } from './installed.ts'
import type { Part } from './suite.ts'

const read = (path: string): string => readFileSync(join(import.meta.dirname, '../../..', path), 'utf8')

/** `versions` returns the newest release, and whether the range admits it. */
function partOf(name: string, range: string, versions: () => Promise<readonly [string, boolean]>): Part {
  return {
    of: name,
    part: 'version range',
    async run() {
      const [version, isAdmitted] = await versions()
      if (!isAdmitted) throw new Error(`our range ${range} excludes the newest release, ${version}`)
      return { version, figures: { passed: 1 }, min: { passed: 1 } }
    },
  }
}

const cappedRequirements = read('clients/python/pyproject.toml').matchAll(/"([\w-]+)(>=[\d.]+,<([\d.]+))"/g)
const ofPython = Array.from(cappedRequirements, ([, name = '', range = '', end]) =>
  partOf(name, range, async () => {
    const newest = await newestOf(name)
    return [newest, newest === (await newestOf(name, end))]
  }),
)

const { peerDependencies } = JSON.parse(read('package.json')) as { readonly peerDependencies: Record<string, string> }
const ofJavaScript = Object.entries(peerDependencies)
  .filter(([name]) => name !== 'skein-libp2p')
  .map(([name, range]) =>
    partOf(name, range, async () => {
      const newest = await newestPackage(name)
      const admitted = await run('npm', ['view', `${name}@${range}`, 'version', '--json'])
      return [newest, admitted.includes(`"${newest}"`)]
    }),
  )

export const parts: readonly Part[] = isNewest ? [...ofPython, ...ofJavaScript] : []
