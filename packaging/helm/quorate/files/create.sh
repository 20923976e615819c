#!/bin/sh
# Creates the grid, unless a rollback has brought this Job back.
#
#   GRID, K       the arguments of gridCreate
#   OWN_TOKEN     the release's token in the revision that this Job belongs to
#   LAST_TOKEN    the token of the last upgrade, if there was one
set -eu

if [ "${LAST_TOKEN:-}" != "$OWN_TOKEN" ]; then
    echo "This Job belongs to an earlier revision, so it creates no grid. If there has never been one, run:"
    echo "quorate-admin gridCreate $GRID -k $K"
    exit 0
fi
until quorate-admin gridDisplay || quorate-admin gridCreate "$GRID" -k "$K"; do sleep 2; done
