/** The exit code of a suite that found nothing, but lacked a program or a privilege to run completely. As in Automake. */
export const skippedExitCode = 77
