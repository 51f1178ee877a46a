/**
 * The exports of `skein/testing`: clusters of real nodes (docs/guide/cluster-tests.md), simulated fleets in virtual
 * time (docs/reference/testing.md), and the contract suite for the resource adapters of reconcilers.
 */
import '@skein/core/node-version'
export { cluster } from './cluster/index.ts'
export type {
  Cluster,
  ClusterOptions,
  ConvergedOptions,
  DelayOptions,
  EntryDifference,
  EmbeddedClusterOptions,
  NodeOptions,
  PartitionOptions,
  ProcessClusterOptions,
  ProcessNodeOptions,
  SizedCluster,
} from './cluster/index.ts'
export { program, spaceOf, type ProgramOptions } from './simulated-program.ts'
export type { Program, Writer } from './sim/program-interface.ts'
export { Simulation, runScenario, type Outcome, type RunSettings } from './sim/simulation.ts'
export { randomOptions, generateScenario, type FaultClass, type SimOptions } from './sim/random-options.ts'
export { describe, type Action, type Scenario } from './sim/scenario.ts'
export type { ActionSpec, ScenarioSpec } from './sim/scenario-defaults.ts'
export { shrink, type ShrinkResult } from './sim/shrink.ts'
export type { Checker, CheckerContext, Violation } from './sim/checker-interface.ts'
export { adapterSuite, type AdapterCase, type AdapterUnderTest } from './adapter-suite.ts'
