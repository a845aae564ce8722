#!/usr/bin/env bash
# Shows that each fault of `clinch faults` catches a small wrong program, and that the right program passes them all.
#
#   run.sh CLINCH MISTAKES NODE_MODULES [PATTERN]
#
# MISTAKES is the program of main.rs, and NODE_MODULES has RivetKit. PATTERN selects runs by language and fault, as in 'rust kill$'.
set -euo pipefail
clinch=$(realpath "$1") program=$(realpath "$2") pattern=${4:-.} work=$(mktemp -d) passed=0 failed=0
cp "$(dirname "$0")"/{client.sh,mistakes.mjs} "$work"
ln -s "$(realpath "$3")" "$work/node_modules"
cd "$work"
export RIVETKIT_STORAGE_PATH=$work/rivetkit RIVET__TELEMETRY__ENABLED=false

# try FAULT MISTAKE CONDITION FLAG...: the condition is JavaScript, about the JSON of the report.
try() {
	local dir=$language-$1
	[[ "$language $1" =~ $pattern ]] || return 0
	MISTAKE=$2 "$clinch" faults --json --dir "$dir" --load 'exec bash client.sh load' --check 'bash client.sh check' "${@:4}" "${code[@]}" \
		>"$dir.json" 2>"$dir.log" || true
	if node -e "const report = require('./$dir.json'); process.exit(+!($3))"; then
		passed=$((passed + 1))
		echo "ok $language $1:$(tail -n 1 "$dir/time-line.txt" | cut -d';' -f2)"
	else
		failed=$((failed + 1))
		echo "FAIL $language $1, in $work/$dir"
		tail "$dir.log"
	fi
}

# catches MISTAKE MINUTES FAULT...
catches() {
	local fault
	for fault in "${@:3}"; do
		try "$fault" "$1" '/the actor has \d/.test(report.failure) && !report.notTested.length' --only "$fault" --minutes "$2"
	done
}

# catches_next MISTAKE PHASE: reads still succeed.
catches_next() {
	printf '#!/usr/bin/env bash\nMISTAKE=%s exec %s "$@"\n' "$1" "$start" >next
	chmod +x next
	try "$2-$1" none "/does not work after the $2: (calls keep failing|all)/.test(report.failure)" --only lost-answers --minutes 0.05 --next ./next
}

for language in rust typescript; do
	if [ $language = rust ]; then
		code=(--program "$program") start=$(printf %q "$program")
		# A split only delays TypeScript actors.
		catches memory 0.05 split
	else
		code=(-- node mistakes.mjs) start='node mistakes.mjs'
		catches memory 0.05 kill-runner pause-runner
		catches_next refuses deploy
	fi
	catches no-key 0.15 lost-answers
	catches memory 0.05 kill kill-all restart pause partition one-way lost-disk
	catches impatient 0.05 slow-disk
	# Only about one call in twenty is late enough.
	catches impatient 1 packet-loss
	catches ignores-errors 0.05 full-disk
	catches trusts-clock 0.2 wrong-clock
	catches_next throws deploy
	catches_next new-format roll-back
	try all none 'report.passed && !report.notReached.length' --minutes 4 --next "$start"
done
echo "$passed passed, $failed failed"
[ $failed = 0 ] && [ $passed != 0 ] && rm -r "$work"
