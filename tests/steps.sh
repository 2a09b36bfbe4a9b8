# shellcheck shell=bash
# Runs the steps of `./check`, and reports those that failed. The folder $logs gets each step's output, and the file
# `failed` with their names.
: "${logs:?}"

step() { # name, command...
  local name=$1 started=$SECONDS
  shift
  echo "== $name"
  # Nothing waits for the copy of stderr, which a stray child process could keep open.
  if ! "$@" 2> >(tee -a "$logs/$name.err" >&2) | tee -a "$logs/$name.log"; then
    echo "== $name FAILED" >&2
    echo "$name" >>"$logs/failed"
  fi
  echo "== $name: $((SECONDS - started)) s"
}

# Prints each failed test in libtest's output with its last panic. Earlier panics are often a handler's, on purpose.
failed_tests() { # log
  awk '
    function flush() { if (test != "") printf "  test %s\n%s", test, text; test = text = "" }
    /^---- .* ----$/ { flush(); test = $0; gsub(/^---- | (stdout )?----$/, "", test); lines = 6; next }
    /^failures:$/ { flush() }
    test != "" && /panicked at/ { text = ""; lines = 6 }
    test != "" && NF && !/RUST_BACKTRACE/ && lines-- > 0 { text = text "    " substr($0, 1, 400) "\n" }
    END { flush() }
  ' "$1"
}

# Exits with a summary if a step has failed. It comes last, since CI often shows only the end of a log.
exit_if_failed() {
  [ -f "$logs/failed" ] || return 0
  local name details
  {
    while read -r name; do
      echo "FAILED: $name"
      details=$(failed_tests "$logs/$name.log")
      [ -n "$details" ] || details=$(tail -q -n 12 "$logs/$name".{log,err} | cut -c 1-400 | sed 's/^/    /')
      sed -n '1,70p' <<<"$details"
    done <"$logs/failed"
    sed -n 's/^test \(.*\) \.\.\. FAILED$/failed test: \1/p' "$logs"/*.log
    grep -h -E '^still running: test | exceeded its deadline of ' "$logs"/*.err || true
    sed 's/^/failed step: /' "$logs/failed"
    echo "The logs are in $logs.${seed:+ Repeat this run with: ./check soak $seed}"
  } >&2
  exit 1
}

# A step without which no later one can run.
required_step() { # name, command...
  step "$@"
  if grep -qsxF "$1" "$logs/failed"; then exit_if_failed; fi
}

# Runs two sequences of steps at once. The output of the first comes after that of the second.
concurrently() { # function, function
  rm -f "$logs/background.finished"
  # In a separate process group, so that it can be killed with all its children.
  set -m
  {
    "$1"
    touch "$logs/background.finished"
  } >"$logs/background.txt" 2>&1 </dev/null &
  background=$!
  set +m
  trap '[ -f "$logs/background.finished" ] || kill -- "-$background" 2>/dev/null' EXIT
  "$2"
  # bash can forget the status of a job that has long ended, as when its process id is reused.
  [ -f "$logs/background.finished" ] || wait "$background" || step "background steps" false
  trap - EXIT
  cat "$logs/background.txt"
}
