/**
 * Loaded into a node before its own code (`--import`). It changes the text of one source file while the node reads it,
 * and nothing on disk. So a fleet can contain nodes of a later version, or with an injected bug, without a second copy
 * of the code. TEST_ALTERATION names the changes, separated by commas.
 */
import { registerHooks } from 'node:module'
import { alterations } from './alterations.ts'

const names = process.env['TEST_ALTERATION'] ?? ''
delete process.env['TEST_ALTERATION']
const edits = names.split(',').flatMap((name) => {
  const alteration = alterations[name]
  if (alteration === undefined) throw new Error(`no alteration is called ${name}`)
  return alteration.edits
})

registerHooks({
  load(url, context, next) {
    const loaded = next(url, context)
    const mine = edits.filter(({ file }) => url.endsWith(`/${file}`))
    if (mine.length === 0 || loaded.source === undefined || loaded.source === null) return loaded
    let text = typeof loaded.source === 'string' ? loaded.source : new TextDecoder().decode(loaded.source)
    for (const edit of mine) {
      if (text.split(edit.from).length !== 2) {
        throw new Error(`the alteration ${names} no longer fits ${edit.file}: ${edit.from}`)
      }
      text = text.replace(edit.from, () => edit.to)
    }
    return { ...loaded, source: text }
  },
})
