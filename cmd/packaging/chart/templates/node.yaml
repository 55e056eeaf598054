{{- $dir := include "sheepdog.dir" . }}
{{- $nbd := ternary (list (print "unix:" .Values.driver.nbdDir "/nbd.sock")) .Values.driver.nbd .Values.cluster.enabled }}
{{- if not (or $nbd .Values.driver.sheepfs) }}
{{- fail "set driver.nbd or driver.sheepfs: the nodes have no way to attach volumes" }}
{{- end }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-node
  labels: {{ include "sheepdog.labels" (list . "node") }}
spec:
  selector: {matchLabels: {{ include "sheepdog.labels" (list . "node") }}}
  template:
    metadata:
      labels: {{ include "sheepdog.labels" (list . "node") }}
    spec:
      {{- include "sheepdog.pod" . | nindent 6 }}
      priorityClassName: system-node-critical
      hostNetwork: true # the kernel's NBD client listens only there
      automountServiceAccountToken: false
      containers:
        - name: driver
          {{- include "sheepdog.container" . | nindent 10 }}
          args:
            - node
            - --name={{ .Values.driver.name }}
            - --address=$(HOST_IP)
            - --socket={{ $dir }}/csi.sock
            - --state={{ $dir }}/devices
            {{- include "sheepdog.reach" . | nindent 12 }}
            {{- with $nbd }}
            - --nbd={{ join "," . }}
            {{- end }}
            {{- if .Values.driver.nvme.enabled }}
            - --nvme={{ if .Values.cluster.enabled }}$(HOST_IP),{{ end }}{{ regexReplaceAll ":[0-9]+" (include "sheepdog.addresses" .) "" }}
            {{- if .Values.driver.nvme.secrets }}
            - --nvme-secrets=/etc/sheepdog/nvme.secrets
            {{- end }}
            {{- end }}
            {{- if .Values.driver.sheepfs }}
            - --sheepfs={{ $dir }}/sheepfs
            {{- end }}
          securityContext: {privileged: true}
          resources: {{ toJson .Values.resources.driver }}
          volumeMounts:
            - {{ include "sheepdog.keyMount" . }}
            - {name: kubelet, mountPath: {{ .Values.driver.kubeletDir }}, mountPropagation: Bidirectional}
            - {name: dev, mountPath: /dev}
            - {name: nbd, mountPath: {{ .Values.driver.nbdDir }}}
        - name: registrar
          image: {{ quote .Values.sidecars.registrar }}
          args: [--csi-address=/csi/csi.sock, --kubelet-registration-path={{ $dir }}/csi.sock]
          securityContext: {{ include "sheepdog.unprivileged" . }}
          resources: {{ toJson .Values.resources.sidecar }}
          volumeMounts:
            - {name: plugin, mountPath: /csi}
            - {name: registration, mountPath: /registration}
      volumes:
        - {{ include "sheepdog.keyVolume" . }}
        - {name: kubelet, hostPath: {path: {{ .Values.driver.kubeletDir }}, type: Directory}}
        - {name: plugin, hostPath: {path: {{ $dir }}, type: DirectoryOrCreate}}
        - {name: registration, hostPath: {path: {{ .Values.driver.kubeletDir }}/plugins_registry, type: Directory}}
        - {name: dev, hostPath: {path: /dev, type: Directory}}
        - {name: nbd, hostPath: {path: {{ .Values.driver.nbdDir }}, type: DirectoryOrCreate}}
