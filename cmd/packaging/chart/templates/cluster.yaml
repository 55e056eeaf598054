{{- if .Values.cluster.enabled }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-sheep
  labels: {{ include "sheepdog.labels" (list . "sheep") }}
spec:
  selector: {matchLabels: {{ include "sheepdog.labels" (list . "sheep") }}}
  # The next sheep restarts only when this one has all its copies again.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1}}
  minReadySeconds: 10
  template:
    metadata:
      labels: {{ include "sheepdog.labels" (list . "sheep") }}
    spec:
      {{- include "sheepdog.pod" . | nindent 6 }}
      priorityClassName: system-node-critical
      hostNetwork: true
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 600 # a stop pushes the object cache
      containers:
        - name: sheep
          {{- include "sheepdog.container" . | nindent 10 }}
          command: [sheep]
          args:
            - --log=dst=stdout
            - --myaddr=$(HOST_IP)
            - --cluster=gossip:{{ include "sheepdog.addresses" . }}
            - --cluster-key=$(SHEEPDOG_CLUSTER_KEY)
            - --no-loopback-trust # pods in the machine's network share its loopback
            - --nbd=unix:{{ .Values.driver.nbdDir }}/nbd.sock
            {{- if .Values.driver.nvme.enabled }}
            - --nvme=$(HOST_IP)
            {{- end }}
            {{- range .Values.cluster.args }}
            - {{ quote . }}
            {{- end }}
            - /var/lib/sheepdog
          securityContext: {{ include "sheepdog.unprivileged" . }}
          resources: {{ toJson .Values.resources.sheep }}
          # There is no liveness probe: a restart mends nothing that the cluster does not handle.
          readinessProbe: {{ include "sheepdog.ready" . }}
          lifecycle:
            preStop:
              exec: {command: [sh, -c, 'timeout 20 dog node maintenance "$HOST_IP:7000" on "$0"', {{ quote .Values.cluster.maintenance }}]}
          volumeMounts:
            - {{ include "sheepdog.keyMount" . }}
            - {name: store, mountPath: /var/lib/sheepdog}
            - {name: nbd, mountPath: {{ .Values.driver.nbdDir }}}
      volumes:
        - {{ include "sheepdog.keyVolume" . }}
        - {name: store, hostPath: {path: {{ .Values.cluster.store }}, type: DirectoryOrCreate}}
        - {name: nbd, hostPath: {path: {{ .Values.driver.nbdDir }}, type: DirectoryOrCreate}}
---
# The job leaves a cluster alone that has a format, as after an earlier installation.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-format
  labels: {{ include "sheepdog.labels" (list . "format") }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  podReplacementPolicy: Failed # never two at a time
  template:
    spec:
      {{- include "sheepdog.pod" . | nindent 6 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: format
          {{- include "sheepdog.container" . | nindent 10 }}
          args:
            - format
            - --sheep={{ include "sheepdog.addresses" . }}
            - --cluster-key=$(SHEEPDOG_CLUSTER_KEY)
            - --nodes={{ len .Values.addresses }}
            - --redundancy={{ .Values.cluster.redundancy }}
          securityContext: {{ include "sheepdog.unprivileged" . }}
          resources: {{ toJson .Values.resources.driver }}
          volumeMounts:
            - {{ include "sheepdog.keyMount" . }}
      volumes:
        - {{ include "sheepdog.keyVolume" . }}
{{- end }}
