/** A hook that sends a write requested by the user and tracks its state. */
import { useState } from 'preact/hooks'
import type { CallInput, CallName, CallParameters, ResponseOf } from '@skein/core/plugin'
import { write, type Problem } from './connection.ts'
import { agentArgument } from './user-name.ts'

interface WriteHandle {
  /** Resolves with the response, or with undefined if the request failed. */
  readonly run: <Name extends CallName>(operation: Name, args: CallInput<Name>) => Promise<ResponseOf<Name> | undefined>
  readonly isBusy: boolean
  readonly problem: Problem | undefined
}

export function useWrite(): WriteHandle {
  const [state, setState] = useState<{ readonly isBusy: boolean; readonly problem?: Problem }>({ isBusy: false })
  return {
    isBusy: state.isBusy,
    problem: state.problem,
    async run(operation, args) {
      setState({ isBusy: true })
      try {
        const response = await write(
          operation,
          ...([{ ...Object(args), ...agentArgument() }] as unknown as CallParameters<typeof operation>),
        )
        setState({ isBusy: false })
        return response
      } catch (error) {
        setState({ isBusy: false, problem: error as Problem })
        return undefined
      }
    },
  }
}
