#!/bin/sh
# Adds new items to carts through the routes of `axum_app`. With --repeat it repeats a request without an answer, which is a bug.
trap 'stop=1' TERM
stop='' n=0
until [ "$stop" ]; do
	n=$((n + 1))
	while :; do
		if curl -fs --noproxy '*' --max-time 5 -o /dev/null -X POST "$CLINCH_ENDPOINT/carts/c$((n / 50))/items/i$n"; then
			echo "i$n" >>"$CLINCH_FAULTS_DIR/ledger"
			break
		fi
		if [ "$1" != --repeat ] || [ "$stop" ]; then break; fi
	done
	sleep 0.05
done
echo $((n / 50)) >"$CLINCH_FAULTS_DIR/last-cart"
