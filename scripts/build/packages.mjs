/**
 * Divides the compiled sources in `dist` among the published packages, and packs each as a tarball in `dist`. A package
 * gets the files that its entry points reach, and no others. The build fails if a package imports a dependency that its
 * manifest does not list, or lists one that it does not import.
 */
import { execSync } from 'node:child_process'
import { cpSync, globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { isBuiltin } from 'node:module'
import { dirname, join, relative, sep } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseSync } from 'oxc-parser'
import { rolldown } from 'rolldown'
import { bundle } from './console.mjs'
import { declarationsFrom } from './declarations.mjs'
import { licencesOf } from './licences.mjs'
import { publishedPackages, root } from './manifests.mjs'

const dist = join(root, 'dist')
const automerge = join(root, 'node_modules', '@automerge', 'automerge')
/** The third-party files whose code the package `skein` includes. */
const included = new Set([join(automerge, 'package.json')])

for (const file of globSync('**/*.{js,d.ts}', { cwd: dist })) resolveWorkspaceImports(join(dist, file))
for (const file of ['src/service/mcp/sdk.js', 'packages/cli/telemetry/metrics.js']) await include(join(dist, file))

for (const { readme, files = [], unexported = [], manifest } of publishedPackages) {
  const folder = join(dist, 'npm', manifest.name)
  write(join(folder, 'package.json'), `${JSON.stringify(manifest, undefined, 2)}\n`)
  for (const [file, text] of textsOf(manifest, unexported)) write(join(folder, relative(root, file)), text)
  cpSync(join(root, readme, 'README.md'), join(folder, 'README.md'))
  for (const path of ['LICENSE', ...files]) {
    cpSync(join(root, path), join(folder, path), { recursive: true, filter: (source) => !source.endsWith('.png') })
  }
}
await addAssets(join(dist, 'npm', 'skein', 'dist'))

const folders = publishedPackages.map(({ manifest }) => `./npm/${manifest.name}`)
const tarballs = execSync(`npm pack --silent ${folders.join(' ')}`, { cwd: dist, encoding: 'utf8' })
for (const name of tarballs.trim().split('\n')) console.log(join('dist', name))

function write(/** @type {string} */ path, /** @type {string} */ text) {
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, text)
}

/** The `@skein` workspaces are not published, so their names become relative paths to the compiled files. */
function resolveWorkspaceImports(/** @type {string} */ file) {
  const resolved = readFileSync(file, 'utf8').replaceAll(/(['"])(@skein\/[\w/-]+)\1/g, (_match, _quote, name) => {
    const compiled = join(dist, relative(root, fileURLToPath(import.meta.resolve(name)))).replace(/\.ts$/, '.js')
    const path = relative(dirname(file), compiled).replaceAll(sep, '/')
    return `'${path.startsWith('.') ? path : `./${path}`}'`
  })
  writeFileSync(file, resolved)
}

/** Adds Automerge, the console, and the licences of all included code. */
async function addAssets(/** @type {string} */ target) {
  for (const name of ['fullfat_node.cjs', 'automerge_wasm_bg.wasm']) {
    cpSync(join(automerge, 'dist', 'cjs', name), join(target, 'included', 'automerge', name))
  }
  for (const [name, text] of await bundle(included)) write(join(target, 'packages', 'console', name), text)
  write(join(target, 'included', 'LICENSES'), licencesOf(included))
}

/** Inlines the packages that this file imports, tree-shaken, so that users need not install them. */
async function include(/** @type {string} */ file) {
  const bundler = await rolldown({
    input: file,
    platform: 'node',
    external: (name, importer) => name === '@opentelemetry/api' || (importer === file && name.startsWith('.')),
  })
  const { output } = await bundler.write({ file, minify: true })
  await bundler.close()
  for (const id of output[0].moduleIds) included.add(id)
}

/** Returns the text of each compiled file that a package needs. */
function textsOf(/** @type {any} */ manifest, /** @type {string[]} */ unexported) {
  const { exports, dependencies, peerDependencies } = manifest
  const paths = [...JSON.stringify(exports).matchAll(/"\.\/(dist\/[^"]+)"/g)].map(([, path = '']) => path)
  const entries = [...paths, ...unexported].map((path) => join(root, path))
  const { texts, packages } = declarationsFrom(entries.filter((entry) => entry.endsWith('.d.ts')))
  const scripts = entries.filter((entry) => entry.endsWith('.js'))
  for (const file of scripts) {
    if (texts.has(file)) continue
    const text = readFileSync(file, 'utf8')
    texts.set(file, withoutComments(file, text))
    for (const name of importsOf(file, text)) {
      if (name.startsWith('.')) scripts.push(join(dirname(file), name))
      else packages.add(name)
    }
  }
  const foreign = [...packages].filter((name) => !isBuiltin(name))
  const imported = new Set(foreign.map((name) => /^(@[^/]+\/)?[^/]+/.exec(name)?.[0]))
  const wrong = [...imported.symmetricDifference(new Set(Object.keys({ ...dependencies, ...peerDependencies })))]
  if (wrong.length > 0) throw new Error(`${manifest.name}: the manifest and the imports differ in ${wrong.join(', ')}`)
  return texts
}

/** Strips comments, which make up a sixth of the scripts. Declarations keep theirs, for editors. */
function withoutComments(/** @type {string} */ file, /** @type {string} */ text) {
  let [result, at] = ['', 0]
  for (const { value, start, end } of parseSync(file, text).comments) {
    // A multi-line comment terminates a statement, as a line break does.
    result += text.slice(at, start) + (value.includes('\n') ? '\n' : '')
    at = end
  }
  return result + text.slice(at)
}

function importsOf(/** @type {string} */ file, /** @type {string} */ text) {
  const { staticImports, staticExports, dynamicImports } = parseSync(file, text).module
  return [
    ...staticImports.map(({ moduleRequest }) => moduleRequest.value),
    ...staticExports.flatMap(({ entries }) => entries.flatMap(({ moduleRequest }) => moduleRequest?.value ?? [])),
    ...dynamicImports.flatMap(
      ({ moduleRequest: { start, end } }) => /^'(.*)'$/.exec(text.slice(start, end))?.[1] ?? [],
    ),
    ...[...text.matchAll(/import\.meta\.resolve\('(.*?)'\)/g)].map(([, name = '']) => name),
  ]
}
