# The firewall of kube-router on every machine. Its router and its proxy are off.
apiVersion: v1
kind: Namespace
metadata:
  name: quorate-network-policy
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: kube-router, namespace: quorate-network-policy}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: quorate-network-policy}
rules:
  - apiGroups: [""]
    resources: [endpoints, namespaces, nodes, pods, services]
    verbs: [get, list, watch]
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [get, list, watch]}
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [kube-router]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: quorate-network-policy}
roleRef: {kind: ClusterRole, name: quorate-network-policy}
subjects:
  - {kind: ServiceAccount, name: kube-router, namespace: quorate-network-policy}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: kube-router, namespace: quorate-network-policy}
spec:
  selector: {matchLabels: {app: kube-router}}
  template:
    metadata: {labels: {app: kube-router}}
    spec:
      serviceAccountName: kube-router
      priorityClassName: system-node-critical
      hostNetwork: true
      tolerations: [{operator: Exists}]
      containers:
        - name: kube-router
          image: docker.io/cloudnativelabs/kube-router:v2.1.0
          command: [sh, -c]
          # The rules stay in force while a pod is replaced. They go only with the DaemonSet,
          # because they would hit the next pods that get the same addresses.
          args:
            - |
              trap 'kill $!' TERM
              kube-router --run-router=false --run-service-proxy=false --enable-cni=false \
                --service-cluster-ip-range=@SERVICES@ --iptables-sync-period=10s &
              wait; wait
              cd /var/run/secrets/kubernetes.io/serviceaccount
              own=apis/apps/v1/namespaces/quorate-network-policy/daemonsets/kube-router
              code=`echo "Authorization: Bearer $$(cat token)" | curl -s -m 5 --retry 2 -H @- \
                --cacert ca.crt -o /dev/null -w '%{http_code}' \
                "https://$KUBERNETES_SERVICE_HOST/$own"`
              case $code in 401 | 403 | 404) ;; *) exit 1 ;; esac
              iptables-save -t filter | grep -vE 'KUBE-(ROUTER|NWPLCY|POD-FW)' | iptables-restore
              ipset list -n | grep -E '^KUBE-(SRC|DST)-' | xargs -rn1 ipset destroy
          env: [{name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          volumeMounts: [{name: lock, mountPath: /run/xtables.lock}]
          readinessProbe:
            httpGet: {path: /healthz, port: 20244}
            periodSeconds: 3
            timeoutSeconds: 10
          resources: {requests: {cpu: 20m, memory: 32Mi}}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL], add: [NET_ADMIN, NET_RAW]}
      volumes: [{name: lock, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}]
