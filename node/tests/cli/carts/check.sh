#!/usr/bin/env bash
# Each item of the ledger is in its cart exactly once.
set -eu
cd "$CLINCH_FAULTS_DIR"
curl -fsS --noproxy '*' "$CLINCH_ENDPOINT/carts/c[0-$(cat last-cart)]" >items
while read -r item; do
	grep -qx "1 $item" items || { echo "the cart has '$(grep " $item\$" items)', but the ledger says '1 $item'" && exit 1; }
done <ledger
