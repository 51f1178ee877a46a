import { expect, test } from 'vitest'
import { parseTarget, Router } from './router.ts'

const router = new Router<string>()
router.add('GET', '/tasks/{space}/{task}', 'read')
router.add('POST', '/tasks/{space}/next', 'next')

const find = (method: string, url: string): unknown => router.find(method, parseTarget(url))

test('a parameter is decoded once, and an encoded slash does not end it', () => {
  expect(find('GET', '/tasks/a%2Fb/%252F+%3F?x=1')).toEqual({
    handler: 'read',
    pattern: '/tasks/:space/:task',
    params: { space: 'a/b', task: '%2F+?' },
  })
  expect(find('GET', '/tasks/a/b/')).toBeUndefined()
})

test('a fixed segment takes precedence over a parameter, whatever the method', () => {
  expect(find('POST', '/tasks/a/next')).toMatchObject({ handler: 'next' })
  expect(find('GET', '/tasks/a/next')).toBeUndefined()
  expect(router.methodsOf(parseTarget('/tasks/a/next'))).toEqual(['POST'])
})

test('a target may be an absolute URL, and its query may repeat a name', () => {
  const { path, query } = parseTarget('http://localhost:7401/tasks?a=1&a=x+y&b=?&__proto__=c')
  expect(path).toBe('/tasks')
  expect(Object.entries(query)).toEqual([
    ['a', ['1', 'x y']],
    ['b', '?'],
    ['__proto__', 'c'],
  ])
})

test.each(['*', '/a#b', '/%', '/%ff', '/a?b=%ff'])('the target %s is rejected', (url) => {
  expect(() => parseTarget(url)).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
})

test('a route cannot be declared twice', () => {
  expect(() => router.add('POST', '/tasks/{space}/next', 'again')).toThrow('declared twice')
})
