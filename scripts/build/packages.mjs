/**
 * Assembles the published packages in `dist/npm`, from the sources and the declarations in `dist/types`, and packs each as
 * a tarball in `dist`. A package gets the code and the types that its entry points reach, and no others. The build fails
 * if a package imports a dependency that its manifest does not list, or lists one that it does not import.
 */
import { execSync } from 'node:child_process'
import { cpSync, globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, relative, sep } from 'node:path'
import { fileURLToPath } from 'node:url'
import { bundleScripts, bundleWs, packageOf } from './bundle.mjs'
import { bundle as bundleConsole } from './console.mjs'
import { declarationsFrom } from './declarations.mjs'
import { licencesOf } from './licences.mjs'
import { declarationOf, publishedPackages, root, version } from './manifests.mjs'

const dist = join(root, 'dist')
const types = join(dist, 'types')
const automerge = join(root, 'node_modules', '@automerge', 'automerge')

for (const file of globSync('**/*.d.ts', { cwd: types })) resolveWorkspaceImports(join(types, file))

for (const { readme, files = [], sources, unexported = [], manifest } of publishedPackages) {
  const folder = join(dist, 'npm', manifest.name)
  write(join(folder, 'package.json'), `${JSON.stringify(manifest, undefined, 2)}\n`)
  const scripts = await bundleScripts([...sources, ...unexported], join(folder, 'dist'))
  const typePackages = writeDeclarations(sources, folder)
  checkDependencies(manifest, [...scripts.packages, ...typePackages])
  if (manifest.imports !== undefined) await bundleWs(join(folder, manifest.imports['#ws'].module))
  if (manifest.bin !== undefined) await addAssets(join(folder, 'dist'), scripts.modules)
  cpSync(join(root, readme, 'README.md'), join(folder, 'README.md'))
  for (const path of ['LICENSE', ...files]) {
    cpSync(join(root, path), join(folder, path), { recursive: true, filter: (source) => !source.endsWith('.png') })
  }
}

const folders = publishedPackages.map(({ manifest }) => `./npm/${manifest.name}`)
execSync(`npm pack --silent ${folders.join(' ')}`, { cwd: dist })
console.log(`Packed ${publishedPackages.length} packages. Install them in your project with:`)
for (const { manifest, purpose } of publishedPackages) {
  const tarball = join(dist, `${manifest.name.replace(/^@(.*)\//, '$1-')}-${version}.tgz`)
  console.log(`\n  # ${purpose}\n  npm install ${/\s/.test(tarball) ? `"${tarball}"` : tarball}`)
}

function write(/** @type {string} */ path, /** @type {string} */ text) {
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, text)
}

/** The `@skein` workspaces are not published, so their names become relative paths to their declarations. */
function resolveWorkspaceImports(/** @type {string} */ file) {
  const resolved = readFileSync(file, 'utf8').replaceAll(/(['"])(@skein\/[\w/-]+)\1/g, (_match, _quote, name) => {
    const target = join(types, relative(root, fileURLToPath(import.meta.resolve(name))))
    const path = relative(dirname(file), target).replaceAll(sep, '/')
    return `'${path.startsWith('.') ? path : `./${path}`}'`
  })
  writeFileSync(file, resolved)
}

/** Writes the declarations that these entry points reach, and returns the packages that they import. */
function writeDeclarations(/** @type {string[]} */ sources, /** @type {string} */ folder) {
  const entries = sources.map((source) => join(root, declarationOf(source)))
  const { texts, packages } = declarationsFrom(entries, globSync(join(types, 'src/**/*.d.ts')))
  for (const [file, text] of texts) {
    // Nodes and clients implement `Symbol.asyncDispose`, which a project's `lib` setting may not include.
    const reference = entries.includes(file) ? '/// <reference lib="esnext.disposable" />\n' : ''
    write(join(folder, relative(root, file)), reference + text)
  }
  return Array.from(packages).flatMap((specifier) => packageOf(specifier) ?? [])
}

function checkDependencies(/** @type {any} */ manifest, /** @type {string[]} */ imported) {
  const listed = Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies })
  const wrong = [...new Set(imported).symmetricDifference(new Set(listed))]
  if (wrong.length > 0) throw new Error(`${manifest.name}: the manifest and the imports differ in ${wrong.join(', ')}`)
}

/** Adds Automerge, the console, and the licences of all third-party code among them and in `bundled`. */
async function addAssets(/** @type {string} */ target, /** @type {string[]} */ bundled) {
  const included = new Set([join(automerge, 'package.json'), ...bundled])
  for (const name of ['fullfat_node.cjs', 'automerge_wasm_bg.wasm']) {
    cpSync(join(automerge, 'dist', 'cjs', name), join(target, 'included', 'automerge', name))
  }
  for (const [name, text] of await bundleConsole(included)) write(join(target, 'console', name), text)
  write(join(target, 'included', 'LICENSES'), licencesOf(included))
}
