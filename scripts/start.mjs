/** `npm start`: runs a node, or the command of `skein` that follows `--`. Options without a command are those of `up`. */
import './stop-with-npm.mjs'
import { launch } from '../bin/launch.js'

const [first = '--'] = process.argv.slice(2)
if (first.startsWith('-') && !['-h', '--help', '--version'].includes(first)) process.argv.splice(2, 0, 'up')

await launch('cli')
