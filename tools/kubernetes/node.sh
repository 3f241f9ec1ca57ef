#!/bin/bash
# One Kubernetes node with its control plane, as process 1 of new namespaces. Its end ends everything in them.
# It writes only logs and credentials into the current directory; images, volumes and etcd's data are in memory.
# The network namespace "outside" reaches the node's address, but no pod, Service or DNS.
set -euo pipefail
if (($$ != 1)); then
  echo "node.sh changes mounts and networks; run it through \`make kubernetes\`" >&2
  exit 1
fi

readonly peers=$1 address=$2
readonly pods=198.18.0.0/24 gateway=198.18.0.1 services=198.19.0.0/24
export KUBECONFIG=$PWD/kubeconfig HOME=$PWD GOGC=400

replace_file() { # path, content
  local file
  file=$(mktemp -p /run)
  printf '%b\n' "$2" >"$file"
  mount --bind "$file" "$1"
}

isolate_files() {
  local directory setting
  mount --make-rprivate /
  # It may be a link into /run, which would then lead nowhere.
  directory=$(dirname "$(realpath /etc/resolv.conf)")
  mount -t tmpfs -o mode=755 run /run
  mkdir -p "$directory" /run/upper /run/work log
  # The kubelet looks these two up by their devices.
  mount --mkdir -t tmpfs images /run/images
  mount --mkdir -t tmpfs kubelet /run/kubelet
  [[ -e /etc/resolv.conf ]] || touch /etc/resolv.conf
  replace_file /etc/resolv.conf "nameserver $gateway"
  replace_file /etc/hosts "127.0.0.1 localhost\n$address node"
  mount --bind log /var/log
  # The kubelet and the network plugins have fixed paths there.
  mount -t overlay -o lowerdir=/var/lib,upperdir=/run/upper,workdir=/run/work state /var/lib
  # The machine's cgroups and kernel settings must not change. So no limit of a pod is enforced.
  for directory in $(findmnt --list --noheadings --types cgroup,cgroup2 --output target); do
    mount -o remount,bind,ro "$directory"
  done
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    replace_file "/proc/sys/${setting%=*}" "${setting#*=}"
  done
  mount --make-rshared /
}

make_network() {
  hostname node
  ip link set lo up
  # Without an address of its own, a bridge changes it when a pod goes.
  ip link add cni0 address 02:00:00:00:00:01 up type bridge
  ip address add $gateway/24 dev cni0
  ip route add $services dev cni0
  ip netns add outside
  ip link add public up type veth peer name eth0 netns outside
  ip address add "$address/24" dev public
  ip -n outside address add "${address%.*}.2/24" dev eth0
  ip -n outside link set eth0 up
  ip -n outside link set lo up
  echo 1 | tee /proc/sys/net/ipv4/ip_forward >/proc/sys/net/bridge/bridge-nf-call-iptables
}

make_credentials() {
  local new=(openssl req -x509 -newkey rsa:2048 -nodes -days 30) token
  "${new[@]}" -keyout ca.key -out ca.crt -subj /CN=ca
  "${new[@]}" -keyout tls.key -out tls.crt -subj /CN=kubernetes -CA ca.crt -CAkey ca.key \
    -addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:$address,IP:198.19.0.1"
  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" >tokens
  (umask 077 && cat >kubeconfig) <<END
clusters: [{name: test, cluster: {server: "https://$address:6443", certificate-authority: ca.crt}}]
users: [{name: test, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
END
}

configure() {
  mkdir /run/cni-config
  cat >/run/cni-config/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{
  "type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "$pods", "routes": [{"dst": "0.0.0.0/0"}]}
}]}
END
  printf '#!/bin/sh\nexec runc --rootless=true "$@"\n' >/run/runc-without-cgroups
  chmod +x /run/runc-without-cgroups
  cat >/run/containerd.toml <<END
version = 2
root = "/run/images"
[plugins."io.containerd.internal.v1.opt"]
path = "/run/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
disable_cgroup = true
disable_apparmor = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
stats_collect_period = 3600
cni = {bin_dir = "$peers/containerd/usr/lib/cni", conf_dir = "/run/cni-config"}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {BinaryName = "/run/runc-without-cgroups"}
END
  cat >/run/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
runtimeRequestTimeout: 10m
volumePluginDir: /run/volume-plugins
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
oomScoreAdj: 0
protectKernelDefaults: true
clusterDNS: [$gateway]
clusterDomain: cluster.local
resolvConf: ""
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
evictionHard: {nodefs.available: 1%}
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
END
  cat >/run/Corefile <<END
.:53 {
  bind $gateway
  errors
  kubernetes cluster.local in-addr.arpa {
    kubeconfig $KUBECONFIG
    ttl 5
  }
}
END
}

# A program may give up if a stalled machine delays a step of its start.
supervise() {
  while true; do
    "$@" >>"log/$1.log" 2>&1 || true
    sleep 3
  done &
}

isolate_files
make_network
make_credentials
configure
supervise containerd --config /run/containerd.toml
supervise etcd --data-dir /run/etcd --unsafe-no-fsync --election-timeout 13000 --heartbeat-interval 1000
supervise kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address="$address" --advertise-address="$address" \
  --tls-cert-file=tls.crt --tls-private-key-file=tls.key --token-auth-file=tokens --authorization-mode=RBAC \
  --service-account-key-file=tls.crt --service-account-signing-key-file=tls.key --service-account-issuer=test \
  --service-cluster-ip-range=$services --enable-priority-and-fairness=false --kubelet-preferred-address-types=InternalIP
until kubectl get --raw /readyz &>/dev/null; do sleep 3; done
supervise kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --root-ca-file=ca.crt \
  --service-account-private-key-file=tls.key --node-monitor-grace-period=1h --flex-volume-plugin-dir=/run/volume-plugins
supervise kube-scheduler --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
supervise kubelet --config=/run/kubelet.yaml --kubeconfig=kubeconfig --root-dir=/run/kubelet --node-ip="$address" \
  --housekeeping-interval=60s
supervise kube-proxy --kubeconfig=kubeconfig --proxy-mode=iptables --cluster-cidr=$pods --oom-score-adj=0 \
  --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0
supervise coredns -conf /run/Corefile
# The kubelet deletes the logs of a pod with the pod.
mkdir -p log/pods log/kept
while true; do
  cp --archive --link --update log/pods/. log/kept 2>/dev/null || true
  sleep 2
done
