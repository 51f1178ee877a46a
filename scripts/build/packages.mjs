/**
 * Divides the compiled sources in `dist` among the packages, and adds the console. Each package gets the files that its entry points
 * reach, and no others. It fails if a package imports a package that its package.json does not name, or names one that it does not import.
 */
import { copyFileSync, existsSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { isBuiltin } from 'node:module'
import { dirname, join, relative } from 'node:path'
import { parseSync } from 'oxc-parser'
import { rolldown } from 'rolldown'
import { bundle } from './console.mjs'
import { declarationsFrom } from './declarations.mjs'
import { licencesOf } from './licences.mjs'

const root = join(import.meta.dirname, '../..')
const dist = join(root, 'dist')

const published = readdirSync(join(root, 'packages')).filter((name) =>
  existsSync(join(root, 'packages', name, 'package.json')),
)
const parts = published.map((name) => {
  const folder = join(root, 'packages', name)
  return { folder, texts: textsOf(folder) }
})
// `skein` finds the transport for libp2p in a package of its own, if that is installed.
writeFileSync(join(dist, 'packages', 'libp2p', 'libp2p.js'), "export * from 'skein-libp2p'\n")
const automerge = join(root, 'node_modules', '@automerge', 'automerge')
/** The files whose code the package includes. */
const included = new Set([join(automerge, 'package.json')])
for (const file of ['src/service/mcp/library.js', 'packages/cli/observe/metrics.js']) await include(join(dist, file))
parts.push({ folder: root, texts: textsOf(root, ['dist/packages/cli/main.js']) })

for (const { folder, texts } of parts) {
  rmSync(join(folder, 'dist'), { recursive: true, force: true })
  for (const [file, text] of texts) {
    const path = join(folder, relative(root, file))
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, text)
  }
  if (folder !== root) copyFileSync(join(root, 'LICENSE'), join(folder, 'LICENSE'))
}
mkdirSync(join(dist, 'included', 'automerge'), { recursive: true })
for (const name of ['fullfat_node.cjs', 'automerge_wasm_bg.wasm']) {
  copyFileSync(join(automerge, 'dist', 'cjs', name), join(dist, 'included', 'automerge', name))
}
const chat = join('packages', 'agents', 'hire', 'chat.html')
copyFileSync(join(root, chat), join(dist, chat))
mkdirSync(join(dist, 'packages', 'console'), { recursive: true })
for (const [name, text] of await bundle(included)) writeFileSync(join(dist, 'packages', 'console', name), text)
writeFileSync(join(dist, 'included', 'LICENSES'), licencesOf(included))

/** Puts the packages that this file imports into the file, without their unused parts. Users do not install them. */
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

/** The files that the package in this folder needs. */
function textsOf(/** @type {string} */ folder, /** @type {string[]} */ unexported = []) {
  const { exports, dependencies, peerDependencies } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))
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
  if (wrong.length > 0) throw new Error(`${folder}: package.json and the imports differ in ${wrong.join(', ')}`)
  return texts
}

/** Comments are a sixth of the scripts. The declarations keep theirs, for editors. */
function withoutComments(/** @type {string} */ file, /** @type {string} */ text) {
  let [result, at] = ['', 0]
  for (const { value, start, end } of parseSync(file, text).comments) {
    // A comment of several lines ends a statement as a line break does.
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
