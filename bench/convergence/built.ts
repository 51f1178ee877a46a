/**
 * Loaded with `--import` into the processes of a fleet. It redirects the entry points that they import to the bundles of
 * the built packages, which users run. The sources take 40 MB more, because Node.js strips their types as it loads them.
 */
import { registerHooks } from 'node:module'

const root = new URL('../../', import.meta.url).href

const bundles: Readonly<Record<string, string>> = {
  [`${root}src/index.ts`]: 'skein/dist/core.js',
  [`${root}packages/cli/main.ts`]: 'skein/dist/cli-main.js',
  [`${root}packages/client/index.ts`]: 'skein-client/dist/client.js',
  [`${root}packages/libp2p/libp2p.ts`]: 'skein-libp2p/dist/libp2p-libp2p.js',
}

registerHooks({
  resolve(name, context, next) {
    const found = next(name, context)
    const bundle = bundles[found.url]
    return bundle === undefined ? found : { ...found, url: `${root}dist/npm/${bundle}`, format: 'module' }
  },
})
