# shellcheck shell=bash
# What the scripts of this folder share. Each works on a copy of the checkout, so that it sees what a fresh clone holds
# and leaves nothing behind. $PYTHON names another interpreter than python3.
set -euo pipefail
exec </dev/null
export CI=true PYTHONUNBUFFERED=1 PIP_DISABLE_PIP_VERSION_CHECK=1
export TEST_COSTS=15 # tests/costs.py
unset VIRTUAL_ENV PYTHONPATH PYTHONHOME
unset PYTHONDONTWRITEBYTECODE # the tests start hundreds of processes, and each would compile the source again

checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
scratch=$(mktemp -d)
current="the start"
copy=$scratch/checkout
bin=$copy/.venv/bin # made by the commands of the README, which so have to work on a bare machine
tools=$scratch/tools # programs that only the slow tests need
mkdir "$tools"
touch "$scratch/not_run" "$scratch/variables" # files, because jobs run in processes of their own
export PATH=$tools:$PATH
release_source=$(cd "${ACTONCE_RELEASE_SOURCE:-$checkout}" && pwd)
python3() { command "${PYTHON:-python3}" "$@"; } # also where the README says it
export -f python3

# clean_up [REPORT]: ends the script. The function REPORT runs first, and the script fails if it does.
clean_up() {
    local status=$? group
    for group in $(jobs -pr); do
        kill -- "-$group" || true
    done
    ((status == 0)) || printf '\n!! FAILED in: %s (status %d)\n' "$current" "$status"
    "${1:-true}" || status=1
    sort --unique "$scratch/not_run"
    rm -rf "$scratch"
    if ((status == 0)); then
        printf '\nAll checks that ran passed in %d s.\n' "$SECONDS"
    else
        printf '\n!! FAILED after %d s.\n' "$SECONDS"
    fi
    exit "$status"
}
trap clean_up EXIT
trap 'exit 130' HUP INT TERM

# step NAME COMMAND... : runs the command; says what it was and how long it took.
step() {
    local name=$1 started=$SECONDS
    current=$name
    shift
    printf '\n== %s\n' "$name"
    "$@"
    printf -- '-- %s: ok, %d s\n' "$name" "$((SECONDS - started))"
}

# What git tracks or would track; all of it where there is no git, as in an unpacked sdist.
take_copy() {
    mkdir "$copy"
    if git -C "$checkout" rev-parse --is-inside-work-tree >"$scratch/git.txt" 2>&1; then
        (cd "$checkout" && git ls-files -z --cached --others --exclude-standard --deduplicate |
            while IFS= read -r -d '' file; do [[ ! -e $file ]] || printf '%s\0' "$file"; done |
            tar --null --files-from=- --create) | tar --extract --directory "$copy"
    else
        cp -R "$checkout/." "$copy"
    fi
    cd "$copy"
}

# readme NAME: runs the code fence after `<!-- ci:NAME -->` in README.md as it is written, each line a command of its own.
# It pins nothing: a command gets the versions that a reader gets.
readme() {
    local commands command
    mapfile -t commands < <(awk -v mark="<!-- ci:$1 -->" '
        $0 == mark { marked = 1; next }
        marked && /^```/ { if (open) exit; open = 1; next }
        open' README.md)
    if ((${#commands[@]} == 0)); then
        echo "README.md has no code fence marked <!-- ci:$1 -->" >&2
        return 1
    fi
    for command in "${commands[@]}"; do
        printf '$ %s\n' "$command"
        bash -euo pipefail -c "$command"
    done
}

# skip WHAT: reports a check that this machine cannot run, here and again at the end.
skip() {
    printf '!! NOT RUN: %s\n' "$1" | tee --append "$scratch/not_run"
}

# may_skip WHAT COMMAND...: runs a check whose status 75 means that this machine cannot run it.
may_skip() {
    local status=0
    "${@:2}" || status=$?
    ((status == 75)) || return "$status"
    skip "$1"
}

# tell_tests NAME=VALUE: sets an environment variable for the slow tests of every job.
tell_tests() {
    echo "$1" >>"$scratch/variables"
}

# conda_environment NAME PACKAGE...: installs packages of conda-forge in $scratch/NAME. Fails if it cannot.
conda_environment() {
    local name=$1
    shift
    if ! flock "$scratch/conda.lock" timeout 600 micromamba create --yes --quiet --prefix "$scratch/$name" \
        --override-channels --channel conda-forge "$@" >"$scratch/$name.txt" 2>&1; then
        tail -n 3 "$scratch/$name.txt"
        return 1
    fi
}

# The pip that comes with Python 3.11 takes three times as long, here and in the tests that install a project.
integration_libraries() {
    "$bin/pip" install --quiet --constraint constraints.txt --upgrade pip
    "$bin/pip" install --quiet --constraint constraints.txt --editable '.[dev,docs,integration-tests]'
    "$bin/pip" check
}

# marked MARKS [OPTION...]: the tests with these marks. The copy has no git history, so the tests that run an old release
# are told where its source is. With the variable set, they fail if it is not there.
marked() {
    local variables
    mapfile -t variables <"$scratch/variables"
    [[ -z ${RECORD_DURATIONS:-} ]] || variables+=("TEST_DURATIONS=$checkout/tests/durations.json")
    env "${variables[@]}" ACTONCE_RELEASE_SOURCE="$release_source" "$bin/python" -P -m pytest -m "$@"
}

# simulate OPTION...: the whole runtime in virtual time, with all faults mixed. Fails on any violated rule, and when a
# sample of the seeds means something else in another process.
simulate() {
    "$bin/python" -P -m actonce simulate runtime/examples/reply_agent.py:agent --json "$@"
}
