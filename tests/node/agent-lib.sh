# shellcheck shell=bash
# Functions for the tests of the agent's Pods: a hub process, a Git repository, and an Application that the agent must keep healing.

# shellcheck source=tests/node/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

binaries=$1
image=registry.invalid/windlass-agent
namespace=windlass-system
export WINDLASS_KUBECONFIG=$scratch/hub/admin.kubeconfig
export GIT_{AUTHOR,COMMITTER}_NAME=test GIT_{AUTHOR,COMMITTER}_EMAIL=test@example.com

windlass() { timeout 60 "$binaries/windlass" "$@"; }
on_hub() { kubectl --kubeconfig "$WINDLASS_KUBECONFIG" --namespace argocd "$@"; }
in_namespace() { kubectl --namespace "$namespace" "$@"; }

# configure_hub IP: initializes a hub that listens on this address, and the Git repository.
configure_hub() {
  cat >"$scratch/hub.toml" <<END
data = "$scratch/hub"
listen_agents = "$1:7443"
advertise = ["$1:7443"]
listen_api = "$1:7443"
listen_peers = "127.0.0.1:0"
git = {poll_seconds = 1, jitter_seconds = 0}
END
  "$binaries/windlass-hub" init --config "$scratch/hub.toml" >/dev/null 2>&1
  git init --quiet --initial-branch main "$scratch/git"
}

start_hub() {
  [ -e "$scratch/hub.toml" ] || configure_hub "$NODE_IP"
  "$binaries/windlass-hub" serve --config "$scratch/hub.toml" >>/var/log/hub.log 2>&1 &
  hub=$!
  eventually 60 'the hub responds' windlass cluster list
}

stop_hub() { kill "$hub"; wait "$hub" || true; }

# commit PATH: commits standard input as that file.
commit() {
  install -D -m 644 /dev/stdin "$scratch/git/$1"
  git -C "$scratch/git" add --all
  git -C "$scratch/git" commit --quiet --message "$1"
}

# application NAME NAMESPACE [ANNOTATIONS]: deploys the directory NAME to the cluster east.
application() {
  on_hub apply -f - <<END
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: $1, annotations: {${3:-}}}
spec:
  project: default
  source: {repoURL: 'file://$scratch/git/.git', path: $1}
  destination: {name: east, namespace: $2}
  syncPolicy: {automated: {prune: true, selfHeal: true}}
END
}

deploy_shop() {
  commit shop/settings.yaml <<<'{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"color": "blue"}}'
  application shop default
  eventually 120 'the shop is deployed' is_blue
}

is_blue() { prints blue kubectl get configmap settings --output 'jsonpath={.data.color}'; }

heals() {
  kubectl patch configmap settings --type merge --patch '{"data": {"color": "red"}}' >/dev/null
  eventually 120 'the agent has corrected the drift' is_blue
}

# Prints the names of the agent's Pods, including those that are terminating.
pods() { in_namespace get pods --output 'jsonpath={.items[*].metadata.name}'; }

# Prints the name of the Pod that has the Lease.
active_pod() { in_namespace get leases --output 'jsonpath={.items[*].spec.holderIdentity}' | cut -d_ -f1; }

# runs TAG...: succeeds if the Pods are Ready and have exactly these image tags.
runs() {
  local each='{range .items[*]}{.spec.containers[0].image}={.status.containerStatuses[0].ready} {end}'
  prints "$(printf "$image:%s=true " "$@")" in_namespace get pods --output "jsonpath=$each"
}

if [ -z "${WITHOUT_AGENT_IMAGE:-}" ]; then
  load_binary "$image:1" "$binaries/windlass-agent"
  node_ctr images tag "$image:1" "$image:2" >/dev/null
fi
