/** Checks that the tags in test titles and comments are the numbers of rules in the specification. */

import { expect, test } from 'vitest'

import { read, tracked } from './files.ts'

const ruleNumber = String.raw`[A-Z]{1,2}\d+(?:\.\d+)?[a-z]?`
const definition = new RegExp(String.raw`(?<=^\| )${ruleNumber}(?= \|)`, 'gm')
const citation = new RegExp(String.raw`(?<=(?<!\w)\[)${ruleNumber}(?=\])`, 'g')
/** The usual form of a number in a list of requirements that is kept outside the repository. */
const foreignTag = /(?<![\w[-])[A-Z]{1,2}-\d{1,2}(?![\w-])/g

/** The process manager of this name puts it in brackets before its messages. */
const notTags = ['PM2']

const rules: readonly string[] = read('docs/internals/spec.md').match(definition) ?? []

function undefinedTags(text: string): string[] {
  const tags = [citation, foreignTag].flatMap((pattern) => text.match(pattern) ?? [])
  return tags.filter((tag) => !rules.includes(tag) && !notTags.includes(tag))
}

test('every tag is defined in docs/internals/spec.md', () => {
  const paths = tracked.filter((path) => /\.(?:ts|mjs|py|md)$/.test(path) && path !== 'test/repo/rule-tags.test.ts')
  expect(paths.flatMap((path) => undefinedTags(read(path)).map((tag) => `${path}: ${tag}`))).toEqual([])
})

test('no two rules have the same number', () => {
  expect(rules.filter((rule, index) => rules.indexOf(rule) !== index)).toEqual([])
})

test('an undefined tag is found, and the name of a standard is not taken for one', () => {
  expect(undefinedTags('[R1][R999] [C4.99] XY-13: a title (Z-1)')).toEqual(['R999', 'C4.99', 'XY-13', 'Z-1'])
  expect(undefinedTags('[C4.10] UTF-8, SHA-256, P-256 and table[T0]')).toEqual([])
})
