/** Names the packages whose code is in a bundle. Their licences demand it, and so does the list of what a release contains. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

/** The version and the licence of each package that one of these files belongs to. */
export function licencesOf(/** @type {Iterable<string>} */ files) {
  const folders = Array.from(files, (file) => /^.*[/\\]node_modules[/\\](@[^/\\]+[/\\])?[^/\\]+/.exec(file)?.[0])
  return [...new Set(folders)]
    .filter((folder) => folder !== undefined)
    .map((folder) => {
      const { name, version } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))
      return `${name} ${version}\n\n${readFileSync(join(folder, 'LICENSE'), 'utf8')}`
    })
    .join('\n')
}
