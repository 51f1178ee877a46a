/** The entry point `@skein/coding-agents`: assignments, prompts, and the set-up of a repository. */
export { issueName, newIssue, slugOf } from './assignments.ts'
export { clientFiles, costFile, type ClientFile } from './coding-client-config.ts'
export { instructions, issue, prompts, toolTexts } from './prompts.ts'
export { expandWildcardAddresses, remoteFleet } from './git-rendezvous.ts'
