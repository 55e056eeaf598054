# The tests of tests/csi, with the kernel's NBD client. Sourced by init, with sheep-csi and csi.test
# in /extra; the parameters sheep and nbd are ports on the host. With the ports first and second the
# volumes ask for NVMe.
export PATH=/extra:$PATH GUEST_SHEEP=$host:$(def sheep 7000) GUEST_NBD=$host:$(def nbd 10809) SHEEP_TEST_CSI_DIR=/tmp
[ -z "$(arg first)" ] || export GUEST_NVME=$host:$(arg first),$host:$(arg second)
run csi.test -test.run='^TestInsideTheGuest$' -test.v
[ -z "$(ls -d /sys/block/nbd*/pid /sys/class/nvme/* 2>/dev/null)" ] || die "a device is still attached"
