# The storage type "sheepdog" of Proxmox VE; see docs/guides/proxmox.md.
#
# The plugin keeps no state. Each disk is the volume PREFIX + NAME, and each call runs "dog --json".
# Guests get a device of the kernel's NVMe host, or with sheepdog-nbd a connection of QEMU's own.
package PVE::Storage::Custom::SheepdogPlugin;

use v5.36;

use File::Path qw(make_path);
use JSON::PP qw(decode_json);
use List::Util qw(any first min);
use PVE::Tools;
use Time::Local qw(timegm);

use parent 'PVE::Storage::Plugin';

our $DOG = '/usr/sbin/dog';
our $LINKS = '/dev/sheepdog'; # has a link to the device of each active volume
our $SECRETS = '/etc/sheepdog/nvme.secrets'; # of this node; need not exist

my $NEWEST_API = 15;
my $BASE_TAG = '__base__'; # no snapshot of a guest can have this name
my $MIGRATING = 'proxmox.migrating'; # labels a volume that is shared only for a migration

push @PVE::Storage::Plugin::SHARED_STORAGE, 'sheepdog';

# Configuration

sub api (@) { PVE::Storage->can('APIVER') ? min(PVE::Storage->APIVER, $NEWEST_API) : $NEWEST_API }
sub type (@) { 'sheepdog' }

sub plugindata (@) {
    return {
        content => [{ images => 1, rootdir => 1 }, { images => 1 }],
        format => [{ raw => 1 }, 'raw'],
        'sensitive-properties' => {},
    };
}

sub properties (@) {
    my $text = sub ($pattern, $about) { +{ type => 'string', pattern => $pattern, description => $about } };
    return {
        'sheepdog-address' => $text->('\S+', 'The sheep that dog asks: HOST or unix:PATH (default: this node).'),
        'sheepdog-port' => $text->('\d+', 'Its port (default: 7000).'),
        'sheepdog-nvme' => $text->('\S+', 'The sheep for the paths of a disk: HOST[:PORT],... (default: this node).'),
        'sheepdog-nqn' => $text->('nqn\.\S+', 'What the sheep have as --nvme-prefix.'),
        'sheepdog-nbd' => $text->('/[\w./-]+', 'The NBD socket of the local sheep, for QEMU in place of NVMe.'),
        'sheepdog-prefix' => $text->('\w[\w./-]*', 'Stands before the names of volumes (default: the storage and a dot).'),
        'sheepdog-redundancy' => $text->('\d+(:\d+)?', 'Of new disks: COPIES or DATA:PARITY (default: that of the cluster).'),
        'sheepdog-hyper' => { type => 'boolean', description => 'All new disks can grow beyond 4 TiB.' },
    };
}

sub options ($class) {
    my %options = map { $_ => { optional => 1 } } qw(content nodes disable shared bwlimit), keys $class->properties->%*;
    $options{'sheepdog-prefix'}{fixed} = 1;
    return \%options;
}

# dog

# Returns what a command prints. The daemons of Proxmox VE run with taint checks, so a caller passes
# on only what a pattern has matched.
my sub run_dog ($args, $timeout = undef) {
    my ($out, @complaints) = ('');
    eval {
        PVE::Tools::run_command(
            [$DOG, @$args, '--json'],
            timeout => $timeout,
            outfunc => sub ($line) { $out .= $line },
            errfunc => sub ($line) { push @complaints, $line },
        );
        1;
    } or die "dog $args->[0] $args->[1]: " . (join('; ', @complaints) || $@ =~ s/\n\z//r) . "\n";
    warn "$_\n" for @complaints;
    return decode_json($out);
}

my sub option ($scfg, $name, $flag) { defined $scfg->{"sheepdog-$name"} ? ($flag, $scfg->{"sheepdog-$name"}) : () }
my sub entry ($scfg) { (option($scfg, 'address', '-a'), option($scfg, 'port', '-p')) }
my sub vdi ($scfg, @args) { run_dog(['vdi', @args, entry($scfg)]) }
my sub nvme ($scfg, @args) { run_dog(['nvme', @args, option($scfg, 'nqn', '--prefix')]) }
my sub number ($value) { $value =~ /\A(\d+)\z/a ? $1 + 0 : die "dog has printed '$value' for a number\n" }

# Names

my $DISK = qr/(vm|base)-(\d+)-[\w.-]+/a;

sub parse_volname ($class, $volname) {
    my ($name, $kind, $vmid) = $volname =~ /\A($DISK)\z/ or die "'$volname' is no name of a Sheepdog disk: use vm-ID-NAME\n";
    return ('images', $name, $vmid, undef, undef, $kind eq 'base', 'raw');
}

my sub prefix ($scfg, $storeid) { $scfg->{'sheepdog-prefix'} // "$storeid." }
my sub volume ($scfg, $storeid, $volname) { prefix($scfg, $storeid) . (__PACKAGE__->parse_volname($volname))[1] }

# dog takes a number for the id of a snapshot.
my sub tag ($snap) { $snap =~ /\A([a-z_][\w-]*)\z/ai ? $1 : die "'$snap' is no name of a snapshot\n" }

my sub export ($scfg, $storeid, $volname, $snap) { volume($scfg, $storeid, $volname) . ($snap ? '@' . tag($snap) : '') }

# Returns the disks of the storage, each with whether it has more than snapshots. That costs one
# request however many volumes there are.
my sub catalog ($scfg, $storeid) {
    my ($prefix, %disks) = (prefix($scfg, $storeid));
    for my $match (vdi($scfg, 'label')->@*) {
        $disks{$1} ||= !$match->{snapshot_id} if $match->{name} =~ /\A\Q$prefix\E($DISK)\z/;
    }
    return \%disks;
}

sub find_free_diskname ($class, $storeid, $scfg, $vmid, @) {
    my ($taken, $n) = (catalog($scfg, $storeid), 0);
    $n++ while exists $taken->{"vm-$vmid-disk-$n"} || exists $taken->{"base-$vmid-disk-$n"};
    return "vm-$vmid-disk-$n";
}

# The storage

sub activate_storage (@) { 1 }
sub deactivate_storage (@) { 1 }

# Counts bytes of guests with the cluster's default redundancy, not bytes of drives.
sub status ($class, $storeid, $scfg, @) {
    my ($size, $free, $usable) = map { number($_) } run_dog(['node', 'info', entry($scfg)], 10)->@{qw(size free usable)};
    my $total = $usable ? int($usable * ($size / $free)) : $size;
    return ($total, $usable, $total - $usable, 1);
}

my sub describe ($volume) {
    my ($year, $month, @rest) = $volume->{created} =~ /(\d+)/ga;
    return {
        format => 'raw',
        size => number($volume->{size}),
        used => number($volume->{used}) + number($volume->{shared}),
        ctime => timegm(reverse(@rest), $month - 1, $year),
    };
}

sub list_images ($class, $storeid, $scfg, $vmid = undef, $vollist = undef, @) {
    my ($disks, $prefix) = (catalog($scfg, $storeid), prefix($scfg, $storeid));
    my %owner = map { $_ => ($class->parse_volname($_))[2] } grep { $disks->{$_} } keys %$disks;
    my @names = sort keys %owner;
    if ($vollist) {
        @names = grep { my $volid = "$storeid:$_"; any { $_ eq $volid } @$vollist } @names;
    } elsif ($vmid) {
        @names = grep { $owner{$_} == $vmid } @names;
    }
    my @found = $vollist || $vmid || !@names ? map { vdi($scfg, 'list', "$prefix$_")->@* } @names : vdi($scfg, 'list')->@*;
    my %volumes = map { $_->{name} => $_ } grep { $_->{kind} ne 'snapshot' } @found;
    return [map { +{ describe($volumes{"$prefix$_"})->%*, volid => "$storeid:$_", vmid => $owner{$_} } } grep { $volumes{"$prefix$_"} } @names];
}

sub volume_size_info ($class, $scfg, $storeid, $volname, $timeout = undef) {
    my $name = volume($scfg, $storeid, $volname);
    my $head = first { $_->{kind} ne 'snapshot' } run_dog(['vdi', 'list', $name, entry($scfg)], $timeout)->@*;
    my $info = describe($head // die "there is no volume $name: see 'dog vdi list'\n");
    return wantarray ? ($info->@{qw(size format used)}, undef, $info->{ctime}) : $info->{size};
}

sub volume_has_feature ($class, $scfg, $feature, $storeid, $volname, $snap = undef, @) {
    my $of = $snap ? 'snapshot' : ($class->parse_volname($volname))[5] ? 'template' : 'disk';
    my %features = (
        disk => [qw(copy rename snapshot sparseinit template)],
        template => [qw(clone copy sparseinit)],
        snapshot => [qw(clone copy snapshot)],
    );
    return (any { $_ eq $feature } $features{$of}->@*) ? 1 : undef;
}

# Devices

my sub link_of ($export) { "$LINKS/$export" }

# A node that has failed is on the blocklist of the volumes that other nodes have taken over. Proxmox
# VE gives it the guest again only once it is repaired. Returns whether the node was on the list.
my sub readmit ($scfg, $name) {
    my $nqn = run_dog(['nvme', 'nqn'])->{nqn};
    for my $listed (map { $_->{holders}->@* } vdi($scfg, 'blocklist', 'list', $name)->@*) {
        next if $listed->{state} ne 'displaced' || $listed->{holder} !~ /\A(nvme:\Q$nqn\E\@[^@]+)\z/;
        vdi($scfg, 'blocklist', 'clear', $name, "$1");
        return 1;
    }
    return 0;
}

sub map_volume ($class, $storeid, $scfg, $volname, $snap = undef, @) {
    my $export = export($scfg, $storeid, $volname, $snap);
    my @connect = ($scfg, 'connect', $export, option($scfg, 'nvme', '-n'), -e $SECRETS ? ('--secrets', $SECRETS) : ());
    my $connected = eval { nvme(@connect) };
    if (my $err = $@) {
        die $err if $snap || !eval { readmit($scfg, $export) };
        $connected = nvme(@connect);
    }
    my ($device) = $connected->{device} =~ m{\A(/[\w/.-]+)\z}a or die "$export has no device\n";
    my $link = link_of($export);
    make_path($link =~ s{/[^/]*\z}{}r);
    symlink($device, "$link~$$") && rename("$link~$$", $link) or die "link $link to $device: $!\n";
    return $link;
}

sub unmap_volume ($class, $storeid, $scfg, $volname, $snap = undef, @) {
    my $export = export($scfg, $storeid, $volname, $snap);
    nvme($scfg, 'disconnect', $export);
    unlink link_of($export);
    return 1;
}

sub path ($class, $scfg, $volname, $storeid, $snap = undef) {
    my ($export, $socket) = (export($scfg, $storeid, $volname, $snap), $scfg->{'sheepdog-nbd'});
    my $path = $socket ? "nbd+unix:///$export?socket=$socket" : link_of($export);
    return wantarray ? ($path, ($class->parse_volname($volname))[2], 'images') : $path;
}

sub qemu_blockdev_options ($class, $scfg, $storeid, $volname, $machine = undef, $options = undef) {
    my ($export, $socket) = (export($scfg, $storeid, $volname, $options->{'snapshot-name'}), $scfg->{'sheepdog-nbd'});
    return { driver => 'host_device', filename => link_of($export) } if !$socket;
    return { driver => 'nbd', server => { type => 'unix', path => $socket }, export => $export, 'reconnect-delay' => 600 };
}

# Proxmox VE resumes a migrated guest at the target before it lets go of the disks at the source, and
# promises no time for that. So a volume is shared from the start of the target until either side ends.
my sub begin_migration ($scfg, $name) {
    return if any { $_->{shared} } vdi($scfg, 'attachments', $name)->@*;
    vdi($scfg, 'label', $name, "$MIGRATING=yes");
    vdi($scfg, 'share', $name, 'on');
}

# The cluster may notice a moment late that QEMU has closed its connection.
my sub end_migration ($scfg, $name) {
    return if !any { $_->{name} eq $name && !$_->{snapshot_id} } vdi($scfg, 'label', '--selector', $MIGRATING)->@*;
    for (1 .. 5) {
        return vdi($scfg, 'label', $name, "$MIGRATING-") if eval { vdi($scfg, 'share', $name, 'off') };
        sleep 1;
    }
    warn "$name stays shared after a migration; 'dog vdi attachments $name' names its clients: $@";
}

sub activate_volume ($class, $storeid, $scfg, $volname, $snap = undef, @) {
    my $name = volume($scfg, $storeid, $volname);
    $class->map_volume($storeid, $scfg, $volname, $snap) if !$scfg->{'sheepdog-nbd'};
    return 1 if $snap;
    $ENV{PVE_MIGRATED_FROM} ? begin_migration($scfg, $name) : end_migration($scfg, $name);
    return 1;
}

sub deactivate_volume ($class, $storeid, $scfg, $volname, $snap = undef, @) {
    $class->unmap_volume($storeid, $scfg, $volname, $snap);
    end_migration($scfg, volume($scfg, $storeid, $volname)) if !$snap;
    return 1;
}

# Disks

sub alloc_image ($class, $storeid, $scfg, $vmid, $format, $name, $kibibytes) {
    die "Sheepdog has only raw disks, not '$format'\n" if $format ne 'raw';
    die "the name '$name' must begin with vm-$vmid-\n" if $name && $name !~ /\Avm-$vmid-/;
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid);
    my @hyper = $scfg->{'sheepdog-hyper'} || $kibibytes > 4 << 30 ? ('--hyper') : ();
    vdi($scfg, 'create', @hyper, option($scfg, 'redundancy', '-c'), volume($scfg, $storeid, $name), sprintf('%.0f', $kibibytes * 1024));
    return $name;
}

# Disconnects a disk and its snapshots from this node, and returns the snapshots. It dies if another
# node has the disk, so that a caller has changed nothing then.
my sub release ($scfg, $storeid, $volname) {
    my $name = volume($scfg, $storeid, $volname);
    for my $device (nvme($scfg, 'list')->@*) {
        __PACKAGE__->unmap_volume($storeid, $scfg, $volname, "$1") if $device->{name} =~ /\A\Q$name\E(?|\@(.+)|())\z/;
    }
    my @versions = grep { $_->{name} eq $name } vdi($scfg, 'label')->@*;
    for my $client (@versions ? map { $_->{holders}->@* } vdi($scfg, 'attachments', $name)->@* : ()) {
        next if $client->{state} !~ /\A(attached|away)\z/;
        die "$name is in use by $client->{holder}; 'dog vdi detach $name $client->{holder}' ends that\n";
    }
    return grep { $_ } map { number($_->{snapshot_id}) } @versions;
}

# The volume goes last, so that Proxmox VE still lists a disk whose deletion was broken off.
sub free_image ($class, $storeid, $scfg, $volname, @) {
    my $name = volume($scfg, $storeid, $volname);
    vdi($scfg, 'delete', '-s', $_, $name) for release($scfg, $storeid, $volname);
    vdi($scfg, 'delete', $name);
    return undef;
}

# QEMU reads the size of the device next, so the kernel must know it by then.
sub volume_resize ($class, $scfg, $storeid, $volname, $size, $running = undef, $snap = undef) {
    my $name = volume($scfg, $storeid, $volname);
    die "a snapshot cannot grow\n" if $snap;
    die "QEMU cannot grow an NBD disk: stop the guest, or use a storage without sheepdog-nbd\n" if $running && $scfg->{'sheepdog-nbd'};
    vdi($scfg, 'resize', $name, sprintf('%.0f', $size));
    for (1 .. 60) {
        return 1 if !any { $_->{name} eq $name && $_->{size} < $size } nvme($scfg, 'list')->@*;
        sleep 1;
    }
    die "$name has grown, but its device has not: see 'dog nvme list'\n";
}

sub rename_volume ($class, $scfg, $storeid, $source, $vmid, $target = undef) {
    $target ||= $class->find_free_diskname($storeid, $scfg, $vmid);
    my @names = map { volume($scfg, $storeid, $_) } $source, $target;
    release($scfg, $storeid, $source);
    vdi($scfg, 'rename', @names);
    return "$storeid:$target";
}

# Templates. A clone keeps the objects that it shares, so it does not depend on its template.

sub create_base ($class, $storeid, $scfg, $volname) {
    my $base = $volname =~ s/\Avm-/base-/r;
    die "$volname is a template already\n" if $base eq $volname;
    my $name = volume($scfg, $storeid, $volname);
    release($scfg, $storeid, $volname);
    my $stale = any { $_->{tag} eq $BASE_TAG } vdi($scfg, 'list', $name)->@*; # of an attempt that was broken off
    vdi($scfg, 'delete', '-s', $BASE_TAG, $name) if $stale;
    vdi($scfg, 'snapshot', '-s', $BASE_TAG, $name);
    vdi($scfg, 'rename', $name, volume($scfg, $storeid, $base));
    return $base;
}

sub clone_image ($class, $scfg, $storeid, $volname, $vmid, $snap = undef) {
    die "$volname is no template: clone one of its snapshots\n" if !$snap && !($class->parse_volname($volname))[5];
    my $clone = $class->find_free_diskname($storeid, $scfg, $vmid);
    vdi($scfg, 'clone', '-s', tag($snap || $BASE_TAG), map { volume($scfg, $storeid, $_) } $volname, $clone);
    return $clone;
}

# Snapshots

sub volume_qemu_snapshot_method (@) { 'storage' }
sub volume_snapshot_needs_fsfreeze (@) { 1 } # the kernel caches the files of a container
sub volume_rollback_is_possible (@) { 1 } # later snapshots stay

sub volume_snapshot ($class, $scfg, $storeid, $volname, $snap) {
    vdi($scfg, 'snapshot', '-s', tag($snap), volume($scfg, $storeid, $volname));
    return undef;
}

sub volume_snapshot_rollback ($class, $scfg, $storeid, $volname, $snap) {
    $class->unmap_volume($storeid, $scfg, $volname);
    vdi($scfg, 'rollback', '-f', '-s', tag($snap), volume($scfg, $storeid, $volname));
    return undef;
}

sub volume_snapshot_delete ($class, $scfg, $storeid, $volname, $snap, @) {
    $class->unmap_volume($storeid, $scfg, $volname, $snap);
    vdi($scfg, 'delete', '-s', tag($snap), volume($scfg, $storeid, $volname));
    return undef;
}

1;
