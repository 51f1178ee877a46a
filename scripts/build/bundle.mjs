/**
 * Bundles the JavaScript of a published package, because Node loads a few large files several times faster than hundreds
 * of small ones.
 *
 * All entry points of a package are bundled together, so each module exists once, and each `import()` still loads its
 * code on demand. The output is not minified: stack traces show the names of the source.
 */
import { builtinModules, isBuiltin } from 'node:module'
import { join, relative, sep } from 'node:path'
import { rolldown } from 'rolldown'
import { esmExternalRequirePlugin } from 'rolldown/plugins'
import { tiersByModule, withoutFacades } from './chunks.mjs'
import { licencesOf } from './licences.mjs'
import { bundledName, includedPackages, root } from './manifests.mjs'

/**
 * Writes the bundle to `dir`. `entries` are source files, relative to the repository.
 * @returns {Promise<{ modules: string[], packages: Set<string> }>} The bundled files, and the packages that they import.
 */
export async function bundleScripts(/** @type {string[]} */ entries, /** @type {string} */ dir) {
  /** @type {Set<string>} */
  const packages = new Set()
  /** @type {Set<string>} */
  const lazyModules = new Set()
  const bundler = await rolldown({
    cwd: root,
    input: Object.fromEntries(entries.map((source) => [bundledName(source), join(root, source)])),
    platform: 'node',
    // Its main file loads its parts in a way that cannot be bundled.
    resolve: { alias: { 'jsonc-parser': 'jsonc-parser/lib/esm/main.js' } },
    // Required by the tiers. test/repo/package.test.ts checks that no entry point gains an export.
    preserveEntrySignatures: 'allow-extension',
    // Not every browser or application bundler understands `using` declarations.
    transform: { target: 'es2024' },
    plugins: [resolvedAtRunTime(entries, packages, lazyModules)],
    external(specifier, importer = '') {
      const name = packageOf(specifier)
      if (name === undefined || name.startsWith('@skein/') || includedPackages.includes(name)) return false
      // An included package brings its own dependencies. Only the tracing API must be shared with the application.
      if (importer.includes('node_modules') && name !== '@opentelemetry/api') return false
      packages.add(name)
      return true
    },
    // A module is left out unless one of its exports is used. Otherwise a name from `src/entry-points` would load all
    // the modules that its file re-exports.
    treeshake: { moduleSideEffects: (id) => /node_modules|node-version\.ts$/.test(id) },
    // It is intended that some entry points import a module on demand, and others statically.
    checks: { ineffectiveDynamicImport: false, bundlerTimings: false },
  })
  try {
    const chunks = (await bundler.generate()).output.filter((file) => file.type === 'chunk')
    const hasNode = entries.includes('./src/index.ts')
    const tiers = hasNode ? tiersByModule(chunks, [...lazyModules]) : new Map()
    await bundler.write({
      dir,
      plugins: [withoutFacades, clientImportsOwnWs],
      codeSplitting: {
        groups: [{ debugName: 'tiers', name: (id) => tiers.get(id) }],
        includeDependenciesRecursively: false,
      },
      comments: { legal: true, annotation: false, jsdoc: false },
      minifyInternalExports: false,
      // V8 keeps the source of a file in memory, at two bytes per character if any of them is beyond Latin-1.
      minify: { compress: false, mangle: false, codegen: { removeWhitespace: false, asciiOnly: true } },
    })
    return { modules: chunks.flatMap(({ moduleIds }) => moduleIds), packages }
  } finally {
    await bundler.close()
  }
}

/**
 * Writes `ws` as an ES module. The original is CommonJS, and its calls of `require` fail in an application that esbuild
 * has bundled as ESM. Only bundlers get this copy: see `imports` in manifests.mjs.
 */
export async function bundleWs(/** @type {string} */ file) {
  const input = join(root, 'node_modules/ws/wrapper.mjs')
  const bundler = await rolldown({
    input,
    platform: 'neutral',
    plugins: [esmExternalRequirePlugin({ external: [...builtinModules] })],
    // Its optional native addons cannot be bundled.
    transform: { define: { 'process.env.WS_NO_BUFFER_UTIL': 'true', 'process.env.WS_NO_UTF_8_VALIDATE': 'true' } },
  })
  await bundler.write({ file, comments: false, postBanner: `/*! ${licencesOf([input])}*/` })
  await bundler.close()
}

/** @type {import('rolldown').Plugin} */
const clientImportsOwnWs = {
  name: 'client-imports-own-ws',
  renderChunk: (code, { moduleIds }) =>
    moduleIds.includes(join(root, 'packages/client/connect-from-node.ts'))
      ? code.replace('from "ws"', 'from "#ws"')
      : null,
}

/** Returns the name of the package that a specifier refers to, or undefined for a path or a module of Node. */
export function packageOf(/** @type {string} */ specifier) {
  return isBuiltin(specifier) ? undefined : /^(?:@[\w.-]+\/)?[\w-][\w.-]*(?=\/|$)/.exec(specifier)?.[0]
}

/**
 * Handles `import.meta.resolve('…')`. If it names one of our source files, such as the script of a child process, that
 * file becomes an entry point of the bundle, and is added to `lazyModules` if `lazyModule` loads it. If it names a
 * package, the package is added to `packages`.
 * @returns {import('rolldown').Plugin}
 */
function resolvedAtRunTime(
  /** @type {string[]} */ entries,
  /** @type {Set<string>} */ packages,
  /** @type {Set<string>} */ lazyModules,
) {
  const declared = new Set(entries.map((entry) => join(root, entry)))
  return {
    name: 'resolved-at-run-time',
    transform: {
      filter: { id: /\.ts$/, code: 'import.meta' },
      async handler(code, id) {
        if (/new URL\(\s*'[^']+\.ts'/.test(code)) {
          this.error("the package has no source files: locate a script with import.meta.resolve('./name.ts')")
        }
        let result = code
        for (const [call, specifier = ''] of code.matchAll(/import\.meta\.resolve\('(.+?)'\)/g)) {
          const name = packageOf(specifier)
          if (name !== undefined && !name.startsWith('@skein/')) {
            packages.add(name)
            continue
          }
          const source = (await this.resolve(specifier, id))?.id ?? this.error(`cannot resolve ${specifier}`)
          const path = relative(root, source).replaceAll(sep, '/')
          const fileName = `${bundledName(path)}.js`
          if (code.includes('lazyModule(')) lazyModules.add(path)
          if (!declared.has(source)) this.emitFile({ type: 'chunk', id: source, fileName, preserveSignature: 'strict' })
          result = result.replace(call, `import.meta.resolve('./${fileName}')`)
        }
        return result
      },
    },
  }
}
