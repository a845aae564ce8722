#!/usr/bin/env bash
# The load for `clinch faults`: four customers repeat each payment until it is answered, and then write it into a ledger.
# With --without-key, each repeat has a new id. The bank then takes it for another payment.
set -u
flag=${1:-}

customer() {
	local attempt=0 from to amount id
	until [ -e "$CLINCH_FAULTS_DIR/stop" ]; do
		from=$((RANDOM % 8)) to=$((RANDOM % 8)) amount=$((RANDOM % 100 + 1)) id="$1-$((++attempt))"
		until curl -fsS --noproxy '*' --max-time 5 -o /dev/null -d "{\"args\": [\"$id\", \"$to\", $amount]}" \
			"$CLINCH_ENDPOINT/gateway/account/action/pay?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=$from"; do
			# curl cannot connect only if `clinch faults` has ended.
			[ $? != 7 ] || exit 1
			[ "$flag" != --without-key ] || id="$1-$((++attempt))"
			sleep 0.1
		done
		echo "$from $to $amount" >>"$CLINCH_FAULTS_DIR/ledger"
		sleep 0.1
	done
}

# After SIGTERM each customer finishes the payment under way, so that the ledger is complete.
trap 'touch "$CLINCH_FAULTS_DIR/stop"; wait' TERM
for name in a b c d; do (trap '' TERM && customer $name) & done
wait
