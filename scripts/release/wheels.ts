/** The last step of `npm run build:wheels`: builds the Python packages from the tarball in `dist`. */
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { shellQuote } from '../../src/base/text/format.ts'
import { emptyProject, install, manifest, root } from './npm.ts'
import { buildPython } from './python.ts'

const dist = join(root, 'dist')
await using work = await mkdtempDisposable(join(tmpdir(), 'skein-wheels-'))
const project = join(work.path, 'project')
await emptyProject(project)
await install(project, manifest.name, dist)
await buildPython(dist, project)
console.log(`\n  # for Python: the client, the node and the command line\n  pip install ${shellQuote(dist)}/*.whl`)
