{{- $sidecars := dict
  "provisioner" (list "--timeout=60s" "--extra-create-metadata" "--kube-api-qps=100" "--kube-api-burst=200")
  "attacher" (list "--timeout=60s" "--retry-interval-max=30s" "--kube-api-qps=100" "--kube-api-burst=200")
  "resizer" (list "--timeout=1h" "--handle-volume-inuse-error=false") }}
{{- if include "sheepdog.snapshots" . }}
{{- $_ := set $sidecars "snapshotter" (list "--timeout=60s") }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-controller
  labels: {{ include "sheepdog.labels" (list . "controller") }}
spec:
  replicas: {{ .Values.driver.controllers }}
  selector: {matchLabels: {{ include "sheepdog.labels" (list . "controller") }}}
  template:
    metadata:
      labels: {{ include "sheepdog.labels" (list . "controller") }}
    spec:
      {{- include "sheepdog.pod" . | nindent 6 }}
      priorityClassName: system-cluster-critical
      serviceAccountName: {{ .Release.Name }}-controller
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {{ include "sheepdog.labels" (list . "controller") }}}
      securityContext: {runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532}
      containers:
        - name: driver
          {{- include "sheepdog.container" . | nindent 10 }}
          args:
            - controller
            - --name={{ .Values.driver.name }}
            {{- include "sheepdog.reach" . | nindent 12 }}
          securityContext: {{ include "sheepdog.unprivileged" . }}
          resources: {{ toJson .Values.resources.driver }}
          volumeMounts:
            - {{ include "sheepdog.keyMount" . }}
            - {name: socket, mountPath: /csi}
        {{- range $name, $args := $sidecars }}
        - name: {{ $name }}
          image: {{ get $.Values.sidecars $name | quote }}
          args: {{ concat (list "--csi-address=/csi/csi.sock" "--leader-election") $args | toJson }}
          securityContext: {{ include "sheepdog.unprivileged" $ }}
          resources: {{ toJson $.Values.resources.sidecar }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
        {{- if include "sheepdog.metadata" . }}
        - name: metadata
          image: {{ quote .Values.sidecars.metadata }}
          args: [--csi-address=/csi/csi.sock, --port=50051, --tls-cert=/tls/tls.crt, --tls-key=/tls/tls.key]
          securityContext: {{ include "sheepdog.unprivileged" . }}
          resources: {{ toJson .Values.resources.sidecar }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: tls, mountPath: /tls, readOnly: true}
        {{- end }}
        {{- if include "sheepdog.guards" . }}
        - name: scaler
          {{- include "sheepdog.container" . | nindent 10 }}
          args:
            - scale
            - --daemonset={{ .Release.Name }}-sheep
            - --deployment={{ .Release.Name }}-guard
            {{- include "sheepdog.reach" . | nindent 12 }}
          securityContext: {{ include "sheepdog.unprivileged" . }}
          resources: {{ toJson .Values.resources.driver }}
          volumeMounts:
            - {{ include "sheepdog.keyMount" . }}
        {{- end }}
      volumes:
        - {{ include "sheepdog.keyVolume" . }}
        - {name: socket, emptyDir: {}}
        {{- if include "sheepdog.metadata" . }}
        - {name: tls, secret: {secretName: {{ .Release.Name }}-metadata, defaultMode: 256}}
        {{- end }}
