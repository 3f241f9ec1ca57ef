#!/bin/bash
# Runs a command, and kills it if it has not ended CORRAL_STOP_SECONDS after a signal to stop.
# Kubernetes cannot do that: the wait for a safe stop and the stop itself share one grace period.
# Not sh, which drops variables whose names have a dot or a hyphen.

if [[ ! ${CORRAL_STOP_SECONDS:-300} =~ ^[0-9]+$ ]]; then
  echo "entrypoint: CORRAL_STOP_SECONDS must be an integer, or 0 for no limit, not '$CORRAL_STOP_SECONDS'" >&2
  exit 1
fi
# A terminal sends Ctrl-C to timeout too, so the command would get it twice.
if [[ -t 0 ]]; then
  exec "$@"
fi
# With --foreground the signal goes only to the command, which stops its children in the right order.
exec -a entrypoint timeout --foreground --verbose --kill-after="${CORRAL_STOP_SECONDS:-300}" 0 "$@"
