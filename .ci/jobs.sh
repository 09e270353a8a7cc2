# shellcheck shell=bash disable=SC2154 # the variables are those of common.sh
# Runs the jobs of a script one after the other, and reports their results. The job NAME is the function job_NAME.

mapfile -t all_jobs < <(sed --quiet 's/^job_\(\w*\)().*/\1/p' "$0")
results=$scratch/results
declare -A begun # by function, the pipe that gets its status

# step NAME COMMAND...: runs the command, and says what it was and how long it took.
step() {
    local started=$SECONDS
    current_step=$1
    printf '\n== %s\n' "$1"
    "${@:2}"
    printf -- '-- %s: ok, %d s\n' "$1" "$((SECONDS - started))"
}

# once NAME COMMAND...: a step that several jobs need. After it has passed for one of them, the others leave it out.
once() {
    if [[ ! -e $scratch/${*:2}.passed ]]; then
        step "$@"
        touch "$scratch/${*:2}.passed"
    fi
}

# begin FUNCTION: runs it beside the jobs, until one of them needs to `finish` it.
begin() {
    local pipe
    exec {pipe}< <(
        set +e
        (set -e && "$1") >"$scratch/$1.txt" 2>&1
        echo "$?"
    )
    begun[$1]=$pipe
}

# finish FUNCTION: waits for it, shows its output and returns its status. If it has not begun, it runs now.
finish() {
    local status
    [[ -v begun[$1] ]] || begin "$1"
    read -r -u "${begun[$1]}" status || status=1 # an earlier job has read its failure
    cat "$scratch/$1.txt"
    return "$status"
}

# skip WHAT: reports a check that this machine cannot run, here and again at the end.
skip() {
    printf '!! NOT RUN: %s\n' "$1" | tee --append "$results/not_run"
}

# may_skip WHAT COMMAND...: runs a check whose status 75 means that this machine cannot run it.
may_skip() {
    local status=0
    "${@:2}" || status=$?
    ((status == 75)) || return "$status"
    skip "$1"
}

# keep_results FOLDER: makes the run resumable. A job that has ended on the same files keeps its result, also a failure.
keep_results() {
    results=$1/$(find . -path "./${1##*/}" -prune -o -type f -print0 | sort -z | xargs -0 sha256sum | sha256sum | cut -c -12)
    echo "Results and logs are kept in $results"
}

# A job that is interrupted leaves no result. Never call this in a condition: bash would then ignore `set -e` in the job.
run_job() (
    local result_file=$results/$1.result current_step="its start" began=$SECONDS
    set -eE
    trap 'echo "$((SECONDS - began)) FAILED in: $current_step (status $?)" >"$result_file"' ERR
    trap 'rm --force "$result_file" && exit 130' HUP INT TERM
    "job_$1"
    echo "$((SECONDS - began)) ok" >"$result_file"
)

# run_jobs [NAME...]: runs these jobs, or all in the order of the script, also after a failure. Fails unless all pass.
run_jobs() {
    local name seconds result status=0
    for name in "$@"; do
        if [[ " ${all_jobs[*]} " != *" $name "* ]]; then
            echo "There is no job '$name'. The jobs are: ${all_jobs[*]}" >&2
            exit 2
        fi
    done
    mkdir --parents "$results"
    touch "$results/not_run"
    set +e
    for name in "${@:-${all_jobs[@]}}"; do
        if [[ ! -s $results/$name.result ]]; then
            printf '\n#### %s began at %d s\n' "$name" "$SECONDS"
            run_job "$name" > >(tee --ignore-interrupts "$results/$name.log") 2>&1
        fi
    done
    printf '\n%-14s %7s\n' job seconds
    for name in "${@:-${all_jobs[@]}}"; do
        read -r seconds result < <(cat "$results/$name.result" 2>/dev/null || echo "- DID NOT FINISH")
        printf '%-14s %7s  %s\n' "$name" "$seconds" "$result"
        [[ $result == ok ]] || status=1
    done
    sort --unique "$results/not_run"
    if ((status == 0)); then
        printf '\nAll checks that ran passed in %d s.\n' "$SECONDS"
    else
        printf '\n!! FAILED after %d s.\n' "$SECONDS"
    fi
    return "$status"
}
