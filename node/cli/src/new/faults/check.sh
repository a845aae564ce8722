#!/bin/sh
# The check for `clinch faults`: a counter has each answered call. It may have a call without an answer, but none twice.
set -u
grep -q '^answered' "$CLINCH_FAULTS_DIR/ledger" || { echo "the ledger has no answered call, so there is nothing to check"; exit 1; }
for key in 0 1 2 3 4 5 6 7 8 9; do
  sent=$(grep -cx "sent $key" "$CLINCH_FAULTS_DIR/ledger")
  answered=$(grep -cx "answered $key" "$CLINCH_FAULTS_DIR/ledger")
  count=$(curl -fsS --noproxy '*' -d '{"args": [0]}' \
    "$CLINCH_ENDPOINT/gateway/counter/action/increment?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=$key" | tr -cd '0-9-')
  echo "counter $key is $count: $answered of $sent calls were answered"
  [ "$answered" -le "$count" ] && [ "$count" -le "$sent" ] || exit 1
done
