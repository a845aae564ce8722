#!/usr/bin/env bash
# The check for `clinch faults`: each account has exactly the balance that follows from the ledger.
set -eu
status=0
for account in {0..7}; do
	expected=$(awk -v account="$account" '$1 == account { sum -= $3 } $2 == account { sum += $3 } END { print sum + 0 }' "$CLINCH_FAULTS_DIR/ledger")
	answer=$(curl -fsS --noproxy '*' -d '{"args": []}' \
		"$CLINCH_ENDPOINT/gateway/account/action/balance?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=$account")
	balance=${answer//[^0-9-]/}
	[ "$balance" = "$expected" ] || { echo "account $account has $balance, but the ledger says $expected" && status=1; }
done
echo "$(wc -l <"$CLINCH_FAULTS_DIR/ledger") payments were answered"
exit $status
