# The guest of TestTheProxmoxPluginWithARealKernel. /extra has Perl, dog, the plugin and its caller.
mkdir -p /etc/nvme
echo nqn.2026-01.example:guest >/etc/nvme/hostnqn
run tar -C / -xf /extra/perl.tar
run tar -C /extra -xf /extra/caller.tar
run /usr/bin/perl -T -I/extra/own /extra/kernel.pl /extra/SheepdogPlugin.pm /extra/dog "$host" "$(arg sheep)" "$host:$(arg first),$host:$(arg second)"
