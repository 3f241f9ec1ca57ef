# shellcheck shell=bash disable=SC2154
# The applications of docs/zookeeper/applications.md. tools/peers.sh reads this file, and calls its last two functions.

readonly applications="$peers/applications" manifests=tools/peers/applications

install_application_jars() { # names
  local name
  for name in "$@"; do
    install_jars "$manifests/$name/pom.xml" "$applications/$name"
  done
}

unpack_clickhouse() { # with the libraries that this host lacks; an installation would start a service
  local target="$applications/clickhouse" package missing
  [[ -e "$target/unpacked" ]] && return 0
  rm -rf "$target"
  mkdir -p "$target"
  apt-cache show clickhouse-server >/dev/null 2>&1 || apt-get -q update
  missing=$(apt-get --simulate install --no-install-recommends clickhouse-server | awk '/^Inst lib/ { print $2 }')
  # shellcheck disable=SC2086
  download() { apt-get -qq download 'clickhouse-server=18.16.*' 'clickhouse-common=18.16.*' $missing; }
  (cd "$target" && { download || { apt-get -q update && download; }; })
  for package in "$target"/*.deb; do
    dpkg-deb --extract "$package" "$target"
    rm "$package"
  done
  touch "$target/unpacked"
}

install_applications() {
  unpack_clickhouse
  install_program applications/postgresql postgresql=17
  install_application_jars hdfs
  install_python_packages applications/patroni
}

install_soak_applications() {
  install_application_jars flink hbase solr bookkeeper helix dubbo elasticjob spring
  npm install --silent --ignore-scripts --no-audit --prefix "$applications/node" node-zookeeper-client@1.1.3
  if ! command -v cargo >/dev/null; then
    echo "peers.sh: install Rust first, for example with rustup; one client needs cargo" >&2
    exit 1
  fi
  cargo build --quiet --locked --manifest-path tests/support/interop/rust/Cargo.toml --target-dir "$applications/rust"
}
