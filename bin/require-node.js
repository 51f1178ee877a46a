/**
 * Ends the process with one sentence if Node is too old. This file and those that import it are plain JavaScript, which
 * old versions of Node can parse.
 */

/** As `engines` in package.json. */
const neededMajor = 26

if (Number.parseInt(process.versions.node, 10) < neededMajor) {
  process.stderr.write(`Skein requires Node ${neededMajor} or newer; this is Node ${process.versions.node}.\n`)
  process.exit(2)
}
