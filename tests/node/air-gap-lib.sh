# shellcheck shell=bash
# Functions for the tests of an air-gapped site. The hub and the central registry run in a network namespace that has no link to the node.

# shellcheck source=tests/node/agent-lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/agent-lib.sh"

binaries=$(cd "$binaries" && pwd)
cd "$scratch" || exit
central=127.0.0.1:5000

ip netns add centre
ip -netns centre link set lo up
at_centre() { ip netns exec centre "$@"; }
windlass() { at_centre timeout 60 "$binaries/windlass" "$@"; }
hub_field() { at_centre kubectl --kubeconfig "$WINDLASS_KUBECONFIG" --namespace argocd get "$1" --output json | jq --raw-output "$2"; }

# registry_config NAME ADDRESS: writes the configuration of a registry.
registry_config() {
  echo "{version: 0.1, http: {addr: '$2'}, storage: {filesystem: {rootdirectory: '$scratch/$1'}}}" >"$1.yaml"
}

digest() { echo "sha256:$(openssl dgst -sha256 -r "$1" | cut -d' ' -f1)"; }
upload() { at_centre curl --silent --show-error --fail --max-time 60 "$@"; }

# push_blob FILE TYPE: pushes a blob to the central registry, and prints its descriptor.
push_blob() {
  local location
  location=$(upload --request POST --write-out '%header{location}' "http://$central/v2/shop/blobs/uploads/")
  upload --upload-file "$1" "$location&digest=$(digest "$1")"
  echo "{\"mediaType\": \"application/vnd.oci.image.$2\", \"digest\": \"$(digest "$1")\", \"size\": $(stat --format %s "$1")}"
}

# release TAG SCRIPT: pushes an image that adds the script to a shared base layer, and commits a Deployment of it.
release() {
  echo "$2" >start
  tar --create --file top.tar start
  cat >config.json <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)", "config": {"Env": ["PATH=/bin"], "Cmd": ["sh", "/start"]},
 "rootfs": {"type": "layers", "diff_ids": ["$(digest base.tar)", "$(digest top.tar)"]}}
END
  upload --request PUT --header 'Content-Type: application/vnd.oci.image.manifest.v1+json' --data-binary @- \
    "http://$central/v2/shop/manifests/$1" <<END
{"schemaVersion": 2, "config": $(push_blob config.json config.v1+json),
 "layers": [$(push_blob base.tar layer.v1.tar), $(push_blob top.tar layer.v1.tar)]}
END
  commit shop/shop.yaml <<END
kind: Deployment
apiVersion: apps/v1
metadata: {name: shop}
spec:
  progressDeadlineSeconds: 40
  minReadySeconds: 3
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: shop, image: '$central/shop:$1'}]
END
}

export_contains() {
  rm -rf out
  windlass airgap export --cluster east --images --plain-http "$central" --output out && grep -F "/shop:$1" out/images/index.json
}

deployed() { prints "$central/shop:$1" kubectl get deployment shop --output 'jsonpath={.spec.template.spec.containers[0].image}'; }
serves() { deployed "$1" && kubectl rollout status deployment/shop --timeout 1s && prints "$2" kubectl logs deployment/shop; }

start_centre() {
  registry_config central "$central"
  at_centre docker-registry serve central.yaml >/var/log/central-registry.log 2>&1 &
  configure_hub 127.0.0.1
  at_centre "$binaries/windlass-hub" serve --config hub.toml >/var/log/hub.log 2>&1 &
  eventually 60 'the hub responds' windlass cluster list
  eventually 60 'the central registry responds' upload "http://$central/v2/"
  ! curl --silent --max-time 5 "http://$central/v2/" || fail 'the node can reach the central registry'
  tar --create --file base.tar --directory /run/windlass-node/busybox .
}
