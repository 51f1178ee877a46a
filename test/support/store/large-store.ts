/**
 * Loaded with `--import`, it makes every store of a process behave like one of several gigabytes: a start skips its
 * tables, and LevelDB merges them after few writes.
 */
import { registerHooks } from 'node:module'

const replacements = [
  ['1024 * MEBIBYTE', '0'],
  ['8 * MEBIBYTE', 'MEBIBYTE / 4'],
] as const

registerHooks({
  load(url, context, nextLoad) {
    const loaded = nextLoad(url, context)
    if (!url.endsWith('/src/store/level.ts')) return loaded
    let source = Buffer.from(loaded.source as Uint8Array).toString()
    for (const [limit, smaller] of replacements) {
      if (source.split(limit).length !== 2) throw new Error(`${url} must contain "${limit}" once`)
      source = source.replace(limit, smaller)
    }
    return { ...loaded, source }
  },
})
