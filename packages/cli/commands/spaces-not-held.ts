/** The warning of commands that cover all spaces, if their node is a partial replica. */
import { countText, listText } from '@skein/core/base'
import type { ResponseOf } from '@skein/core/plugin'
import type { Call } from '../command.ts'

type NotHeld = ResponseOf<'spaces'>['notHeld']

const maxNamedSpaces = 20

export async function fetchSpacesNotHeld(call: Call): Promise<NotHeld> {
  return (await call.client().call('spaces', { limit: 1 })).notHeld
}

/** Warns on standard error, so that the warning also appears if the output is JSON or goes to a pipe. */
export function warnOfSpacesNotHeld(call: Call, what: string, notHeld: NotHeld): void {
  if (notHeld === undefined) return
  const { count, names } = notHeld
  const list =
    count > maxNamedSpaces ? `${names.slice(0, maxNamedSpaces).join(', ')} and more` : listText(names, maxNamedSpaces)
  const advice = 'Run the command on a host that does.'
  call.screen.warn(`The ${what} omits ${countText(count, 'space')} that this node does not hold: ${list}. ${advice}`)
}
