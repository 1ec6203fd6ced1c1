# shellcheck shell=bash
# Functions for the tests of the chart windlass-hub, which install the release `windlass` in the namespace `windlass`.

# shellcheck source=tests/node/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

binaries=$(cd "${1:?the directory of the Windlass binaries}" && pwd)
export PATH=$binaries:$PATH WINDLASS_KUBECONFIG=$scratch/windlass.kubeconfig
cd "$scratch" || exit
restricted_namespace windlass
kubectl config set-context --current --namespace windlass >/dev/null

# load_images NAME...: builds images in the same way as a release, and loads them.
load_images() {
  local name
  step 'build the images'
  "$checkout/deploy/release/images" --binaries "$binaries" --out images --registry registry.invalid --tag 1 --format docker --strip "$@"
  for name in "$@"; do node_ctr images import "images/$name.tar" >/dev/null; done
  rm -r images
}

# release ARGUMENT...: installs the chart, or changes the given values of the release. Saves the notes in the file `notes`.
release() {
  helm upgrade windlass "$checkout/deploy/charts/windlass-hub" --install --reuse-values --namespace windlass \
    --set-string image.repository=registry.invalid/windlass-hub,image.tag=1 \
    --set-string agent.image.repository=registry.invalid/windlass-agent,agent.image.tag=1 "$@" >notes
}

await_pods() { kubectl rollout status statefulset/windlass-hub --timeout 240s >/dev/null; }

# secret NAME KEY: prints one value of a Secret.
secret() { kubectl get secret "$1" --output json | jq --exit-status --join-output --arg key "$2" '.data[$key] | @base64d'; }

# address SERVICE: prints the Service's first address as the host of a URL.
address() { kubectl get service "$1" --output jsonpath='{.spec.clusterIP}' | sed 's/.*:.*/[&]/'; }

# Points `api` and the CLI at the Service for users. The node's own processes cannot resolve its name.
connect() {
  eventually 60 'the hubs have published their credentials' secret windlass-hub-admin token
  secret windlass-hub-admin ca.crt >root.pem
  echo "Authorization: Bearer $(secret windlass-hub-admin token)" >authorization
  secret windlass-hub-admin kubeconfig >"$WINDLASS_KUBECONFIG"
  reconnect
}

# Follows the Service to its current address, and keeps the credentials.
reconnect() {
  local cluster
  server=$(address windlass-hub):7443
  cluster=$(hub_kubectl config view --output jsonpath='{.clusters[0].name}')
  hub_kubectl config set-cluster "$cluster" --server "https://$server" --tls-server-name windlass-hub.windlass.svc >/dev/null
  eventually 60 'the Service responds' api /readyz
}

hub_kubectl() { kubectl --kubeconfig "$WINDLASS_KUBECONFIG" --request-timeout 20s "$@"; }

# api PATH [CURL ARGUMENT...]: sends one request through the Service, without retries.
api() {
  curl --silent --show-error --fail-with-body --max-time 20 --cacert root.pem --header @authorization \
    --connect-to "::$server" "https://windlass-hub.windlass.svc$1" "${@:2}"
}

# write NAME: creates a ConfigMap on the hubs.
write() {
  api /api/v1/namespaces/argocd/configmaps --json "{\"apiVersion\": \"v1\", \"kind\": \"ConfigMap\", \"metadata\": {\"name\": \"$1\"}}"
}

# Writes continuously in the background, and records the names in the files `written` and `refused`.
start_writes() {
  rm -f stop
  touch written refused
  (
    until [ -e stop ]; do
      name=write-${EPOCHREALTIME//[.,]/}
      if response=$(write "$name" 2>&1); then echo "$name" >>written; else echo "$name ${response//$'\n'/ }" >>refused; fi
      sleep 0.3
    done
  ) &
  writer=$!
}

# Stops the writes, and checks that the hubs have every write that they acknowledged.
check_writes() {
  touch stop
  wait "$writer"
  [ -s written ] || fail "no write succeeded: $(tail -n 3 refused)"
  write "last-$SECONDS" >/dev/null || fail 'the hubs accept no more writes'
  api /api/v1/namespaces/argocd/configmaps | jq --raw-output '.items[].metadata.name' | sort >stored
  prints '' comm -23 <(sort written) stored || fail 'acknowledged writes were lost'
  echo "$(wc -l <written) writes were acknowledged so far, and $(wc -l <refused) failed"
  cut -c1-300 refused | tail -n 5
}

members() { windlass hub members --output json; }

# has_members COUNT: succeeds if exactly the first COUNT Pods are members, and the hubs report no problem.
has_members() {
  local expected
  expected=$(seq --format 'windlass-hub-%g voter true' 0 $(($1 - 1)))
  prints "$expected" jq --raw-output 'sort_by(.name)[] | "\(.name) \(.kind) \(.up)"' <(members) && windlass hub status
}

await_members() {
  await_pods
  eventually 120 "the hub cluster has $1 members" has_members "$1"
}

# assert_not_logged TEXT...: fails if a container has logged one of the texts, or anything that looks like a token.
assert_not_logged() {
  printf '%s\n' "$@" >confidential
  compgen -G '/var/log/pods/*/hub/*.log' >/dev/null || fail 'the logs of the hubs were not found'
  ! grep --recursive --files-with-matches --fixed-strings --file confidential /var/log/pods || fail 'a credential was logged'
  ! grep --recursive --files-with-matches --extended-regexp '\bwl[a-z]_[A-Za-z0-9_-]{20}' /var/log/pods || fail 'a token was logged'
}
