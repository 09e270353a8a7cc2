# shellcheck shell=bash disable=SC2154 # the variables are those of common.sh
# Gets the programs that the slow tests need. Where one cannot be had, its tests are skipped, and that is reported.

# without NAME LOG: lets the tests of a missing program be skipped, and shows why it is missing.
without() {
    tail -n 3 "$scratch/$2.txt"
    echo "ACTONCE_WITHOUT_${1^^}=1" >>"$scratch/variables"
    skip "the tests that need $1, which is not available here"
}

# conda_environment NAME PACKAGE...: installs packages of conda-forge in $scratch/NAME. Fails if it cannot.
conda_environment() {
    timeout 600 micromamba create --yes --quiet --prefix "$scratch/$1" --override-channels --channel conda-forge \
        "${@:2}" >"$scratch/$1.txt" 2>&1
}

# get_debian PATH TRIAL PACKAGE...: unpacks those packages that exist into the scratch folder, and tries the program at
# this path with the arguments TRIAL. Some tests start it with an empty environment, so a wrapper names its libraries.
get_debian() {
    local name=${1##*/} package trial libraries
    ! command -v "$name" || return 0
    for package in "${@:3}"; do
        (cd "$scratch" && apt-get download "$package" && dpkg -x "$package"_*.deb debian) || true
    done >"$scratch/$name.txt" 2>&1
    libraries=$(printf '%s:' "$scratch"/debian/usr/lib/*-linux-*)
    printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" exec "%s" "$@"\n' "${libraries%:}" "$scratch/debian$1" >"$tools/$name"
    chmod +x "$tools/$name"
    read -ra trial <<<"$2"
    if ! "$tools/$name" "${trial[@]}"; then
        rm "$tools/$name"
        without "$name" "$name"
    fi
}

# get_conda PROGRAMS PACKAGE...: takes the programs from these packages of conda-forge, unless the first is there.
get_conda() {
    local names name
    read -ra names <<<"$1"
    ! command -v "${names[0]}" || return 0
    conda_environment "${names[0]}" "${@:2}" || return
    for name in "${names[@]}"; do
        ln -s "$scratch/${names[0]}/bin/$name" "$tools"
    done
}

# Chromium needs its libraries and fonts in their usual places, so it alone is installed, which takes root.
get_chromium() {
    command -v chromium ||
        DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=300 install --yes --no-install-recommends \
            chromium fonts-dejavu-core >"$scratch/chromium.txt" 2>&1
}

# Node.js and the official clients of AG-UI and Vercel, for the tests of their protocols.
get_node_clients() {
    get_conda "npm node" nodejs=26 || return
    cp -r tests/integrations/node_clients "$scratch"
    (cd "$scratch/node_clients" && timeout 600 npm ci --ignore-scripts --no-audit) >"$scratch/npm.txt" 2>&1 || return
    echo "NODE_PATH=$scratch/node_clients/node_modules" >>"$scratch/variables"
}

get_programs() {
    apt-get update >"$scratch/apt.txt" 2>&1 || true # without root, the machine's lists must do
    get_debian /usr/bin/etcd --version etcd-server
    get_debian /usr/sbin/pgbouncer --version pgbouncer libc-ares2 libevent-2.1-7
    get_debian /usr/bin/strace "-qq -e trace=none true" strace libunwind8
    get_debian /usr/sbin/nginx -v nginx
    get_debian /usr/bin/caddy version caddy
    get_debian /usr/bin/promtool --version promtool prometheus
    chmod a+x "$scratch" # under root, PostgreSQL runs as "nobody", who must reach its files
    get_conda pg_ctl postgresql=17 || without postgres pg_ctl
    # These two are pinned, because their tests fail on any warning, and a new release may add one.
    get_conda "kube-apiserver docker-compose" kubernetes-server=1.34 docker-compose=5.5 ||
        skip "the checks of the Compose file and the Kubernetes manifest (no micromamba, or no conda-forge)"
    get_chromium || without chromium chromium
    get_node_clients || without node npm
}
