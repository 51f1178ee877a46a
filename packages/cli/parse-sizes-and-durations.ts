/** Readers for sizes and durations. They are separate from config-value-parsers.ts so that short commands load few modules. */
export interface ValueReader<T> {
  /** The placeholder for the value in help texts: `DIR`, `HOST:PORT`. */
  readonly placeholder: string
  readonly repeatable?: true
  read(value: unknown): T
  show(value: T): string
}

export function requireString(value: unknown, expected: string): string {
  if (typeof value !== 'string') throw new TypeError(`must be ${expected}, not ${JSON.stringify(value)}`)
  const trimmed = value.trim()
  if (/\p{Cc}/u.test(trimmed)) throw new TypeError('must not contain control characters')
  return trimmed
}

type Units = readonly (readonly [name: string, factor: number])[]

const sizeUnits: Units = [
  ['B', 1],
  ['kB', 1e3],
  ['MB', 1e6],
  ['GB', 1e9],
  ['KiB', 2 ** 10],
  ['MiB', 2 ** 20],
  ['GiB', 2 ** 30],
  ['TiB', 2 ** 40],
]

const timeUnits: Units = [
  ['ms', 1],
  ['s', 1000],
  ['m', 60_000],
  ['h', 3_600_000],
  ['d', 86_400_000],
]

function quantityReader(placeholder: string, example: string, units: Units): ValueReader<number> {
  return {
    placeholder,
    read: (value) => {
      if (typeof value === 'number') return requireNonNegativeInteger(value)
      const input = requireString(value, `a number, or a string such as ${example}`)
      const [, number, unit = ''] = /^(\d[\d_]*(?:\.\d+)?)\s*([a-z]*)$/i.exec(input) ?? []
      if (number === undefined) throw new TypeError(`${input} is not a number, or a quantity such as ${example}`)
      const matchedUnit = unit === '' ? units[0] : units.find(([name]) => name.toLowerCase() === unit.toLowerCase())
      if (matchedUnit === undefined) {
        throw new TypeError(`unknown unit ${unit}: must be one of ${units.map(([name]) => name).join(', ')}`)
      }
      return requireNonNegativeInteger(Math.round(Number(number.replaceAll('_', '')) * matchedUnit[1]))
    },
    show: (value) => {
      const exactUnits = units.filter(([, factor]) => value >= factor && value % factor === 0)
      const [name, factor] = exactUnits.reduce((largest, unit) => (unit[1] > largest[1] ? unit : largest), [
        '',
        1,
      ] as const)
      return `${value / factor}${name}`
    },
  }
}

function requireNonNegativeInteger(value: number): number {
  if (!Number.isSafeInteger(value) || value < 0) throw new TypeError(`must be a non-negative integer, not ${value}`)
  return value
}

export const bytes: ValueReader<number> = quantityReader('SIZE', '64MiB', sizeUnits)
export const duration: ValueReader<number> = quantityReader('TIME', '24h', timeUnits)
