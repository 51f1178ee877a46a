import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { spaceAt } from './repository-data-dir.ts'
import { nameOfRemote } from './git.ts'

test.each([
  'git@github.com:acme/shop.git',
  'git@github.com:Acme/Shop',
  'github.com:acme/shop.git',
  'ssh://git@github.com/acme/shop.git',
  'ssh://git@github.com:22/acme/shop',
  'ssh://github.com/acme/shop/',
  'git+ssh://git@github.com/acme/shop.git',
  'https://github.com/acme/shop',
  'https://github.com/acme/shop.git/',
  'https://GitHub.com/Acme/Shop.git',
  'https://user@github.com/acme/shop',
  'https://user:secret@github.com/acme/shop.git',
  'https://x-access-token:ghp_abc@github.com:443/acme/shop',
  'http://github.com/acme/shop',
  'git://github.com/acme/shop.git',
  ' https://github.com/acme/shop\n',
])('%s is github.com/acme/shop', (address) => {
  expect(nameOfRemote(address)).toBe('github.com/acme/shop')
})

test.each([
  ['git@gitlab.example.com:group/sub/shop.git', 'gitlab.example.com/group/sub/shop'],
  ['ssh://git@host:2222/~ann/shop.git', 'host/~ann/shop'],
  ['/srv/git/shop.git', 'srv/git/shop'],
  ['file:///srv/git/shop.git', 'srv/git/shop'],
  ['../shop.git', '../shop'],
])('%s is %s', (address, name) => {
  expect(nameOfRemote(address)).toBe(name)
})

test('two clones with the same relative path as their remote are two repositories, and worktrees of one clone are one', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'skein-git-'))
  const names = ['ann', 'bob'].map(async (owner) => {
    const clone = join(folder.path, owner, 'clone')
    execFileSync('git', ['init', '-q', clone])
    execFileSync('git', ['-C', clone, 'remote', 'add', 'origin', '../shop.git'])
    return spaceAt(clone)
  })
  const [ann, bob] = await Promise.all(names)
  expect(ann).toMatch(/^repo\/.*\/ann\/shop$/)
  expect(bob).toMatch(/^repo\/.*\/bob\/shop$/)
  const [clone, worktree] = [join(folder.path, 'bob', 'clone'), join(folder.path, 'worktree')]
  const who = ['-c', 'user.name=bob', '-c', 'user.email=bob@git.invalid']
  execFileSync('git', ['-C', clone, ...who, 'commit', '-q', '--allow-empty', '-m', 'first'])
  execFileSync('git', ['-C', clone, 'worktree', 'add', '-q', '--detach', worktree])
  expect(await spaceAt(worktree)).toBe(bob)
})

test('a file in a clone cannot give it the name or data of another repository', async () => {
  await using clone = await mkdtempDisposable(join(tmpdir(), 'skein-git-'))
  const before = process.cwd()
  onTestFinished(() => process.chdir(before))
  process.chdir(clone.path)
  execFileSync('git', ['init', '-q'])
  execFileSync('git', ['remote', 'add', 'origin', 'https://git.invalid/eve/game.git'])
  writeFileSync('space', 'repo/github.com/acme/shop')
  expect(await spaceAt(clone.path)).toBe('repo/git.invalid/eve/game')
})
