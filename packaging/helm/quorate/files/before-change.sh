#!/bin/sh
# Runs before Helm changes the StatefulSets. It moves the data away from the pods that the change removes, and fails if
# the change could take a majority down. It asks the grid, because a rollback's hook was rendered long before.
#
#   SETS       the names of the StatefulSets, separated by spaces
#   PODS       the number of pods in each after the change
#   RESTARTS   true if Kubernetes may then restart the pods, from the last to the first
set -eu

status=0
listing=$(quorate-admin gridBalance) || status=$?
# An only pod that does not answer has no majority to lose.
if [ $status -eq 3 ] && [ "$SETS" = "${SETS% *}" ] && [ "$PODS" -eq 1 ]; then exit 0; fi
if [ $status -ne 0 ]; then
    echo "The grid cannot tell whether this change is safe. Repair it, or use helm upgrade and keep replicas." >&2
    exit 1
fi

# Prints the grid's pods whose ordinal and status satisfy an awk condition.
pods_where() {
    echo "$listing" | awk -v sets="$SETS" -v pods="$PODS" '
        BEGIN { gsub(/ /, "|", sets) }
        $1 ~ "^(" sets ")-[0-9]+[.]instance1$" {
            pod = $1; sub(/[.]instance1$/, "", pod)
            ordinal = pod; sub(/.*-/, "", ordinal); ordinal += 0
            status = $2
            if ('"$1"') print pod
        }'
}

down=$(pods_where 'status == "down" && ordinal < pods - 1')
if [ "$RESTARTS" = true ] && [ -n "$down" ]; then
    echo "Restarting the other pods could take a majority down, because these are down already: $down" >&2
    echo "Repair them first, or use helm upgrade with the earlier values and updateStrategy=OnDelete." >&2
    exit 1
fi

for pod in $(pods_where 'ordinal >= pods && (status == "up" || status == "down")'); do
    quorate-admin instanceDelete "$pod"
done
if [ -n "$(pods_where 'ordinal >= pods && status != "expected"')" ]; then
    quorate-admin modelApply -wait=604800
fi
