# The external programs that integration tests and suites run against. Source this file, then call `install_tools`.
# A test whose program is missing is skipped, and the report says so.

tools=$HOME/.cache/skein-tools
export PATH=$PATH:$tools/conda/bin:$tools/go

install_tools() {
  local packages=()
  command -v chromium >/dev/null || packages+=(chromium)
  command -v promtool >/dev/null || packages+=(prometheus)
  command -v dockerd >/dev/null || packages+=(docker.io)
  command -v named >/dev/null || packages+=(bind9)
  [ -d /usr/lib/postgresql ] || packages+=(postgresql)
  if [ "${#packages[@]}" -gt 0 ] && [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; then
    { apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "${packages[@]}"; } >/dev/null 2>&1 ||
      echo "could not install ${packages[*]}"
  fi

  local conda
  if conda=$(command -v micromamba || command -v conda) && [ ! -x "$tools/conda/bin/tofu" ]; then
    "$conda" create -q -y -p "$tools/conda" --override-channels -c conda-forge \
      minio-server=2025.01.20.14.49.07 opentofu=1.11.5 terraform-provider-dns=3.5.0 terraform-provider-docker=4.2.0 >/dev/null 2>&1 ||
      echo 'could not install MinIO and OpenTofu'
  fi

  install_go_tool stripe-mock github.com/stripe/stripe-mock@v0.203.0
}

# Versity's S3 gateway, the second S3 server of the scheduled suites. Its build takes minutes.
install_versity() {
  install_go_tool versitygw github.com/versity/versitygw/cmd/versitygw@v1.8.0
}

install_go_tool() {
  if command -v go >/dev/null && ! command -v "$1" >/dev/null; then
    GOBIN=$tools/go go install "$2" >/dev/null 2>&1 || echo "could not install $1"
  fi
}
