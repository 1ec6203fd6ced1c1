#!/usr/bin/env bash
# Watches an Application, and rolls it back if it is unhealthy.
# Exit codes: 0 healthy, 1 rolled back, 2 no earlier deployment, 3 timeout, 4 not synced, 5 a command has failed.
set -Eeuo pipefail
trap 'exit 5' ERR
name=$1

for poll in $(seq 30); do
  application=$(argocd app get "$name" -o json)
  sync=$(jq -r .status.sync.status <<<"$application")
  health=$(jq -r .status.health.status <<<"$application")
  echo "[$poll/30] $sync, $health"
  case $sync/$health in
    Synced/Healthy) exit 0 ;;
    Synced/Degraded | Synced/Missing)
      previous=$(jq -r '[.status.history[]? | select(.deployedAt)][-2].id // empty' <<<"$application")
      [ -n "$previous" ] || exit 2
      argocd app set "$name" --sync-policy none
      argocd app rollback "$name" "$previous" --prune --timeout 60
      exit 1
      ;;
    Synced/* | OutOfSync/*) sleep 1 ;;
    *) exit 4 ;;
  esac
done
exit 3
