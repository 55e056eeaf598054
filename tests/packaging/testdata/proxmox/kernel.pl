# Takes disks through their lives with the NVMe host of a real kernel. It runs in a guest, and dies at
# the first fault.
#
#   perl -T kernel.pl PLUGIN DOG HOST PORT NVME-ADDRESSES
use v5.36;

use IO::Handle;
no warnings 'once';

my ($plugin, $dog, $host, $port, $paths) = map { /(.*)/ } @ARGV;
%ENV = (PATH => '/sbin:/bin');

require $plugin;
PVE::Storage::Custom::SheepdogPlugin->register;
require PVE::Storage;
$PVE::Storage::Custom::SheepdogPlugin::DOG = $dog;
my $cfg = PVE::Storage::Plugin->parse_config('storage.cfg', "sheepdog: herd\n\tsheepdog-address $host\n\tsheepdog-port $port\n\tsheepdog-nvme $paths\n");
my $TiB = 1 << 40;

sub pve ($function, @args) { PVE::Storage->can($function)->($cfg, @args) }
sub want ($what, $got, $want) { $got eq $want ? say "$what: $got" : die "$what: got '$got', want '$want'\n" }

sub fails ($pattern, @call) {
    eval { pve(@call); 1 } and die "@call[0, 1] succeeds\n";
    $@ =~ $pattern ? print $@ : die $@;
}

# Opens a disk as the start of a guest does.
sub start ($volid, $snap = undef) {
    pve('activate_volumes', [$volid], $snap);
    my $path = pve('qemu_blockdev_options', $volid, '10.0', { 'snapshot-name' => $snap })->{filename};
    -b $path or die "$path is no block device\n";
    open my $disk, $snap ? '<' : '+<', $path or die "$path: $!\n";
    return $disk;
}

sub stop ($disk, $volid, $snap = undef) { close $disk and pve('deactivate_volumes', [$volid], $snap) }
sub size ($disk) { sysseek $disk, 0, 2 }

# These write and read a word near the end of the first TiB.
sub put ($disk, $word) { sysseek($disk, $TiB - 512, 0) and syswrite($disk, pack 'Z512', $word) and $disk->sync or die "write: $!\n" }

sub get ($disk) {
    sysseek($disk, $TiB - 512, 0) and sysread($disk, my $sector, 512) or die "read: $!\n";
    return unpack 'Z*', $sector;
}

my $volid = pve('vdisk_alloc', 'herd', 100, 'raw', undef, $TiB >> 10);
my $disk = start($volid);
put($disk, 'first');
pve('volume_snapshot', $volid, 'one');
put($disk, 'second');
pve('volume_resize', $volid, 2 * $TiB, 1);
want('the size under a running guest', size($disk), 2 * $TiB);
fails(qr/too large/, 'volume_resize', $volid, 5 * $TiB, 1);
fails(qr/in use/, 'vdisk_free', $volid);
my $snapshot = start($volid, 'one');
want('the snapshot', get($snapshot), 'first');
stop($snapshot, $volid, 'one');
stop($disk, $volid);

pve('volume_snapshot_rollback', $volid, 'one');
my $base = pve('vdisk_create_base', $volid);
my $clone = pve('vdisk_clone', $base, 101);
my @both = map { start($_) } $base, $clone;
want('the template and its clone after a rollback', join(' ', map { get($_) } @both), 'first first');
put($both[1], 'clone');
close $_ for @both;
pve('vdisk_free', $_) for $base, $clone;

want('the name of the next disk', pve('vdisk_alloc', 'herd', 101, 'raw', undef, 16 * $TiB >> 10), $clone);
$disk = start($clone);
want('its size and content', size($disk) . get($disk), 16 * $TiB);
stop($disk, $clone);
pve('vdisk_free', $clone);
want('what is left', join(' ', map { opendir(my $dir, $_); grep { !/\A\./ } readdir $dir } '/dev/sheepdog', '/sys/class/nvme'), '');
