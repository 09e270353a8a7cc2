# shellcheck shell=bash disable=SC2154 # the variables are those of common.sh
# Gets the programs that the slow tests need. Where one cannot be had, its tests are skipped, and that is reported.

# unpack PACKAGE...: unpacks Debian packages into the scratch folder. Nothing is installed on this machine.
unpack() {
    local downloads archive
    downloads=$(mktemp -d "$scratch/downloads.XXXXXX")
    (cd "$downloads" && { apt-get download "$@" || { apt-get update && apt-get download "$@"; }; }) || return
    for archive in "$downloads"/*.deb; do
        dpkg -x "$archive" "$scratch/debian" || return
    done
}

# get_debian PATH VERSION_ARGUMENT PACKAGE...: takes the program at this path from the first package that has it.
get_debian() {
    local name=${1##*/} program=$scratch/debian$1 package
    if command -v "$name"; then
        return
    fi
    for package in "${@:3}"; do
        if unpack "$package" >"$scratch/$name.txt" 2>&1 && "$program" "$2"; then
            ln -s "$program" "$tools/$name"
            return
        fi
    done
    tail -n 3 "$scratch/$name.txt"
    tell_tests "ACTONCE_WITHOUT_${name^^}=1"
    skip "the tests that need $name (the package $package is not available here)"
}

get_etcd() {
    get_debian /usr/bin/etcd --version etcd-server
}

# strace, for the slow tests of faults at single system calls. It needs libunwind, and the tests start it with
# an empty environment, so a wrapper sets the library path.
get_strace() {
    local libraries
    if command -v strace; then
        return
    fi
    if unpack strace libunwind8 >"$scratch/strace.txt" 2>&1; then
        libraries=$(printf '%s:' "$scratch"/debian/usr/lib/*-linux-*)
        printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" exec "%s" "$@"\n' \
            "${libraries%:}" "$scratch/debian/usr/bin/strace" >"$tools/strace"
        chmod +x "$tools/strace"
        if strace -qq -e trace=none true >>"$scratch/strace.txt" 2>&1; then
            strace --version >"$scratch/strace.txt"
            head -n 1 "$scratch/strace.txt"
            return
        fi
        rm "$tools/strace"
    fi
    tail -n 3 "$scratch/strace.txt"
    skip "the tests of faults at system calls (strace is not available here, or may not trace)"
}

# The tools that check the Compose file and the Kubernetes manifest, from conda-forge. They are pinned, because
# the tests fail on any warning, and a new release may add one.
get_deploy_tools() {
    if conda_environment deploy docker-compose=5.5 kubernetes-server=1.34; then
        ln -s "$scratch/deploy/bin/docker-compose" "$scratch/deploy/bin/kube-apiserver" "$tools"
    else
        skip "the checks of the Compose file and the Kubernetes manifest (no micromamba, or no conda-forge)"
    fi
}

# Chromium, for the slow tests of the dashboard. It needs its libraries and fonts in their usual places, so unlike the
# programs above it is installed, which takes root.
get_chromium() {
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=300)
    if command -v chromium; then
        return
    fi
    if { "${apt[@]}" update && "${apt[@]}" install --yes --no-install-recommends chromium fonts-dejavu-core; } \
        >"$scratch/chromium.txt" 2>&1; then
        chromium --version
    else
        tail -n 3 "$scratch/chromium.txt"
        tell_tests ACTONCE_WITHOUT_CHROMIUM=1
        skip "the tests of the dashboard in a browser (the package chromium cannot be installed here)"
    fi
}

# Node.js and the official clients of AG-UI and Vercel, for the slow tests of their protocols.
get_node_clients() {
    if ! command -v npm && conda_environment node nodejs=22; then
        ln -s "$scratch/node/bin/node" "$scratch/node/bin/npm" "$tools"
    fi
    cp -r tests/integrations/node_clients "$scratch"
    if (cd "$scratch/node_clients" && timeout 600 npm ci --ignore-scripts --no-audit) >"$scratch/npm.txt" 2>&1; then
        tell_tests NODE_PATH="$scratch/node_clients/node_modules"
        node --version
    else
        tail -n 3 "$scratch/npm.txt"
        tell_tests ACTONCE_WITHOUT_NODE=1
        skip "the tests with JavaScript's chat clients (Node.js or their packages are not available here)"
    fi
}

# PostgreSQL, for the slow tests of the recipes for hooks. Under root it runs as "nobody", who must reach its files.
get_postgres() {
    if command -v pg_ctl; then
        return
    fi
    if conda_environment postgres postgresql=17; then
        chmod a+x "$scratch"
        ln -s "$scratch/postgres/bin/pg_ctl" "$tools/pg_ctl"
        pg_ctl --version
    else
        tell_tests ACTONCE_WITHOUT_POSTGRES=1
        skip "the tests with a real PostgreSQL (no micromamba, or no conda-forge)"
    fi
}

get_programs() {
    get_etcd
    get_strace
    get_debian /usr/sbin/nginx -v nginx
    get_debian /usr/bin/caddy version caddy
    get_postgres
    get_debian /usr/bin/promtool --version promtool prometheus
    get_deploy_tools
    get_chromium
    get_node_clients
}
