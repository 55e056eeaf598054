/*
 * Stores that are set back (sheep/cluster/internal/lineage/lineage.go, docs/concepts/membership.md).
 *
 * Three stores take part in runs of a cluster. Any two of them may serve without the third. An
 * operator copies stores between the runs, and puts the copies back. Each run makes one write,
 * and all its members mark it. A lineage is the set of its runs, and a position is their number.
 *
 * The property: recovery never replaces a write that a member has brought.
 *
 * OMIT leaves out one step:
 *   1  nobody compares the position of a store with what the others know of it
 *   2  nobody compares the lineages
 *   3  a renewed store keeps the epoch of its copies
 *   4  sanity: no store is ever renewed
 */
#define N 3
#define RUNS 4
#define RESTORES 2

typedef Store {
	byte lineage;    /* a bit for each run */
	byte position;
	byte data;       /* a bit for the write of each run */
	byte epoch;      /* in which its copies were up to date */
	byte members;    /* of that epoch */
	byte reached[N]; /* the position that it knows each store to have saved */
}

Store store[N], copy[N];
byte runs, restores, copied;

#define in(set, i) ((set >> i) & 1)
#define begins(a, b) ((store[a].lineage & ~store[b].lineage) == 0)

inline assign(to, from) {
	to.lineage = from.lineage; to.position = from.position; to.data = from.data;
	to.epoch = from.epoch; to.members = from.members;
	for (j : 0 .. N - 1) { to.reached[j] = from.reached[j] }
}

active proctype operator() {
	byte i, j, set, fork, source, longest, epoch;
end:
	do
	:: atomic { /* copy a store */
		select (i : 0 .. N - 1);
		assign(copy[i], store[i]);
		copied = copied | 1 << i;
		i = 0; j = 0
	}
	:: atomic { restores < RESTORES && copied -> /* put a copy back */
		select (i : 0 .. N - 1);
		if
		:: in(copied, i) -> assign(store[i], copy[i]); restores++
		:: else
		fi;
		i = 0; j = 0
	}
	:: atomic { runs < RUNS -> /* some stores start */
		if :: set = 3 :: set = 5 :: set = 6 :: set = 7 fi;
		for (i : 0 .. N - 1) {
			for (j : 0 .. N - 1) {
				fork = fork || OMIT != 2 && in(set, i) && in(set, j) && !begins(i, j) && !begins(j, i)
			}
		}
		if
		:: fork /* the cluster refuses one side */
		:: else ->
			for (i : 0 .. N - 1) {
				for (j : 0 .. N - 1) {
					if
					:: OMIT != 1 && in(set, i) && in(set, j) && store[i].position < store[j].reached[i] ->
						assert(OMIT != 4);
						store[i].epoch = (OMIT == 3 -> store[i].epoch : 0);
						store[j].members = 0 /* a new store begins an epoch */
					:: else
					fi
				}
			}
			longest = (set & 1 -> 0 : 1);
			for (i : 0 .. N - 1) {
				epoch = (in(set, i) && store[i].epoch > epoch -> store[i].epoch : epoch);
				longest = (in(set, i) && store[i].position > store[longest].position -> i : longest)
			}
			if /* recovery breaks a tie in any way */
			:: in(set, 0) && store[0].epoch == epoch -> source = 0
			:: in(set, 1) && store[1].epoch == epoch -> source = 1
			:: in(set, 2) && store[2].epoch == epoch -> source = 2
			fi;
			for (i : 0 .. N - 1) {
				assert(!in(set, i) || (store[i].data & ~store[source].data) == 0)
			}
			store[longest].epoch = (store[longest].members == set -> epoch : epoch + 1);
			store[longest].data = store[source].data | 1 << runs;
			store[longest].lineage = store[longest].lineage | 1 << runs;
			store[longest].position++;
			store[longest].members = set;
			for (i : 0 .. N - 1) {
				store[longest].reached[i] = (in(set, i) -> store[longest].position : store[longest].reached[i])
			}
			for (i : 0 .. N - 1) {
				if
				:: in(set, i) -> assign(store[i], store[longest])
				:: else
				fi
			}
			runs++
		fi;
		i = 0; j = 0; set = 0; fork = 0; source = 0; longest = 0; epoch = 0
	}
	od
}
