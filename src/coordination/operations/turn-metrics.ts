import type { PluginMetric } from '../../service/plugin.ts'
import { WriteTurns } from '../driver/write-turns.ts'

export const turnMetrics: readonly PluginMetric[] = [
  {
    name: 'conditional_writes_total',
    kind: 'counter',
    labels: ['outcome'],
    help: 'Conditional writes made and tasks taken in a fleet: `without_turn` if they went ahead without their turn, otherwise `in_turn`.',
    read: (node) => Object.entries(node.hooksOf(WriteTurns).counts).map(([outcome, count]) => [{ outcome }, count]),
  },
]
