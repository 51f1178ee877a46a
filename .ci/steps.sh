# What `.ci/run` and `.ci/nightly` share. Steps run one at a time, because the verdicts of some depend on elapsed time.
# The last line is `N passed, N failed` (and `, N skipped`): each test counts as one, and so does each other step.
# Whatever could not run counts as failed. Skipped are only cases of a contract that do not apply.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
# shellcheck source=.ci/tools.sh
source .ci/tools.sh

unset SKEIN_TEST_SEED SKEIN_TEST_SIZE
step_timeout_seconds=6000 # only ends a hang

logs=$(mktemp -d) || exit 1
trap 'rm -rf "$logs"' EXIT
passed=0 failed=0 skipped=0
summary=

# record RESULT STARTED COMMAND...: adds a line to the summary.
record() {
  printf -v summary '%s%-12s %4d s  %.140s\n' "$summary" "$1" $((SECONDS - $2)) "${*:3}"
}

# Runs an npm script that starts vitest, and adds its counts. A run that fails without a failed test (a file that does
# not load), or that passes without any test, counts as one failure.
run_tests() {
  local started=$SECONDS code new_passed new_failed new_skipped
  printf '\n== npm %.140s\n' "$*"
  echo 0 0 0 >"$logs/counts"
  SKEIN_TEST_COUNTS=$logs/counts timeout --foreground -k 10 "$step_timeout_seconds" npm -s "$@"
  code=$?
  read -r new_passed new_failed new_skipped <"$logs/counts"
  if [ "$new_failed" -eq 0 ] && { [ "$code" -ne 0 ] || [ "$new_passed" -eq 0 ]; }; then new_failed=1; fi
  passed=$((passed + new_passed)) failed=$((failed + new_failed)) skipped=$((skipped + new_skipped))
  record "$([ "$new_failed" -eq 0 ] && echo passed || echo FAILED)" "$started" npm "$@"
}

# Runs any other npm script, and prints its output: all of it after a failure, otherwise its end.
run_step() {
  local started=$SECONDS code
  printf '\n== npm run %s\n' "$*"
  timeout -k 10 "$step_timeout_seconds" npm run -s "$@" >"$logs/step" 2>&1 </dev/null
  code=$?
  if [ "$code" -eq 0 ]; then
    tail -n 12 "$logs/step"
    passed=$((passed + 1))
    record passed "$started" npm run "$@"
  else
    cat "$logs/step"
    failed=$((failed + 1))
    record "$([ "$code" -eq 77 ] && echo 'DID NOT RUN' || echo FAILED)" "$started" npm run "$@"
    # Repeated in the summary, because a CI service may keep only the end of the output.
    summary+=$(grep -a -m 3 -A 3 -E '^ *(VIOLATION|FAILED|PROBLEM|ANOMALY)' "$logs/step" || tail -n 15 "$logs/step")$'\n'
  fi
}

finish() {
  local line="$passed passed, $failed failed"
  [ "$skipped" -eq 0 ] || line="$line, $skipped skipped"
  printf '\n%s\nfinished after %d s\n%s\n' "$summary" "$SECONDS" "$line"
  exit $((failed > 0))
}
