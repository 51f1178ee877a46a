import { expect, test } from 'vitest'
import { PrefixMap } from './prefix-map.ts'

test('finds the items of every prefix of the keys, once each and in their order', () => {
  const texts = ['', ...['a', 'b', '/'].flatMap((a) => ['', 'a', 'b', 'a/', 'ab', 'é'].map((b) => a + b))]
  for (let step = 1; step < 6; step++) {
    const items = texts.filter((_, at) => at % step === step - 1).map((text, at) => [text, texts.at(-1 - at) as string])
    const map = new PrefixMap(items, (prefixes) => prefixes)
    const matching = (keys: readonly string[]): unknown =>
      items.filter((prefixes) => prefixes.some((prefix) => keys.some((key) => key.startsWith(prefix))))
    for (const key of texts) {
      expect(map.on(`${key}a`)).toEqual(matching([`${key}a`]))
      for (const other of texts) expect(map.onAny([key, other])).toEqual(matching([key, other]))
    }
    expect(map.onAny([])).toEqual([])
  }
})
