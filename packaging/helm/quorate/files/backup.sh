#!/bin/sh
# Makes the grid take backups by itself. Retries until the grid exists and accepts that. The grid keeps the requests, and
# repeating them changes nothing.
#
#   LOCATION, KEEP      where the backups go, and how many full ones stay
#   EVERY, START        the schedule; none if EVERY is empty
#   CONTINUOUS_HOURS    the retention of the continuous backup; none if 0
#   KEY_FILE            the key's path in the grid's pods, or empty
set -eu

request() {
    until quorate-admin gridBackup -to "$LOCATION" -keep "$KEEP" ${KEY_FILE:+-keyFile "$KEY_FILE"} "$@"; do
        sleep 10
    done
}

if [ "$CONTINUOUS_HOURS" != 0 ]; then
    request -continuous -keepHours "$CONTINUOUS_HOURS" -nowait
fi
if [ -n "$EVERY" ]; then
    request -every "$EVERY" -start "$START"
fi
