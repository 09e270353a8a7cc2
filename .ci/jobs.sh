# shellcheck shell=bash disable=SC2154 # the variables are those of common.sh
# Runs jobs side by side, and reports the result and the cost of each. The job NAME is the function job_NAME.

mkdir "$scratch/jobs"
kept="" # see keep_results
declare -A budgets # job -> CPU seconds. Machines differ, so a job above its budget is reported and does not fail.

# select_jobs [NAME...]: without a name, all of them.
select_jobs() {
    local name known
    mapfile -t known < <(compgen -A function job_ | sed 's/^job_//')
    for name in "$@"; do
        if ! declare -F "job_$name" >/dev/null; then
            echo "There is no job '$name'. The jobs are: ${known[*]}" >&2
            exit 2
        fi
    done
    selected=("${@:-${known[@]}}")
    trap 'clean_up report_jobs' EXIT
}

# keep_results FOLDER: makes the run resumable. A job that has ended on the same files keeps its result, also a failure.
# Call it in the fresh copy of the checkout.
keep_results() {
    kept=$1/$(find . -path "./${1##*/}" -prune -o -type f -print0 | sort -z | xargs -0 sha256sum | sha256sum | cut -c -12)
    mkdir --parents "$kept"
    touch "$kept/not_run"
    ln --symbolic --force "$kept/not_run" "$scratch/not_run"
    echo "Results and logs are kept in $kept"
}

# once NAME COMMAND...: a step that several jobs need. The first one runs it, and the others wait for its result.
once() {
    local mark=$scratch/once.$2
    current=$1
    {
        flock 9
        if [[ ! -e $mark.begun ]]; then
            touch "$mark.begun"
            step "$@" 9>&-
            touch "$mark.passed"
        fi
    } 9>"$mark.lock"
    [[ -e $mark.passed ]]
}

# Never call this in a condition: bash would ignore `set -e` in the whole job.
judge_job() (
    result_file=$scratch/jobs/$1.result
    set -e
    trap 'echo "FAILED in: $current (status $?)" >"$result_file"' EXIT
    "job_$1"
    trap - EXIT
    echo ok >"$result_file"
)

run_job() {
    local files=$scratch/jobs/$1 TIMEFORMAT='%0R %0U %0S'
    if [[ $kept && -s $kept/$1.result ]]; then
        printf '\n#### %s ended in an earlier run: see %s\n' "$1" "$kept/$1.log"
        cp "$kept/$1".{time,result} "$scratch/jobs"
        return
    fi
    printf '\n#### %s began at %d s\n' "$1" "$SECONDS"
    set +e
    { time judge_job "$1" >"$files.log" 2>&1; } 2>"$files.time"
    set -e
    printf '\n#### %s ended at %d s\n' "$1" "$SECONDS" >>"$files.log"
    if [[ $kept && -s $files.result ]]; then
        cp "$files".{log,time,result} "$kept"
    fi
    flock "$scratch/output.lock" cat "$files.log"
    rm "$files.log"
}

# lane NICENESS JOB...: runs those that are selected in the background, one after the other, also after a failure.
# It has a process group of its own, so that it can be killed whole.
lane() {
    local name
    set -m
    (
        renice --priority "$(($(nice) + $1))" --pid "$BASHPID" >/dev/null
        for name in "${@:2}"; do
            if [[ " ${selected[*]} " == *" $name "* ]]; then
                run_job "$name"
            fi
        done
    ) &
    set +m
}

# Prints the output of interrupted jobs, then a row for each job. Fails unless every selected job has passed.
report_jobs() {
    local name files result wall user system status=0
    find "$scratch/jobs" -name '*.log' -exec cat {} +
    printf '\n%-12s %7s %7s\n' job "wall s" "CPU s"
    for name in "${selected[@]}"; do
        files=$scratch/jobs/$name
        if [[ -s $files.time && -s $files.result ]]; then
            read -r wall user system < <(tail -n 1 "$files.time")
            result=$(<"$files.result")
            printf '%-12s %7d %7d  %s\n' "$name" "$wall" "$((user + system))" "$result"
            if [[ -v budgets[$name] ]] && ((user + system > budgets[$name])); then
                printf '!! OVER BUDGET: %s should take at most %d CPU s\n' "$name" "${budgets[$name]}"
            fi
        else
            result="DID NOT FINISH"
            printf '%-12s %7s %7s  %s\n' "$name" - - "$result"
        fi
        [[ $result == ok ]] || status=1
    done
    return "$status"
}
