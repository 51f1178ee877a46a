import { mkdir, mkdtempDisposable, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { libp2pInstallCommandFor } from './libp2p-install-command.ts'

const libp2p = 'skein-libp2p'

test.each([
  ['@acme/wool', '^1.2.3', `npm install ${libp2p}@1.2.3 --prefix PROJECT`],
  ['wool', '^1.2.3', `npm install ${libp2p}@1.2.3 --prefix PROJECT`],
  ['@acme/wool', undefined, `npm install --global --prefix ~/.local @acme/wool@1.2.3 ${libp2p}@1.2.3`],
  ['@acme/wool', 'file:vendor/acme-wool-1.2.3.tgz', /^npm install PROJECT.vendor.\S+-1\.2\.3\.tgz --prefix PROJECT$/],
  ['skein', undefined, /^npm install --global --prefix \S+ \.\/skein-1\.2\.3\.tgz \.\/\S+\.tgz # in the directory/],
])('libp2p comes from where the package %s came from: %s', async (name, specifier, expected) => {
  await using project = await mkdtempDisposable(join(tmpdir(), 'skein-project-'))
  const root = join(project.path, 'node_modules', name)
  await mkdir(root, { recursive: true })
  await writeFile(join(root, 'package.json'), JSON.stringify({ name, version: '1.2.3' }))
  if (specifier !== undefined) {
    await writeFile(join(project.path, 'package.json'), JSON.stringify({ dependencies: { [name]: specifier } }))
  }
  const command = libp2pInstallCommandFor(root).replaceAll("'", '')
  expect(command.replaceAll(project.path, 'PROJECT')).toMatch(expected)
})
