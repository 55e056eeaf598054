{{- define "sheepdog.secret" -}}
{{- if not (or .Values.keySecret .Values.cluster.enabled) -}}
{{- fail "set keySecret to a Secret with the key of the cluster outside" -}}
{{- end -}}
{{- .Values.keySecret | default (print .Release.Name "-key") -}}
{{- end -}}

{{- define "sheepdog.addresses" -}}
{{- join "," .Values.addresses | required "set addresses to the IP addresses of machines that run a sheep" -}}
{{- end -}}

{{/* The directory of the driver on each machine. */}}
{{- define "sheepdog.dir" -}}
{{ .Values.driver.kubeletDir }}/plugins/{{ .Values.driver.name }}
{{- end -}}

{{/* The labels of a part. The argument is a list of the root and the part's name. */}}
{{- define "sheepdog.labels" -}}
{app.kubernetes.io/name: sheepdog, app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}, app.kubernetes.io/component: {{ last . }}}
{{- end -}}

{{/* The fields that all pods have. */}}
{{- define "sheepdog.pod" -}}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
{{- end -}}

{{/* The fields that all containers of our image have. */}}
{{- define "sheepdog.container" -}}
image: {{ .Values.image | required "set image to the image of 'make image'" | quote }}
env:
  - {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
  - {name: SHEEPDOG_CLUSTER_KEY, value: /etc/sheepdog/cluster.key}
{{- end -}}

{{/* The options by which sheep-csi reaches the cluster. */}}
{{- define "sheepdog.reach" -}}
- --sheep={{ if .Values.cluster.enabled }}$(HOST_IP),{{ end }}{{ include "sheepdog.addresses" . }}
- --cluster-key=$(SHEEPDOG_CLUSTER_KEY)
{{- end -}}

{{- define "sheepdog.keyVolume" -}}
{name: key, secret: {secretName: {{ include "sheepdog.secret" . | quote }}, defaultMode: 256}}
{{- end -}}

{{- define "sheepdog.keyMount" -}}
{name: key, mountPath: /etc/sheepdog, readOnly: true}
{{- end -}}

{{- define "sheepdog.unprivileged" -}}
{allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end -}}

{{/* Not empty if Kubernetes knows snapshots. Without their resources the snapshotter cannot start. */}}
{{- define "sheepdog.snapshots" -}}
{{- if .Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1" }}yes{{ end -}}
{{- end -}}

{{- define "sheepdog.groups" -}}
{{- if .Capabilities.APIVersions.Has "groupsnapshot.storage.k8s.io/v1" }}yes{{ end -}}
{{- end -}}

{{- define "sheepdog.metadata" -}}
{{- if and (include "sheepdog.snapshots" .) (.Capabilities.APIVersions.Has "cbt.storage.k8s.io/v1beta1") }}yes{{ end -}}
{{- end -}}

{{- define "sheepdog.guards" -}}
{{- if and .Values.cluster.enabled .Values.cluster.guards }}yes{{ end -}}
{{- end -}}

{{/* The probe that succeeds if the sheep of this machine has all its copies. */}}
{{- define "sheepdog.ready" -}}
{exec: {command: [sheep-csi, ready, --cluster-key=/etc/sheepdog/cluster.key]}, timeoutSeconds: 8}
{{- end -}}
