# shellcheck shell=bash
# What the scripts of this folder share. Each works on a copy of the checkout, so that it sees what a fresh clone holds
# and leaves nothing behind. $PYTHON names another interpreter than python3.
set -euo pipefail
exec </dev/null
export CI=true PYTHONUNBUFFERED=1 PIP_DISABLE_PIP_VERSION_CHECK=1
export TEST_COSTS=15 # tests/plugins/costs.py
unset VIRTUAL_ENV PYTHONPATH PYTHONHOME
unset PYTHONDONTWRITEBYTECODE # the tests start hundreds of processes, and each would compile the source again

checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
trap 'exit 130' HUP INT TERM
copy=$scratch/checkout
bin=$copy/.venv/bin
tools=$scratch/tools # programs that only the slow tests need
mkdir "$tools"
export PATH=$tools:$PATH
# The tests' variables are in a file, because each job is a process of its own. The copy has no old releases' source.
echo "ACTONCE_RELEASE_SOURCE=$(realpath "${ACTONCE_RELEASE_SOURCE:-$checkout}")" >"$scratch/variables"
python3() { command "${PYTHON:-python3}" "$@"; } # also where the README says it
export -f python3
source "$checkout/.ci/jobs.sh"
source "$checkout/.ci/programs.sh"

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

integration_libraries() {
    "$bin/pip" install --quiet --constraint constraints.txt --upgrade pip
    "$bin/pip" install --quiet --constraint constraints.txt --editable '.[dev]' --group docs --group integration-tests
    "$bin/pip" check
}

# with_variables COMMAND...: runs it with the variables that say where the programs and the old releases are.
with_variables() {
    local variables
    mapfile -t variables <"$scratch/variables"
    env "${variables[@]}" "$@"
}

# marked MARKS [OPTION...]: runs the tests with these marks.
marked() {
    with_variables "$bin/python" -P -m pytest -m "$@"
}

# timed MARKS [OPTION...]: the same. With $RECORD_DURATIONS set, it writes their times into the checkout.
timed() {
    marked "$@" ${RECORD_DURATIONS:+"--record-durations=$checkout"}
}
