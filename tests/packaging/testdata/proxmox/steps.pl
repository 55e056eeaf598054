# Takes disks through their lives, with the calls that Proxmox VE makes. The cluster has locks on.
#
#   perl -T steps.pl PLUGIN DOG DIRECTORY HOST PORT NBD-SOCKET [DISPLACED-VOLUME]
#
# With a displaced volume, the storage "many" has 300 disks. qemu-io is the guest, and FakeKernel stands in for the kernel.
use v5.36;

use JSON::PP;
use Test::More;
no warnings 'once';

my ($plugin, $dog, $dir, $host, $port, $socket, $displaced) = map { /(.*)/ } @ARGV;
($ENV{PATH}, $ENV{LC_ALL}) = ('/usr/sbin:/usr/bin:/sbin:/bin', 'C');
delete @ENV{qw(IFS CDPATH ENV BASH_ENV)};

require $plugin;
PVE::Storage::Custom::SheepdogPlugin->register;
require PVE::Storage;
require FakeKernel;
$PVE::Storage::Custom::SheepdogPlugin::DOG = $dog;
$PVE::Storage::Custom::SheepdogPlugin::LINKS = "$dir/links";
$PVE::Storage::Custom::SheepdogPlugin::SECRETS = "$dir/secrets";
my $entry = "\tcontent images,rootdir\n\tsheepdog-address $host\n\tsheepdog-port $port\n";
my $cfg = PVE::Storage::Plugin->parse_config('storage.cfg',
    "sheepdog: herd\n$entry\tsheepdog-nbd $socket\n\nsheepdog: other\n$entry\tsheepdog-redundancy 2\n\tsheepdog-hyper 1\n\nsheepdog: many\n$entry");
delete $cfg->{ids}{local};
my $MiB = 1 << 20;

sub pve ($function, @args) { PVE::Storage->can($function)->($cfg, @args) }
sub fails ($pattern, @call) { like(eval { pve(@call); 'success' } // $@, $pattern, "@call[0, 1] fails") }
sub disks (@filter) { join ' ', map { $_->{volid} } pve('vdisk_list', 'herd', @filter)->{herd}->@* }

sub output (@command) {
    open my $out, '-|', @command or die "@command: $!";
    my $text = join '', <$out>;
    close $out or die "@command: $text";
    return $text;
}

sub dog (@args) { decode_json(output($dog, @args, '--json', '-a', $host, '-p', $port)) }

sub holders ($name) { grep { $_->{state} ne 'displaced' } map { $_->{holders}->@* } dog('vdi', 'attachments', $name)->@* }

# Returns the command of qemu-io for the options that QEMU would get.
sub qemu_io ($blockdev, @options) { ('qemu-io', @options, 'json:' . encode_json({ driver => 'raw', file => $blockdev })) }

# Runs a guest that writes or checks the first block, and waits until the cluster has seen it end.
sub guest ($action, $volid, $byte, $snap = undef) {
    pve('activate_volumes', [$volid], $snap);
    my $blockdev = pve('qemu_blockdev_options', $volid, '10.0', { 'snapshot-name' => $snap });
    output(qemu_io($blockdev, $snap ? '-r' : (), '-c', "$action -P $byte 0 4k"));
    select undef, undef, undef, 0.05 while holders($volid =~ s/:/./r);
    pve('deactivate_volumes', [$volid], $snap);
    pass("$action $byte: $volid");
}

subtest 'status' => sub {
    my $info = pve('storage_info')->{herd};
    ok($info->{active} && $info->{avail} > 0 && $info->{total} == $info->{avail} + $info->{used}, 'the space adds up');
    ok($cfg->{ids}{herd}{shared}, 'all nodes share the storage');
};

my $disk = 'herd:vm-100-disk-0';
subtest 'disks' => sub {
    is(disks(), '');
    is(pve('vdisk_alloc', 'herd', 100, 'raw', undef, 8192), $disk);
    is(pve('vdisk_alloc', 'herd', 100, 'raw', undef, 528), 'herd:vm-100-disk-1');
    is(pve('vdisk_alloc', 'herd', 1000, 'raw', 'vm-1000-cloudinit', 4096), 'herd:vm-1000-cloudinit');
    is(pve('vdisk_alloc', 'other', 100, 'raw', undef, 4096), 'other:vm-100-disk-0');
    my $other = dog('vdi', 'list', 'other.vm-100-disk-0')->[0];
    ok($other->{redundancy} == 2 && $other->{hyper}, 'a disk has the options of its storage');
    fails(qr/exists/, 'vdisk_alloc', 'herd', 100, 'raw', 'vm-100-disk-0', 8192);
    fails(qr/only raw/, 'vdisk_alloc', 'herd', 100, 'qcow2', undef, 8192);
    fails(qr/no name/, 'vdisk_alloc', 'herd', 100, 'raw', 'vm-100-a@b', 8192);
    is(disks(), "$disk herd:vm-100-disk-1 herd:vm-1000-cloudinit");
    is(disks(100), "$disk herd:vm-100-disk-1");
    is(scalar pve('volume_size_info', 'herd:vm-100-disk-1'), 528 << 10);
    is((pve('path', $disk))[1], 100);
    pve('vdisk_free', $_) for 'herd:vm-100-disk-1', 'herd:vm-1000-cloudinit';
};

subtest 'snapshots' => sub {
    for my $byte (1, 2) {
        guest('write', $disk, $byte);
        pve('volume_snapshot', $disk, "s$byte");
    }
    fails(qr/no name/, 'volume_snapshot_delete', $disk, '1');
    pve('volume_snapshot_rollback', $disk, 's1');
    guest('read', $disk, 1);
    guest('read', $disk, 2, 's2');
    pve('volume_snapshot_delete', $disk, 's1');
    fails(qr/s1/, 'volume_snapshot_rollback', $disk, 's1');
};

subtest 'renaming, templates and linked clones' => sub {
    pve('map_volume', $disk);
    is(pve('rename_volume', $disk, 101, undef), 'herd:vm-101-disk-0');
    ok(!-l "$dir/links/herd.vm-100-disk-0", 'the old name has no device');
    is(pve('vdisk_clone', 'herd:vm-101-disk-0', 102, 's2'), 'herd:vm-102-disk-0');
    guest('read', 'herd:vm-102-disk-0', 2);
    ok(!pve('volume_has_feature', 'clone', 'herd:vm-101-disk-0'));
    my $base = pve('vdisk_create_base', 'herd:vm-101-disk-0');
    ok(pve('volume_has_feature', 'clone', $base));
    is(pve('vdisk_clone', $base, 100), $disk);
    is(disks(), "herd:base-101-disk-0 $disk herd:vm-102-disk-0");
    pve('vdisk_free', $_) for $base, 'herd:vm-102-disk-0';
    guest('read', $disk, 1);
};

subtest 'the devices of the kernel' => sub {
    my ($volid, $link) = ('other:vm-100-disk-0', "$dir/links/other.vm-100-disk-0");
    pve('activate_volumes', [$volid]);
    is_deeply(pve('qemu_blockdev_options', $volid, '10.0', {}), { driver => 'host_device', filename => $link });
    is(readlink scalar pve('path', $volid), '/dev/nvme7n1');
    pve('volume_resize', $volid, 16 * $MiB, 1);
    ok($FakeKernel::devices{'other.vm-100-disk-0'}{size} >= 16 * $MiB, 'the device has grown');
    is(scalar pve('volume_size_info', $volid), 16 * $MiB);
    pve('deactivate_volumes', [$volid]);
    ok(!-l $link && !%FakeKernel::devices, 'nothing is connected');
    fails(qr/cannot grow/, 'volume_resize', $disk, 16 * $MiB, 1);
};

subtest 'a live migration' => sub {
    my ($name, $blockdev) = ('herd.vm-100-disk-0', pve('qemu_blockdev_options', $disk, '10.0', {}));
    pve('volume_snapshot', $disk, 'kept');
    open my $source, '|-', 'sh', '-c', 'exec "$@" >/dev/null', 'sh', qemu_io($blockdev) or die "qemu-io: $!";
    syswrite $source, "write -P 3 0 4k\n";
    select undef, undef, undef, 0.05 until holders($name);
    fails(qr/in use by nbd/, 'vdisk_free', $disk);
    is(scalar dog('vdi', 'list', $name)->@*, 2, 'the snapshot stays');
    {
        local $ENV{PVE_MIGRATED_FROM} = 'source';
        pve('activate_volumes', [$disk]);
    }
    output(qemu_io($blockdev, '-c', 'write -P 4 4k 4k')); # the source still has the volume
    close $source;
    select undef, undef, undef, 0.05 while holders($name);
    pve('deactivate_volumes', [$disk]);
    ok(!dog('vdi', 'share', $name)->{shared}, 'the volume has one writer again');
};

$displaced and subtest 'a node returns after its failure' => sub {
    my $listed = sub { scalar map { $_->{holders}->@* } dog('vdi', 'blocklist', 'list', $displaced)->@* };
    local $FakeKernel::refuses = $listed;
    is($listed->(), 1);
    pve('activate_volumes', [$displaced =~ s/\./:/r]);
    is($listed->(), 0);
};

$displaced and subtest 'hundreds of disks of a TiB' => sub {
    is(scalar(grep { $_->{size} == 1 << 40 } pve('vdisk_list', 'many')->{many}->@*), 300);
    is(scalar pve('vdisk_list', 'many', 2000)->{many}->@*, 3);
    is(pve('vdisk_alloc', 'many', 2000, 'raw', undef, 20 << 30), 'many:vm-2000-disk-3');
    is(scalar pve('volume_size_info', 'many:vm-2000-disk-3'), 20 << 40);
};

subtest 'a deletion leaves nothing' => sub {
    pve('vdisk_free', $disk);
    is(join(' ', map { $_->{name} } grep { $_->{name} =~ /-10\d+-/ } dog('vdi', 'list')->@*), 'other.vm-100-disk-0');
};

done_testing;
