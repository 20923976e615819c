{{- /* Compares the release with what runs, and refuses changes that lose the grid or a majority. Renders nothing. */}}
{{- $name := .Release.Name }}
{{- $sets := splitList " " (include "quorate.sets" .) }}
{{- $pods := int (div .Values.replicas (len $sets)) }}
{{- $peers := printf "--management-peers=%s" (include "quorate.managers" .) }}
{{- $fixed := "zones, managers and clusterDomain cannot be changed, because the grid's data and addresses depend on them" }}

{{- range $present := lookup "apps/v1" "StatefulSet" .Release.Namespace "" | dig "items" list }}
{{- if eq (dig "spec" "serviceName" "" $present) (printf "%s-peers" $name) }}
{{- $set := $present.metadata.name }}
{{- $spec := $present.spec.template.spec }}
{{- $index := -1 }}
{{- range $number, $wanted := $sets }}{{ if eq $wanted $set }}{{ $index = $number }}{{ end }}{{ end }}
{{- $hasPeers := false }}
{{- range $spec.containers }}{{ if has $peers (.args | default list) }}{{ $hasPeers = true }}{{ end }}{{ end }}
{{- $zone := dig "nodeSelector" "topology.kubernetes.io/zone" "" $spec }}
{{- if or (lt $index 0) (not $hasPeers) (and $.Values.zones (ne $zone (toString (index $.Values.zones $index)))) }}
{{- fail (printf "%s. Use the values of the running StatefulSet %s, or restore a backup into a new release" $fixed $set) }}
{{- end }}

{{- $size := dig "metadata" "annotations" "storage/size" "" $present }}
{{- if and $size (kindIs "string" $.Values.storage.size) (ne $size (toString $.Values.storage.size)) }}
{{- fail (printf "storage.size cannot be changed. Keep the value of the StatefulSet %s, which is %s, and enlarge the volume claims instead: see \"Grow the volumes\" in the manual" $set $size) }}
{{- end }}

{{- $checksum := dig "metadata" "annotations" "checksum/pod" "" $present }}
{{- if and (not $checksum) (gt $pods (int $present.spec.replicas)) }}
{{- fail "upgrade to this chart first, and raise replicas in a second upgrade: a rollback to the earlier chart would remove the new pods with their data" }}
{{- end }}

{{- /* Kubernetes restarts the last pod first, and waits only for the pods that it has restarted. */}}
{{- $isChanged := ne $checksum (include "quorate.pod" (list $ $index) | sha256sum) }}
{{- $isResumed := and (eq $present.spec.updateStrategy.type "OnDelete") (lt (dig "status" "updatedReplicas" 0 $present | int) (int $present.spec.replicas)) }}
{{- if and (eq (include "quorate.updateStrategy" $) "RollingUpdate") (or $isChanged $isResumed) }}
{{- $staying := int (min $pods $present.spec.replicas) }}
{{- $unready := list }}
{{- $isServing := false }}
{{- range $ordinal := until $staying }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $set $ordinal) }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}{{ $isReady = true }}{{ end }}
{{- end }}
{{- if $isReady }}
{{- $isServing = true }}
{{- else if lt (add1 $ordinal) $staying }}
{{- $unready = append $unready (printf "%s-%d" $set $ordinal) }}
{{- end }}
{{- end }}
{{- if and $unready $isServing }}
{{- fail (printf "this upgrade restarts pods, which could take a majority down, because these are not ready: %s. Repair them first, or set updateStrategy=OnDelete and restart the pods yourself, the unready ones first" (join ", " $unready)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Volume claims outlive their release. An installation with other zones would leave them unused. */}}
{{- if .Release.IsInstall }}
{{- $unused := list }}
{{- $isReused := false }}
{{- range lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" | dig "items" list }}
{{- if regexMatch (printf "^data-(%s)-[0-9]+$" (join "|" $sets)) .metadata.name }}
{{- $isReused = true }}
{{- else if and (eq (dig "metadata" "labels" "app" "" .) $name) (regexMatch (printf "^data-%s(-g[0-9]+)?-[0-9]+$" $name) .metadata.name) }}
{{- $unused = append $unused .metadata.name }}
{{- end }}
{{- end }}
{{- if and $unused (not $isReused) }}
{{- fail (printf "%s. Use the zones of the earlier installation, or delete its volume claims: %s" $fixed (join ", " $unused)) }}
{{- end }}
{{- end }}
