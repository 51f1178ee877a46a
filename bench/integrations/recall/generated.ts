/**
 * Two large memories of a company, made from a seed. The questions avoid the words of their facts, so the names of subjects are often all that both have in common. The
 * first memory names its subject in each text, and the second does not.
 */
import { prng } from '../../../src/base/prng.ts'
import { customerFacts, machineFacts, officeFacts, projectFacts, tradeFacts } from './sentences.ts'

interface Question {
  readonly text: string
  readonly answers: readonly number[]
}

export interface Conversation {
  readonly texts: readonly { readonly about: string; readonly text: string }[]
  readonly questions: readonly Question[]
}

/** A text with `{}` for a value, the values, and a question with `{}` for the name of the subject. */
type Template = readonly [text: string, values: readonly string[], question: string]

/** `A {} | one, two | Is it {}?` */
function templatesIn(lines: string): Template[] {
  return rowsIn(lines).map(([text = '', values = '', question = '']) => [text, values.split(', '), question])
}

function rowsIn(lines: string): string[][] {
  return lines
    .trim()
    .split('\n')
    .map((line) => line.trim().split(' | '))
}

/** Facts about many subjects, of which some are asked for. */
class Company {
  readonly texts: { about: string; text: string }[] = []
  readonly questions: Question[] = []
  readonly chance = prng(20_261_224)

  /** `asked`: one of so many facts gets its question. */
  add(about: string, name: string, templates: readonly Template[], asked: number, prefix: string = ''): void {
    for (const [text, values, question] of templates) {
      if (this.chance.below(asked) === 0) this.ask(question.replace('{}', name))
      this.texts.push({ about, text: `${prefix}${text.replace('{}', this.chance.pick(values))}` })
    }
  }

  /** The answer is the next text. */
  ask(text: string): void {
    this.questions.push({ text, answers: [this.texts.length] })
  }

  addFree(about: string, lines: string): void {
    for (const [text = '', question = ''] of rowsIn(lines)) {
      this.ask(question)
      this.texts.push({ about, text })
    }
  }
}

const firstNames =
  'Ada Bela Cem Dora Emil Fata Gino Hana Igor Jana Kofi Lena Milo Nora Omar Pia Quin Rosa Sven Tara Umar Vera Wale Xena Yuri Zoe Anouk Bruno Chidi Dilan'
const lastNames =
  'Abel Brandt Castro Dunn Eriksen Fofana Gruber Haddad Ivanov Jensen Kaya Lopez Moser Nunez Okafor Petrov Quist Rossi Sato Tanaka Ulrich Vogel Weber Xu Yilmaz Zeman'

/** 200 people with 25 facts each, such as `Ada Moser pays by cheque`. */
export function customers(): Conversation {
  const company = new Company()
  const { chance } = company
  const templates = templatesIn(customerFacts)
  const names = new Set<string>()
  while (names.size < 200) names.add(`${chance.pick(firstNames.split(' '))} ${chance.pick(lastNames.split(' '))}`)
  for (const name of names)
    company.add(`customers/${name.toLowerCase().replace(' ', '-')}`, name, templates, 10, `${name} `)
  company.addFree('company', tradeFacts)
  return company
}

const machines = 'pump press lathe oven mixer drill crane saw scanner furnace'
const projects = 'aurora basalt cobalt delta ember falcon granite harbor indigo jasper'
const causes = ['a full disk', 'a lost link', 'a wrong password', 'an old certificate', 'a bad date']
const cures = ['restart it', 'call the night desk', 'wait an hour', 'clear the cache', 'ignore it']
const alarms = ['{} what now', 'what should I do about {}?', '{}', 'the screen says {}, is it serious?']

/** 240 machines and projects with 12 facts each, such as `loud, so wear ear plugs`, and 1,440 lines of a log that differ by a code. */
export function things(): Conversation {
  const company = new Company()
  const { chance } = company
  const kinds = [
    ['machines', machines, templatesIn(machineFacts)],
    ['projects', projects, templatesIn(projectFacts)],
  ] as const
  for (const [kind, words, templates] of kinds) {
    for (const word of words.split(' '))
      for (let number = 11; number < 23; number++)
        company.add(`${kind}/${word}-${number}`, `${word} ${number}`, templates, 6)
  }
  for (let at = 0; at < 1_440; at++) {
    const code = `E-${1_000 + 7 * at}`
    if (at % 36 === 5) company.ask(chance.pick(alarms).replace('{}', code))
    company.texts.push({ about: 'errors', text: `${code} means ${chance.pick(causes)}, ${chance.pick(cures)}` })
  }
  company.addFree('office', officeFacts)
  return company
}
