import { expect, test } from 'vitest'
import { issueInPrompt, publishingStep, writtenFiles } from './hook-call.ts'

test.each([
  ['Fix #311', '311'],
  ['fix issue 311, please', '311'],
  ['See https://github.com/acme/shop/issues/311', '311'],
  ['#311: the refund fails (#311)', '311'],
  ['Fix #311 and #312', undefined],
  ['Use colour #311311 in a.css#12', '311311'],
  ['Tidy up', undefined],
  ['Make the text #000', undefined],
  ['a#311', undefined],
])('the issue of %j is %s', (prompt, issue) => {
  expect(issueInPrompt(prompt)).toBe(issue)
})

test('the written files of a call are those of its editing tool, or of its patch', () => {
  const patch =
    '*** Begin Patch\n*** Update File: src/a.ts\n*** Move to: src/b.ts\n@@\n*** Add File: /x/c.ts\n+1\n*** End Patch'
  expect(writtenFiles({ tool: 'apply_patch', command: patch }, '/r')).toEqual(['/r/src/a.ts', '/r/src/b.ts', '/x/c.ts'])
  expect(writtenFiles({ tool: 'Edit', path: 'src/a.ts', notebook: '', command: '' }, '/r')).toEqual(['/r/src/a.ts'])
  expect(writtenFiles({ tool: 'Bash', command: 'echo > src/a.ts' }, '/r')).toEqual([])
})

test.each([
  ['git commit -m x', 'commit'],
  ['cd a && git -C b commit -am x && git push', 'push'],
  ['gh pr create --fill', 'push'],
  ['git status', undefined],
])('the publishing step of %s is %s', (command, step) => {
  expect(publishingStep({ tool: 'Bash', command })).toBe(step)
})
