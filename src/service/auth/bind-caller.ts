import type { SkeinNode } from '../../node/node.ts'
import type { Caller } from './authorize.ts'
import { controllerMarkerKey } from './permissions.ts'

type MarkerHost = Pick<SkeinNode, 'replica' | 'space' | 'firstCatchUp'>

/** Returns the caller with its grants subject to the node's controller spaces. Every request passes through it. */
export function bindCaller(node: MarkerHost, caller: Caller): Caller {
  return caller.grants === undefined
    ? caller
    : { ...caller, isControllerSpace: (name) => isControllerSpace(node, name) }
}

/** Throws `catching_up` while the marker of the space may not have arrived yet. */
function isControllerSpace(node: MarkerHost, name: string): boolean {
  const space = node.replica.find(name)
  const isMarked =
    space?.mayHold(controllerMarkerKey) === true && node.space(name).as({ local: true }).has(controllerMarkerKey)
  if (!isMarked) node.firstCatchUp.check(name, controllerMarkerKey)
  return isMarked
}
