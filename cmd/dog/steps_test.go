package main_test

import (
	"fmt"
	"testing"

	"sheepdog/sheep/rpc/proto"
)

// steps takes some VDIs from creation to deletion. Their names do not collide in the
// hash.
func steps() []step {
	return []step{
		{line: "dog cluster info"},
		{line: "dog cluster info -v"},
		{line: "dog cluster info -r"},
		{line: "dog cluster info -d"},
		{line: "dog node list"},
		{line: "dog node list -r"},
		{line: "dog node info"},
		{line: "dog node info -r"},
		{line: "dog node md info -A"},
		{line: "dog node md info -r"},
		{line: "dog node recovery"},
		{line: "dog node recovery info -r"},
		{line: "dog node recovery get-throttle"},
		{line: "dog vdi list"},
		{line: "dog vdi tree"},
		{line: "dog vdi graph"},
		{line: "dog vdi create test 20M -v"},
		{line: "dog vdi create test 20M"},
		{line: "dog vdi create other 16777216 -v -r"},
		{line: "dog vdi create --copies=3 three 4M"},
		{line: "dog vdi create small 8M -z 20"},
		{line: "dog vdi create full 12M -P"},
		{line: "dog vdi create zero 0"},
		{line: "dog vdi create 'with space' 10M"},
		{line: "head -c 9000000 /dev/zero | tr '\\0' a | dog vdi write test 1M 12M"},
		{line: "printf hello | dog vdi write test 0 512"},
		{line: "head -c 3000000 /dev/zero | tr '\\0' b | dog vdi write small 1000001 3000000"},
		{line: "printf hello | dog vdi write nosuch"},
		{line: "dog vdi write test 20M </dev/null"},
		{line: "dog vdi write test 21M </dev/null"},
		{line: "dog vdi read test | sha1sum"},
		{line: "dog vdi read test 1000000 100000 | sha1sum"},
		{line: "dog vdi read test 20M"},
		{line: "dog vdi read test 21M"},
		{line: "dog vdi read small 999999 | sha1sum"},
		{line: "dog vdi snapshot -s snap1 test -v"},
		{line: "dog vdi snapshot -s snap1 test"},
		{line: "dog vdi snapshot test -v -r"},
		{line: "dog vdi snapshot -R -v test"},
		{line: "dog vdi snapshot -s s nosuch"},
		{line: "dog vdi snapshot nosuch"},
		{line: "printf changed | dog vdi write test 8M 1024"},
		{line: "dog vdi read test | sha1sum"},
		{line: "dog vdi read -s snap1 test | sha1sum"},
		{line: "dog vdi read -s 2 test | sha1sum"},
		{line: "dog vdi object map test"},
		{line: "dog vdi object map -s snap1 test"},
		{line: "dog vdi object map test -i 2"},
		{line: "dog vdi object map test -i 4"},
		{line: "dog vdi object map test -i 0x1"},
		{line: "dog vdi object map nosuch"},
		{line: "dog vdi object location test"},
		{line: "dog vdi object location test -i 1"},
		{line: "dog vdi object location test -i 4"},
		{line: "dog vdi object location nosuch"},
		{line: "dog vdi object location test -i foo"},
		{line: "dog vdi backup -F snap1 -s 2 test >backup; " + withoutTrailer + " | sha1sum"},
		{line: "dog vdi backup -F 2 -s snap1 test >backup; " + withoutTrailer + " | sha1sum"},
		{line: "dog vdi backup -F nope -s snap1 test"},
		{line: "dog vdi restore -s nope test </dev/null"},
		{line: "dog vdi track test"},
		{line: "dog vdi track nosuch"},
		{line: "dog vdi clone -s snap1 test clone1 -v"},
		{line: "dog vdi clone -s snap1 test clone1"},
		{line: "dog vdi clone -s 2 test clone2 -v -r"},
		{line: "dog vdi clone -n -s snap1 test deep"},
		{line: "dog vdi clone -P -s snap1 test prealloc"},
		{line: "dog vdi clone -s nope test c3"},
		{line: "dog vdi clone -s nope nosuch c3"},
		{line: "dog vdi read deep | sha1sum"},
		{line: "dog vdi read prealloc | sha1sum"},
		{line: "dog vdi object map prealloc"},
		{line: "dog vdi object map deep"},
		{line: "printf x | dog vdi write clone1 4M 1"},
		{line: "dog vdi read clone1 | sha1sum"},
		{line: "dog vdi list"},
		{line: "dog vdi list -r"},
		{line: "dog vdi list test"},
		{line: "dog vdi list -r nosuch"},
		{line: "dog vdi list -o 007c2b2500000001"},
		{line: "dog vdi list -o zz"},
		{line: "dog vdi list -o 807c2b2500000000"},
		{line: "dog vdi tree"},
		{line: "dog vdi graph"},
		{line: "dog vdi resize test 40M"},
		{line: "dog vdi resize test 40M"},
		{line: "dog vdi resize nosuch 40M"},
		{line: "dog vdi read test | sha1sum"},
		{line: "dog vdi rollback -f -s snap1 test -v"},
		{line: "dog vdi read test | sha1sum"},
		{line: "printf yes | dog vdi rollback -s 2 test -v -r"},
		{line: "dog vdi rollback -f -s nope test"},
		{line: "dog vdi snapshot -s leaf1 test"},
		{line: "dog vdi rollback -f -s snap1 test"},
		{line: "dog vdi snapshot -s leaf2 test"},
		{line: "dog vdi rollback -f -s snap1 test"},
		{line: "dog vdi tree"},
		{line: "dog vdi graph", leaves: true},
		{line: "dog vdi list -r", leaves: true},
		{line: "dog vdi setattr test k1 v1"},
		{line: "dog vdi setattr -x test k1 v2"},
		{line: "dog vdi setattr test k2 ''"},
		{line: "printf value | dog vdi setattr test k3"},
		{line: "dog vdi getattr test k1"},
		{line: "dog vdi getattr test k2"},
		{line: "dog vdi getattr test k3"},
		{line: "dog vdi getattr test k4"},
		{line: "dog vdi getattr nosuch k4"},
		{line: "dog vdi setattr -d test k1"},
		{line: "dog vdi setattr -d test k1"},
		{line: "dog vdi setattr nosuch k v"},
		{line: "dog vdi check test"},
		{line: "dog vdi check -s snap1 test"},
		{line: "dog vdi check -e test"},
		{line: "dog vdi check nosuch"},
		{line: "dog vdi check -e nosuch"},
		{line: "dog cluster check", leaves: true},
		{line: "dog vdi lock list"},
		{line: "dog vdi lock unlock test"},
		{line: "dog vdi lock unlock nosuch"},
		{line: "dog vdi lock unlock -s snap1 test"},
		{line: "dog vdi lock unlock -s 2 test"},
		{line: "dog vdi delete -s snap1 test"},
		{line: "dog vdi delete -s snap1 test"},
		{line: "dog vdi delete -s 77 test"},
		{line: "dog vdi delete test"},
		{line: "dog vdi delete test"},
		{line: "dog vdi delete nosuch"},
		{line: "dog vdi delete -m 1 full"},
		{line: "dog vdi object map full"},
		{line: "dog vdi delete full -B 2"},
		{line: "dog vdi delete other"},
		{line: "dog vdi read clone1 | sha1sum"},
		{line: "dog vdi list -r", leaves: true},
		{line: "dog vdi tree"},
		{line: "dog cluster recover disable"},
		{line: "dog cluster info"},
		{line: "dog cluster recover enable"},
		{line: "dog cluster recover force -f"},
		{line: "dog node recovery set-throttle 10 100"},
		{line: "dog node recovery get-throttle"},
		{line: "dog node recovery set-throttle 0 0"},
		{line: "dog node log level set debug"},
		{line: "dog node log level get"},
		{line: "dog node log level set info"},
		{line: "dog node log level list"},
		{line: "dog node recovery set-throttle 4294967295 9223372036854775807; dog node recovery get-throttle"},
		{line: "dog node stat | sed -n 1,3p | cut -f1"},
		{line: "yes | head -c 5000 | dog vdi write small 8388000"},
		{line: "dog vdi read small 7M 2M | sha1sum"},
		{line: "dog vdi create -c 5 five 4M"},
		{line: "dog vdi rollback -s nope small <<<yes"},
		{line: "dog vdi create -y hyper 5T"},
		{line: "dog vdi create -P bench 8M; dog benchmark io -t 2 bench <<<yes"},
		{line: "dog benchmark io -f five"},
		{line: "dog benchmark io -f nosuch"},
		{line: "dog benchmark io -f -w foo bench"},
		{line: "dog vdi snapshot bench; dog vdi write bench 0 512 <<<new; dog vdi snapshot bench"},
		{line: "dog vdi backup -F 1 -s 2 bench >backup; dog vdi restore -s 1 bench <backup"},
		{line: "dog vdi object dump-inode $(ls n?/obj/80$(dog vdi create -vr dump 4M)* | head -1) | grep -v time"},
		{line: "dog vdi alter-copy -c 2 small"},
		{line: "dog vdi alter-copy -c 3 small <<<yes"},
		{line: "dog vdi alter-copy -c 3 small"},
		{line: "dog vdi list -r small | grep ^= | cut -d' ' -f9; dog vdi read small | sha1sum"},
		{line: "dog cluster alter-copy -c 2"},
		{line: "dog cluster alter-copy -c 2:1"},
		{line: "dog cluster alter-copy <<<yes"},
		{line: "printf 'yes\\nyes\\n' | dog cluster alter-copy -c 4"},
		{line: "dog cluster info -v"},
		{line: "mkdir new; dog node format new tree; head -c 4 new/node_config"},
		{line: "dog vdi list -T | head -1"},
		{line: "dog vdi read nosuch -T"},
	}
}

// lockSteps is about VDIs that are open.
func lockSteps() []step {
	return []step{
		{line: "dog node vnodes set 3"}, // refused, because the weights are automatic
		{line: "dog vdi create bar 10M"},
		{line: "dog vdi create zero 10M"},
		{line: "dog vdi snapshot -s s1 zero"},
		{line: "dog vdi lock list", before: func(t *testing.T, c *cluster) {
			c.lock(t, "bar", "", 0, proto.LockNormal)
			c.lock(t, "zero", "", 1, proto.LockShared)
			c.lock(t, "zero", "", 0, proto.LockShared)
			c.lock(t, "zero", "s1", 2, proto.LockNormal)
		}},
		{line: "dog vdi lock unlock bar"},
		{line: "dog vdi lock list"},
		{line: "dog vdi lock unlock bar"},
		{line: "dog vdi lock unlock -s s1 zero"},
		{line: "dog vdi lock list"},
	}
}

// damageSteps is about copies that are lost or differ.
func damageSteps() []step {
	at := func(n int) string { return fmt.Sprintf("007c2b25%08x", n) }
	return []step{
		{line: "dog vdi create test 20M"},
		{line: "head -c 20000000 /dev/zero | tr '\\0' a | dog vdi write test"},
		{line: "dog vdi check test"},
		{line: "dog vdi check -e test", sorted: true, before: func(t *testing.T, c *cluster) {
			c.damage(t, 0, at(0), false)
			c.damage(t, 1, at(1), false)
			c.damage(t, 2, at(1), false)
			c.damage(t, 0, at(4), false) // not the inode: our sheep may repair it when dog reads it
			c.damage(t, 2, at(2), true)
		}},
		{line: "dog vdi check test", sorted: true},
		{line: "dog vdi check -e test"},
		{line: "dog vdi check test"},
		{line: "dog vdi read test | sha1sum"},
		{line: "dog vdi check test", sorted: true, status: 1, before: func(t *testing.T, c *cluster) {
			for i := range 3 {
				c.damage(t, i, at(3), false)
			}
		}},
		{line: "dog cluster check", sorted: true, status: 1},
	}
}

// farmSteps saves a cluster and loads it.
func farmSteps() []step {
	return []step{
		{line: "dog cluster snapshot save s farm"},
		{line: "dog vdi create a 8M; dog vdi write a 0 512 <<<one; dog vdi snapshot -s one a"},
		{line: "dog vdi write a 4M 512 <<<two; dog vdi snapshot a; dog vdi clone -s one a b; dog vdi snapshot b"},
		{line: "dog cluster snapshot save s farm nosuch"},
		{line: "dog cluster snapshot save s farm"},
		{line: "dog cluster snapshot save s farm"},
		{line: "dog cluster snapshot save -m t farm b"},
		{line: "dog cluster snapshot list farm"},
		{line: "dog cluster snapshot show s farm"},
		{line: "dog cluster snapshot show 2 farm"},
		{line: "dog cluster snapshot show 3 farm"},
		{line: "dog cluster snapshot load nope farm"},
		{line: "dog cluster snapshot load s farm <<<yes"},
		{line: "dog vdi list -r; dog vdi tree; dog vdi read a | sha1sum"},
	}
}

// recycleSteps frees the numbers of VDIs and takes them again.
func recycleSteps() []step {
	return []step{
		{line: "dog vdi create -v a 4M; dog vdi create -v b 4M; dog vdi create -v a 4M"},
		{line: "dog vdi write a 0 512 <<<old; dog vdi snapshot -v -s s a; dog vdi clone -v -s s a c"},
		{line: "dog vdi delete a; dog vdi delete -s s a; dog vdi create -v d 4M"},
		{line: "dog vdi read c | sha1sum"},
		{line: "dog vdi delete c; dog vdi create -v e 4M; dog vdi read e | sha1sum"},
		{line: "dog vdi snapshot -v -s s d; dog vdi create d 4M; dog vdi snapshot -s s d"},
		{line: "dog vdi delete b; dog vdi create -v b 4M; dog vdi list -r"},
		{line: "dog vdi delete d; dog vdi create d 4M"},
	}
}

// epochSteps changes weights and members.
func epochSteps() []step {
	return []step{
		{line: "dog node vnodes set 0"},
		{line: "dog node vnodes set 64; until dog node list -r | grep ' 64 '; do :; done"},
		{line: "dog node vnodes set 64; until dog cluster info -r | grep -q ' 3 \\['; do :; done"},
		{line: "dog cluster info -r"},
		{line: "dog node kill 2; until [ $(dog node list -r | wc -l) = 2 ]; do :; done; dog cluster info -r"},
		{line: "dog cluster format -V"},
		{line: "dog cluster reweight"},
		{line: "dog cluster shutdown"},
	}
}

// upgradeSteps converts old files, which it cuts from new ones.
func upgradeSteps() []step {
	return []step{
		{line: "dog upgrade object-location n0/epoch/00000001 7c2b2500000001"},
		{line: "dog upgrade epoch-convert -o v0.8 n0/epoch/00000001 new; wc -c new"},
		{line: "tail -c 64 n0/epoch/00000001 >old; dog upgrade epoch-convert -o v0.7 old new; head -c 72 new | sha1sum"},
		{line: "dog upgrade epoch-convert -o v0.8 old new"},
		{line: "dog upgrade epoch-convert -o v0.9 old new"},
		{line: `printf '12345678\0\0\3plain' >old; truncate -s 30 old; printf '\4\0abcdefgh' >>old; rm new; dog upgrade config-convert old new; sha1sum new`},
		{line: "dog vdi create -P test 8M; head -c 4198968 n0/obj/807c2b2500000000 >old"},
		{line: "dog upgrade inode-convert -o v0.7 old new; tail -c +521 new | sha1sum"},
		{line: "dog upgrade inode-convert old new"},
	}
}

// withoutTrailer prints the file "backup" without the trailer that only our dog writes.
const withoutTrailer = `if [ "$(tail -c 176 backup | head -c 4 | tr -d '\0')" = ShgT ]; then head -c -176 backup; else cat backup; fi`
