#!/bin/sh
# The load for `clinch faults`: increments ten counters until it is stopped. The ledger gets each call, and each answer.
set -u
while true; do
  for key in 0 1 2 3 4 5 6 7 8 9; do
    echo "sent $key"
    curl -fsS --noproxy '*' --max-time 2 -o /dev/null -d '{"args": [1]}' \
      "$CLINCH_ENDPOINT/gateway/counter/action/increment?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=$key" &&
      echo "answered $key"
  done
done >>"$CLINCH_FAULTS_DIR/ledger"
