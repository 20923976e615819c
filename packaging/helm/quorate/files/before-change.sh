#!/bin/sh
# Runs before Helm changes the StatefulSets. It moves the data away from the pods that the change removes, and fails if
# the change could take a majority down. It asks the grid, because a rollback's hook was rendered long before.
#
#   SETS       the names of the StatefulSets, separated by spaces
#   PODS       the number of pods in each after the change
#   DOMAIN     the DNS domain of the pods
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

# Prints the full names (POD.INSTANCE) of the pods' instances whose ordinal and status satisfy an awk condition.
instances_where() {
    echo "$listing" | awk -v sets="$SETS" -v pods="$PODS" '
        BEGIN { gsub(/ /, "|", sets) }
        $1 ~ "^(" sets ")-[0-9]+[.]" {
            ordinal = $1; sub(/[.].*/, "", ordinal); sub(/.*-/, "", ordinal); ordinal += 0
            status = $2
            if ('"$1"') print $1
        }'
}

is_ready() {
    if command -v wget >/dev/null; then
        timeout 10 wget -q -O /dev/null "http://$1.$DOMAIN:7520/ready"
    else
        # The image of packaging/Dockerfile has Bash, but no HTTP client.
        # shellcheck disable=SC2016
        timeout 10 bash -c 'exec 3<>"/dev/tcp/$0/7520" && printf "GET /ready HTTP/1.0\r\n\r\n" >&3 &&
            read -r _ code _ <&3 && [ "$code" = 200 ]' "$1.$DOMAIN"
    fi
}

refuse_restarts() {
    echo "Restarting the other pods could take a majority down, because these are $1" >&2
    echo "Wait for them or repair them, or use helm upgrade with the earlier values and updateStrategy=OnDelete." >&2
    exit 1
}

if [ -z "$(instances_where 1)" ]; then
    echo "gridBalance lists no pod of $SETS, so their data cannot be moved. Each pod's host must be its name." >&2
    exit 1
fi

if [ "$RESTARTS" = true ]; then
    down=$(instances_where 'status == "down" && ordinal < pods - 1')
    [ -z "$down" ] || refuse_restarts "down already: $down"
    # An instance is also "up" while it catches up or is rebuilt.
    unready=
    for instance in $(instances_where 'ordinal < pods - 1'); do
        is_ready "${instance%%.*}" || unready="$unready ${instance%%.*}"
    done
    [ -z "$unready" ] || refuse_restarts "not ready:$unready"
fi

for instance in $(instances_where 'ordinal >= pods && (status == "up" || status == "down")'); do
    quorate-admin instanceDelete "$instance"
done
if [ -n "$(instances_where 'ordinal >= pods && status != "expected"')" ]; then
    quorate-admin modelApply -wait=604800
fi
