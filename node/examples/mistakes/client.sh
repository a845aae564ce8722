#!/usr/bin/env bash
# client.sh load|check: one client of one actor, with the mistake that MISTAKE names. The actor must have exactly the orders of the ledger.
set -u
cd "$CLINCH_FAULTS_DIR" || exit

call() {
	curl -sS --noproxy '*' --max-time 2 -d "{\"args\": [$2]}" "${@:3}" \
		"$CLINCH_ENDPOINT/gateway/orders/action/$1?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=a"
}

if [ "$1" = check ]; then
	count=$(call count '' --fail --retry 5 | tr -cd 0-9)
	echo "the actor has $count orders, and the ledger $(wc -l <ledger)"
	exec test "$count" = "$(wc -l <ledger)"
fi

case $MISTAKE in
ignores-errors) options=() ;;
impatient) options=(--fail --max-time 0.07) ;;
*) options=(--fail) ;;
esac
trap 'touch stop' TERM
id=0
until [ -e stop ]; do
	until call count '' --fail && call add "$id" "${options[@]}"; do
		# curl cannot connect only if `clinch faults` has ended.
		[ $? != 7 ] || exit 1
		case $MISTAKE in no-key | impatient) id=$((id + 1)) ;; esac
		sleep 0.1
	done >/dev/null
	echo $((id++)) >>ledger
	sleep 0.1
done
