# The external programs that integration tests and suites run against. Source this file, then call `install_tools`.
# A test whose program is missing is skipped, which `.ci/run` counts as a failure.

tools=$HOME/.cache/skein-tools
export PATH=$PATH:$tools/conda/bin:$tools/go:$tools/helm/bin:$tools/kubernetes/bin:$tools/npm/bin

install_tools() {
  local packages=()
  command -v chromium >/dev/null || packages+=(chromium)
  command -v promtool >/dev/null || packages+=(prometheus)
  command -v dockerd >/dev/null || packages+=(docker.io)
  command -v named >/dev/null || packages+=(bind9)
  command -v tmux >/dev/null || packages+=(tmux)
  command -v systemctl >/dev/null || packages+=(systemd)
  [ -d /usr/lib/postgresql ] || packages+=(postgresql)
  install_debian_packages "${packages[@]}"

  install_conda_packages conda tofu \
    opentofu=1.11.5 terraform-provider-dns=3.5.0 terraform-provider-docker=4.2.0
  install_conda_packages helm helm kubernetes-helm=4.2.0
  install_go_tool stripe-mock github.com/stripe/stripe-mock@v0.208.0
  install_npm_tool pm2 pm2@7.1.5
  prepare_go_module test/cluster/porcupine
  install_python_environment
}

# What the suites `kubernetes` and `compose`, and the tests of the benchmarks, need in addition.
install_nightly_tools() {
  local packages=(crun containernetworking-plugins iproute2 iptables mmdebstrap redis-server nats-server)
  command -v containerd >/dev/null || packages+=(containerd)
  install_debian_packages "${packages[@]}"
  # The benchmark `coordination` uses this etcd too.
  install_conda_packages kubernetes kubelet \
    kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 coredns=1.8.4 docker-compose=5.5.1
}

install_debian_packages() {
  if [ $# -gt 0 ] && [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; then
    { apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@"; } >/dev/null 2>&1 ||
      echo "could not install $*"
  fi
}

# install_conda_packages ENVIRONMENT PROGRAM PACKAGE...: creates the environment unless it already has the program.
install_conda_packages() {
  local conda
  if conda=$(command -v micromamba || command -v conda) && [ ! -x "$tools/$1/bin/$2" ]; then
    "$conda" create -q -y -p "$tools/$1" --override-channels -c conda-forge "${@:3}" >/dev/null 2>&1 ||
      echo "could not install ${*:3}"
  fi
}

# Creates the virtual environment of the Python tests, unless it already has the pinned packages.
install_python_environment() {
  local pinned
  pinned=$(dirname "${BASH_SOURCE[0]}")/../clients/python/tests/requirements.txt
  if command -v python3 >/dev/null && ! cmp -s "$pinned" "$tools/python/requirements.txt"; then
    { python3 -m venv "$tools/python" && "$tools/python/bin/python" -m pip install -q -r "$pinned" &&
      cp "$pinned" "$tools/python/requirements.txt"; } >/dev/null 2>&1 || echo "could not install the Python packages"
  fi
}

install_npm_tool() {
  if ! command -v "$1" >/dev/null; then
    npm install --global --prefix "$tools/npm" --ignore-scripts "$2" >/dev/null 2>&1 || echo "could not install $1"
  fi
}

install_go_tool() {
  if command -v go >/dev/null && ! command -v "$1" >/dev/null; then
    GOBIN=$tools/go go install "$2" >/dev/null 2>&1 || echo "could not install $1"
  fi
}

# Fetches and compiles the pinned dependencies of a program in this repository, so that its test builds it at once.
prepare_go_module() {
  if command -v go >/dev/null; then
    go build -C "$(dirname "${BASH_SOURCE[0]}")/../$1" -buildvcs=false -o /dev/null >/dev/null 2>&1 || echo "could not build $1"
  fi
}
