#!/bin/sh
# Written by `clinch runner`. Starts the next `node` of the PATH with the preload, also if a script has replaced NODE_OPTIONS.
case ${NODE_OPTIONS-} in
*"${CLINCH_PRELOAD_OPTION-}"*) ;;
*) export NODE_OPTIONS="$CLINCH_PRELOAD_OPTION ${NODE_OPTIONS-}" ;;
esac
rest=${PATH##*"${0%/*}":}
# That `node` may be a version manager, which searches the PATH again. It must not come back here without end.
if [ "${CLINCH_PRELOAD_PID-}" = $$ ]; then PATH=$rest; fi
export CLINCH_PRELOAD_PID=$$
exec "$(PATH=$rest && command -v node)" "$@"
