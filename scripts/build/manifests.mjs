/**
 * The published packages. In the checkout, every `exports` points to TypeScript sources, so that nothing needs a build.
 * The manifests here are derived from those, and point to the compiled files.
 */
import { readFileSync } from 'node:fs'
import { join, posix } from 'node:path'

export const root = join(import.meta.dirname, '../..')

export function readManifest(directory = '') {
  return JSON.parse(readFileSync(join(root, directory, 'package.json'), 'utf8'))
}

const skein = readManifest()
const libp2p = readManifest('packages/libp2p')
const common = pick(skein, ['version', 'license', 'author', 'type', 'engines'])
const frameworks = ['@langchain/langgraph', '@langchain/langgraph-checkpoint', '@openai/agents-core', 'ai']

/**
 * `readme` is the directory of the package's README. `files` are copied from the checkout, and `unexported` are compiled
 * entry points that `exports` does not list.
 * @type {readonly { readme: string, files?: string[], unexported?: string[], manifest: any }[]}
 */
export const publishedPackages = [
  {
    readme: '',
    files: ['bin', 'docs/guide', 'docs/reference', 'examples/agent-cloud', 'examples/opentofu'],
    unexported: ['dist/packages/cli/main.js'],
    manifest: {
      ...pick(skein, ['name', 'description']),
      ...common,
      ...pick(skein, ['bin', 'dependencies', 'peerDependencies', 'peerDependenciesMeta']),
      exports: compiledExports(skein.exports),
    },
  },
  {
    readme: 'packages/client',
    manifest: {
      name: 'skein-client',
      description: 'The client of Skein nodes, for Node.js, browsers, Deno and Bun.',
      ...common,
      dependencies: pick(skein.dependencies, ['ws']),
      peerDependencies: pick(skein.peerDependencies, frameworks),
      peerDependenciesMeta: pick(skein.peerDependenciesMeta, frameworks),
      exports: {
        '.': {
          types: './dist/packages/client/index.d.ts',
          bun: './dist/packages/client/web.js',
          deno: './dist/packages/client/web.js',
          node: './dist/packages/client/index.js',
          default: './dist/packages/client/web.js',
        },
        ...compiledExports({
          './memory': './packages/memory/client.ts',
          ...pick(skein.exports, ['./worker', './ai', './claude', './langgraph', './openai', './package.json']),
        }),
      },
    },
  },
  {
    readme: 'packages/libp2p',
    manifest: {
      ...pick(libp2p, ['name', 'description']),
      ...common,
      // The parts of the core that it uses are copied into the package.
      dependencies: Object.fromEntries(Object.entries(libp2p.dependencies).filter(([name]) => name !== '@skein/core')),
      exports: compiledExports(libp2p.exports, 'packages/libp2p'),
    },
  },
]

function compiledExports(/** @type {Record<string, string>} */ exports, directory = '') {
  const compiled = (/** @type {string} */ source) => {
    if (!source.endsWith('.ts')) return source
    const stem = `./${posix.join('dist', directory, source.slice(0, -'.ts'.length))}`
    return { types: `${stem}.d.ts`, default: `${stem}.js` }
  }
  return Object.fromEntries(Object.entries(exports).map(([subpath, source]) => [subpath, compiled(source)]))
}

function pick(/** @type {Record<string, unknown>} */ object, /** @type {string[]} */ names) {
  return Object.fromEntries(names.map((name) => [name, object[name]]))
}
