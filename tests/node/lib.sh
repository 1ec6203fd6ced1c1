# shellcheck shell=bash
# Functions for the scripts that run on the test node. Start such a script with `tests/node/run SCRIPT`.
#
# On the node, kubectl and helm use the node's cluster as an administrator, and Pods reach the node's processes at $NODE_IP.

[ -d /run/windlass-node ] && [ "${KUBECONFIG:-}" = /run/windlass-node/kubeconfig ] || {
  echo 'error: this script runs only on the test node. Start it with tests/node/run' >&2
  exit 2
}

# shellcheck disable=SC2034 # used by the scripts that source this file
checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# A directory for temporary files, which is deleted with the node.
scratch=/run/windlass-node/scratch
mkdir -p "$scratch"

step() { printf '== %s (%s s)\n' "$1" "$SECONDS"; }

fail() { echo "error: $*" >&2; exit 1; }

# eventually SECONDS CONDITION COMMAND...: repeats the command until it succeeds. Fails with its last output after the deadline.
eventually() {
  local seconds=$1 condition=$2 output
  local deadline=$((SECONDS + seconds))
  shift 2
  until output=$("$@" 2>&1); do
    [ "$SECONDS" -lt "$deadline" ] || fail "waited $seconds s until $condition: $output"
    sleep 0.5
  done
}

# prints EXPECTED COMMAND...: succeeds if the command succeeds with exactly this output.
prints() {
  local expected=$1 actual
  shift
  actual=$("$@") || return
  [ "$actual" = "$expected" ] || { echo "$* printed \"$actual\" instead of \"$expected\"" >&2; return 1; }
}

# Runs containerd's client against the node's containerd.
node_ctr() { ctr --address /run/windlass-node/containerd.sock --namespace k8s.io "$@"; }

# load_image NAME:TAG DIRECTORY CONFIG: loads an image with the directory as its only layer. CONFIG is the JSON of the image's `config`.
# The node has no registry, so Pods must use neither the tag `latest` nor `imagePullPolicy: Always`.
load_image() {
  local parts digest
  parts=$(mktemp -d -p "$scratch")
  tar --create --file "$parts/layer" --directory "$2" .
  read -r digest _ < <(openssl dgst -sha256 -r "$parts/layer")
  cat >"$parts/config" <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)", "rootfs": {"type": "layers", "diff_ids": ["sha256:$digest"]},
 "config": $(jq '.Env //= ["PATH=/usr/local/bin:/bin"]' <<<"$3")}
END
  echo "[{\"RepoTags\": [\"$1\"], \"Config\": \"config\", \"Layers\": [\"layer\"]}]" >"$parts/manifest.json"
  tar --create --directory "$parts" manifest.json config layer | node_ctr images import - >/dev/null
  rm -r "$parts"
}

# load_binary NAME:TAG BINARY...: loads an image that has the binaries without debug information, their libraries and no shell. The
# first binary is the entry point.
load_binary() {
  local name=$1 root library
  shift
  root=$(mktemp -d -p "$scratch")
  chmod 755 "$root"
  install --strip -D -t "$root/usr/local/bin" "$@"
  for library in $(ldd "$@" | awk '/\(0x/ && $(NF - 1) ~ /^\// { print $(NF - 1) }' | sort -u); do
    install -D "$library" "$root$library"
  done
  load_image "$name" "$root" "{\"User\": \"65532:65532\", \"Entrypoint\": [\"/usr/local/bin/${1##*/}\"]}"
  rm -r "$root"
}

# restricted_namespace NAME: creates a namespace that enforces the Pod Security level `restricted`.
restricted_namespace() {
  kubectl create namespace "$1" >/dev/null
  kubectl label namespace "$1" pod-security.kubernetes.io/enforce=restricted >/dev/null
}

# Prints what helps to explain a failure: the Pods, the warnings, and the end of each container's log.
describe_node() {
  kubectl get pods --all-namespaces --output wide --request-timeout 10s || true
  kubectl events --all-namespaces --types Warning --request-timeout 10s | tail -n 15 || true
  find /var/log/pods -name '*.log' -exec tail --verbose -n 15 {} + | cut -c1-400 || true
} >&2
