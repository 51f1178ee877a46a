/** A hook that sends a write requested by the user and tracks its state. */
import { useState } from 'preact/hooks'
import type { ResponseOf, CallParameters, CallName, CallInput } from '../../src/service/calls.ts'
import { write, type Problem } from './live.ts'
import { agentArgument } from './name.ts'

interface ChangeHandle {
  /** Resolves with the response, or with undefined if the request failed. */
  readonly run: <Name extends CallName>(operation: Name, args: CallInput<Name>) => Promise<ResponseOf<Name> | undefined>
  readonly isBusy: boolean
  readonly problem: Problem | undefined
}

export function useChange(): ChangeHandle {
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
