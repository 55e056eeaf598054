{{- if include "sheepdog.guards" . }}
{{- $labels := include "sheepdog.labels" (list . "guard") }}
{{- range .Values.tolerations }}
{{- if and (has .key (list nil "" "node.kubernetes.io/unschedulable")) (has .effect (list nil "" "NoSchedule")) }}
{{- fail "a guard would return to a drained machine: give each of the tolerations a key, or set cluster.guards to false" }}
{{- end }}
{{- end }}
# kubectl drain passes over the sheep, but evicts its guard, which then announces the maintenance.
# The container "scaler" of the controller sets the number of replicas.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-guard
  labels: {{ $labels }}
spec:
  selector: {matchLabels: {{ $labels }}}
  strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}} # no machine has room for a second one
  template:
    metadata:
      labels: {{ $labels }}
    spec:
      {{- include "sheepdog.pod" . | nindent 6 }}
      priorityClassName: system-node-critical
      hostNetwork: true
      automountServiceAccountToken: false
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {{ include "sheepdog.labels" (list . "sheep") }}}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {{ $labels }}}
      securityContext: {runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532}
      containers:
        - name: guard
          {{- include "sheepdog.container" . | nindent 10 }}
          args:
            - guard
            - --maintenance={{ .Values.cluster.maintenance }}
            {{- include "sheepdog.reach" . | nindent 12 }}
          securityContext: {{ include "sheepdog.unprivileged" . }}
          resources: {{ toJson .Values.resources.driver }}
          readinessProbe: {{ include "sheepdog.ready" . }}
          volumeMounts:
            - {{ include "sheepdog.keyMount" . }}
      volumes:
        - {{ include "sheepdog.keyVolume" . }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}-guard
  labels: {{ $labels }}
spec:
  selector: {matchLabels: {{ $labels }}}
  maxUnavailable: 1
{{- end }}
