# Turns a Debian system into a worker of Kubernetes. /root has kubelet, its kubeconfig and the image of keymesh-csi.
# The variable `relays` has pairs such as 8200=10.0.2.100:7443, which offer a service of the host on the same port of loopback.
cd /root
for relay in $relays; do
    unit=/etc/systemd/system/relay-${relay%=*}
    printf '[Socket]\nListenStream=127.0.0.1:%s\n[Install]\nWantedBy=sockets.target\n' "${relay%=*}" >"$unit.socket"
    printf '[Service]\nExecStart=/usr/lib/systemd/systemd-socket-proxyd %s\n' "${relay#*=}" >"$unit.service"
    systemctl enable "$unit.socket"
done
printf '[Match]\nName=e*\n[Network]\nAddress=10.0.2.15/24\nGateway=10.0.2.2\n' >/etc/systemd/network/host.network
printf '%s\n' MODULES=list RESUME=none >>/etc/initramfs-tools/conf.d/guest
printf '%s\n' virtio_pci virtio_blk ext4 >>/etc/initramfs-tools/modules
: >/etc/resolv.conf
echo 127.0.0.1 localhost >/etc/hosts

cat >kubelet.yaml <<'END'
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
enableServer: false
makeIPTablesUtilChains: false
localStorageCapacityIsolation: false
imageGCHighThresholdPercent: 100
evictionHard: { memory.available: 1Mi }
nodeLeaseDurationSeconds: 1200
runtimeRequestTimeout: 10m
END
cat >/etc/systemd/system/kubelet.service <<'END'
[Unit]
After=containerd.service
[Service]
ExecStart=/root/kubelet --config /root/kubelet.yaml --kubeconfig /root/kubeconfig --node-ip 10.0.2.15 --housekeeping-interval 10m \
    --node-labels topology.kubernetes.io/region=eu,topology.kubernetes.io/zone=a
Restart=always
RestartSec=3
[Install]
WantedBy=multi-user.target
END
printf 'version = 2\n[plugins."io.containerd.grpc.v1.cri"]\nsandbox_image = "localhost/pause:1"\n' >/etc/containerd/config.toml
systemctl enable systemd-networkd.service containerd.service kubelet.service
systemctl mask getty.target serial-getty@.service timers.target ldconfig.service systemd-networkd-wait-online.service systemd-firstboot.service

# The image that holds a pod's namespaces is the same one, with another command.
mkdir pause
tar -C pause -xf ./*.oci.tar blobs manifest.json
config=$(sed 's/.*"Config":"\([^"]*\)".*/\1/' pause/manifest.json)
sed 's|"/usr/bin/keymesh-csi"|"sleep","infinity"|' "pause/$config" >pause/config.json
sed -i "s|$config|config.json|; s|keymesh-csi:[^\"]*|pause:1|" pause/manifest.json
# An emulated machine would need minutes to unpack them.
mount -t tmpfs run /run
mount -t tmpfs devices /dev
mknod /dev/null c 1 3
containerd >/run/containerd.log 2>&1 &
trap 'kill $!; wait' EXIT
until ctr version >/dev/null 2>&1; do kill -0 $!; sleep 0.2; done
ctr -n k8s.io images import ./*.oci.tar
tar -C pause -c . | ctr -n k8s.io images import -
rm -r pause ./*.oci.tar
