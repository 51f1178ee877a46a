/**
 * The promises of docs/reference/guarantees.md, by their first words, with the checks that judge each.
 * `checker.test.ts` fails if the two differ, or if a promise has no injected bug.
 */

export const guarantees = {
  'Replicas that have received the same writes are equal': {
    'equal entries': 'At the end, all nodes list the same entries.',
    'final reads': 'Every node answers all final reads.',
  },
  'Within a space, writes become visible in causal order': {
    'causal order': 'A read that shows an element shows whatever its node had shown or acknowledged before adding it.',
    transaction: 'No read shows a part of a transaction, and a rejected one changes nothing.',
  },
  'An awaited write survives a crash': {
    set: 'A node that has synced has all acknowledged elements, and no element that was never added.',
    'set reads': 'A node never loses an element that it has shown or acknowledged.',
    counter:
      'A counter is the sum of the acknowledged additions, with or without unknown ones, and equal on all nodes.',
    items: 'A node that has synced has each acknowledged item of a log or a document once, unless it was deleted.',
  },
  'Every answer is true': {
    'private entry': 'An entry that one client uses through one node answers as if the calls ran once, in their order.',
    once: 'An acknowledged write is applied once, a rejected one never, and any other at most once.',
    'own writes': "After a change of node, a client's earlier write does not silently win over its later one.",
    register: 'A read with a token returns the value of that token, or a newer one.',
    fence: 'On one node fences never decrease, and a new holder gets a higher one.',
  },
  'Of several conditional writes': {
    'one winner': 'Two winners on one version are a conflict, and both have a turn only across a partition or a crash.',
    'two holders': 'Two agents hold a claim at once only during a fault between their nodes, and that is a conflict.',
    'one fence': 'Two agents get the same fence only during a fault between their nodes, and that is a conflict.',
    'listed race':
      'Two winners that had not seen each other are a conflict, whatever is written or deleted afterwards.',
    'true race': 'No race is listed unless there were two such winners.',
    'one decider': 'Of connected agents that decide one conflict at once, one succeeds, and the conflict stays closed.',
    'one start': 'Connected nodes hand a task to one worker, unless one of them went ahead without its turn.',
    linearizable: 'Without faults, the writes to an entry that had their turn are linearizable, and cause no conflict.',
    'true rejection': 'A conditional write is rejected only if its entry has changed, and the error has the new value.',
    'no failure': 'No fault of another node fails a conditional write.',
    'bounded wait': 'No fault of another node delays a conditional write by more than two seconds.',
    'one delay': 'A fault of another node delays about one write of a caller.',
    'plain calls': 'Plain writes, reads and writes with `local` cause no message about turns.',
  },
  'Transactions that read are serializable': {
    serializable: 'Without faults, transactions that had their turn are strictly serializable, and cause no conflict.',
    books: 'An account has the sum of its transfers, or a conflict names it.',
  },
  'A new node is not ready': {
    'new node': "A new node has the fleet's data before it is ready, answers that an entry is absent, or creates one.",
  },
  'Concurrent writes of different values to a field stay a conflict until it is decided': {
    'lost update': 'An acknowledged value is visible or in a conflict, unless a write or a decision has replaced it.',
    'ended conflict': 'A listed conflict stays open until it is decided, or its end by a removal is recorded.',
    'person decides': 'No write of an agent ends a conflict that requires a person.',
    escalation: 'A conflict reaches its target, policy or resolver, however often its entry changes.',
    'stale decision': 'A decision is stale only if what it was shown as disputed, or would overwrite, has changed.',
    'hidden values': 'A field keeps 64 hidden values, and its conflict counts those that were dropped.',
    'repeated value': 'An update that hands a value back races a concurrent change, and never undoes or disputes it.',
    'equal conflicts': 'At the end, all nodes list the same conflicts, with the same values.',
  },
  'Picking a side changes only what is disputed': {
    pick: 'A decision discards only values that the decider was shown as disputed, and as losing.',
    'later write': 'A pick undoes a later write only if it was shown that, and a policy or bulk decision never does.',
    'right numbers':
      'After a policy or the offered commands, each number equals the ledgers, or its conflict says why it is open.',
    'right plan': 'After the offered commands, a text has each acknowledged line once.',
  },
  'A budget is not overspent': {
    budget: 'A budget is never overspent.',
    'final budget': 'Every node counts each grant and each spending once.',
  },
} as const

/** What the docs promise besides, which only an endurance run puts at risk. */
const enduranceChecks = {
  task: 'An acknowledged task ends as escalated, or as done with a result that a worker reported.',
  members: 'After the faults, every roster has the present hosts, and none that has left or was removed.',
  memory: 'What a node retains at rest grows only with its data and its caches.',
  disk: 'A data directory has no more than the live data and its logs.',
} as const

export type Guarantee = keyof typeof guarantees
export type Check = { [Row in Guarantee]: keyof (typeof guarantees)[Row] }[Guarantee] | keyof typeof enduranceChecks

/** What each check requires. */
export const checks = Object.fromEntries(
  [...Object.values(guarantees), enduranceChecks].flatMap((row) => Object.entries(row)),
) as Readonly<Record<Check, string>>
